// The charts of a cluster's metrics history, and the choice of their time range.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { linkWith } from "../core/router.js";
import { segmented } from "./basics.js";
import { lineChart } from "./chart.js";
import { emptyState, withData } from "./states.js";

const RANGES = new Map([
  ["15m", 900],
  ["1h", 3600],
  ["6h", 21_600],
  ["24h", 86_400],
  ["7d", 604_800],
]);
const DEFAULT_RANGE = "1h";
const CHARTS = [
  { title: "Throughput", note: "transactions per second", field: "transactionsPerSecond", formatValue: format.compact },
  { title: "Query latency", note: "mean", field: "meanQueryMs", formatValue: format.milliseconds, minTop: 0.1 },
  { title: "Connections", note: "clients", field: "connections", formatValue: format.number, minTop: 4 },
  { title: "CPU", note: "cores used by PostgreSQL", field: "cpuCores", formatValue: format.number, minTop: 0.1 },
  { title: "Replication lag", note: "per replica", field: "lagSeconds", formatValue: format.seconds, minTop: 0.1 },
  { title: "Errors", note: "per second", field: "errorsPerSecond", formatValue: format.number },
  { title: "Storage", note: "database size", field: "databaseBytes", formatValue: format.bytes },
];

export function selectedRangeName(params) {
  return RANGES.has(params.range) ? params.range : DEFAULT_RANGE;
}

/** Return the length of the selected range in seconds. */
export function selectedRange(params) {
  return RANGES.get(selectedRangeName(params));
}

export function rangeSelector(params) {
  const option = (range) => ({ label: range, href: linkWith({ range }), current: range === selectedRangeName(params) });
  return segmented("Time range", [...RANGES.keys()].map(option));
}

/** `names` lists the current instances. Those that exist only in the history get the colours after theirs. */
export function metricsSection(history, params, names) {
  const seconds = selectedRange(params);
  return h(
    "section.stack.metrics",
    h("header.row.spread.section-header", h("h2", "Metrics"), rangeSelector(params)),
    withData(history, "metrics", (data) => charts(data, history.updatedAt / 1000, seconds, names)),
  );
}

function charts({ points, stepSeconds }, now, seconds, names) {
  const end = Math.max(now, points.at(-1)?.time ?? 0);
  const visible = points.filter(({ time }) => time >= end - seconds);
  // A history that is shorter than the range fills the width, and is not squeezed against the right edge.
  const span = { start: Math.min(visible[0]?.time, end - 120), end, step: stepSeconds };
  const byInstance = Map.groupBy(visible, ({ instance }) => instance);
  const instances = [...new Set([...names, ...byInstance.keys()])];
  const drawn = CHARTS.flatMap(({ field, ...chart }) => {
    const known = (name) => (byInstance.get(name) ?? []).filter((point) => point[field] != null);
    const series = instances
      .map((name, color) => ({ name, color, points: known(name).map((point) => [point.time, point[field]]) }))
      .filter((one) => one.points.length);
    return series.length ? [lineChart({ ...chart, series, span })] : [];
  });
  if (drawn.length) return h("div.charts", drawn);
  return h(
    "div.card",
    emptyState("overview", "No samples in this range", "The first ones appear about a minute after monitoring starts."),
  );
}
