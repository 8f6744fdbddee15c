// One forecast: a chart of its past, its prediction and its interval, above the figures that the chart shows.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { facts } from "./basics.js";
import { line, roundUp, timeTicks } from "./chart.js";

const TITLES = { "transaction-ids": "Transaction ID age", connections: "Peak connections" };

export function forecastCard(forecast) {
  const { resource, subject, database, current, limit, nextDay, backtest, historySeconds } = forecast;
  const amount = resource === "disk" || resource === "database-size" ? format.bytes : format.compact;
  const name = [database, subject].filter(Boolean).join(".");
  return h(
    "section.card.chart.forecast",
    { key: `${resource}/${name}` },
    h("header", h("h2", TITLES[resource] ?? format.words(resource)), h("span.muted", name !== "server" && name)),
    h("div.chart-frame", plot(forecast, amount)),
    facts([
      ["Now", limit == null ? amount(current) : `${amount(current)} of ${amount(limit)}`],
      ["Limit reached", limit != null && limitReached(forecast)],
      ["In 24 hours", `${amount(nextDay.value)} (90%: ${amount(nextDay.lower)} to ${amount(nextDay.upper)})`],
      ["Method", format.words(backtest.method ?? "model")],
      ["Back-tested error", `${amount(backtest.error)} (straight line: ${amount(backtest.straightLineError)})`],
      ["History", format.seconds(historySeconds)],
    ]),
  );
}

function limitReached({ limitSeconds, earliestLimitSeconds, latestLimitSeconds, horizonSeconds }) {
  const earliest = format.seconds(earliestLimitSeconds);
  if (earliestLimitSeconds == null) return `Not within ${format.seconds(horizonSeconds)}`;
  if (limitSeconds == null) return `Possibly in ${earliest}`;
  if (limitSeconds === 0) return "Now";
  const latest = latestLimitSeconds == null ? "or later" : `to ${format.seconds(latestLimitSeconds)}`;
  return `In ${format.seconds(limitSeconds)} (${earliest} ${latest})`;
}

function plot({ curve, limit, current }, amount) {
  const { startTime: start, stepSeconds: step, observed } = curve;
  const now = start + (observed.length - 1) * step;
  const end = now + curve.predicted.length * step;
  const past = observed.map((value, index) => [start + index * step, value]).filter(([, value]) => value != null);
  const future = (values) => [current, ...values].map((value, index) => [now + index * step, value]);
  const peak = Math.max(1, ...observed, ...curve.upper);
  const showsLimit = limit != null && limit <= 2 * peak; // a distant limit would flatten the curve
  const top = roundUp(showsLimit ? Math.max(peak, limit) : peak, amount === format.bytes ? 1024 : 10);
  const x = (time) => +((100 * (time - start)) / (end - start)).toFixed(2);
  const y = (value) => +(100 - (100 * value) / top).toFixed(2);
  const band = [...future(curve.upper), ...future(curve.lower).reverse()].map(([time, value]) => [x(time), y(value)]);
  const level = (className, value) => h(`line.${className}`, { x2: "100%", y1: `${y(value)}%`, y2: `${y(value)}%` });
  return h(
    "svg.chart-plot",
    { "aria-hidden": "true" },
    [0, top / 2, top].map((value) => [
      level("chart-grid", value),
      h("text", { x: -8, y: `${y(value)}%`, dy: 4, "text-anchor": "end" }, value ? amount(value) : "0"),
    ]),
    timeTicks({ start, end }).map(([time, label]) =>
      h("text", { x: `${x(time)}%`, y: "100%", dy: 18, "text-anchor": "middle" }, label),
    ),
    h(
      "svg",
      { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
      h("path.chart-band.series-1", { d: `M${band.join("L")}Z` }),
      line({ points: past, color: 0 }, step, x, y, false),
      line({ points: future(curve.predicted), color: 1 }, step, x, y, false),
    ),
    h("line.chart-cursor", { x1: `${x(now)}%`, x2: `${x(now)}%`, y2: "100%" }),
    h("text", { x: `${x(now)}%`, y: -4, "text-anchor": "middle" }, "now"),
    showsLimit && [level("chart-limit.critical", limit), h("text", { x: 4, y: `${y(limit)}%`, dy: -4 }, "limit")],
  );
}
