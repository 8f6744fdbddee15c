// A line chart over time, with one line per series. The pointer or the arrow keys select the time of the legend.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { redraw } from "../core/redraw.js";

const TICK_STEPS = [60, 120, 300, 900, 1800, 3600, 7200, 21600, 43200, 86400, 172800, 604800];
const COLORS = 6;

let selectedTime = null; // shared, so that all charts show the same time

/**
 * `series` is a list of {name, color, points: [[unixTime, value], …]}, oldest first. `color` is any whole number.
 * `span` is {start, end, step} in seconds. `formatValue` adds the unit. The y axis reaches at least `minTop`.
 */
export function lineChart({ title, note, series, span, formatValue, minTop = 1 }) {
  const peak = Math.max(0, ...series.map(({ points }) => Math.max(...points.map(([, value]) => value))));
  const top = roundUp(Math.max(peak, minTop), formatValue === format.bytes ? 1024 : 10);
  const x = (time) => +((100 * (time - span.start)) / (span.end - span.start)).toFixed(2);
  const y = (value) => +(100 - (100 * value) / top).toFixed(2);
  const times = [...new Set(series.flatMap(({ points }) => points.map(([time]) => time)))].sort((a, b) => a - b);
  const shownTime = selectedTime == null ? times.at(-1) : nearest(times, selectedTime);
  const shown = series.map((one) => ({ ...one, value: valueAt(one.points, shownTime, span.step) }));
  const layered = shown.toReversed().sort((a, b) => mean(a.points) - mean(b.points)); // the highest is drawn on top
  const selecting = selectedTime != null;

  const plot = h(
    "svg.chart-plot",
    {
      "aria-hidden": "true",
      onpointermove: (event) => selectByPointer(event, span),
      onpointerleave: () => select(null),
    },
    h("rect.chart-surface", { width: "100%", height: "100%" }),
    [0, 0.5, 1].map((part) => [
      h("line.chart-grid", { x2: "100%", y1: `${y(part * top)}%`, y2: `${y(part * top)}%` }),
      h("text", { x: -8, y: `${y(part * top)}%`, dy: 4, "text-anchor": "end" }, part ? formatValue(part * top) : "0"),
    ]),
    timeTicks(span).map(([time, label]) =>
      h("text", { x: `${x(time)}%`, y: "100%", dy: 18, "text-anchor": "middle" }, label),
    ),
    h(
      "svg",
      { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
      layered.map((one) => line(one, span.step, x, y, one === layered.at(-1))),
    ),
    selecting && h("line.chart-cursor", { x1: `${x(shownTime)}%`, x2: `${x(shownTime)}%`, y2: "100%" }),
    layered.map(
      ({ color, value }) =>
        value != null &&
        h("circle.chart-dot", { class: colorClass(color), cx: `${x(shownTime)}%`, cy: `${y(value)}%`, r: 3 }),
    ),
  );
  const slider = {
    role: "slider",
    tabindex: 0,
    "aria-label": `${title}, time`,
    "aria-valuemax": times.length - 1,
    "aria-valuenow": times.indexOf(shownTime),
    "aria-valuetext": [
      format.dateTime(shownTime * 1000),
      ...shown.map((s) => `${s.name} ${formatValue(s.value)}`),
    ].join(", "),
    onkeydown: (event) => selectByKey(event, times, times.indexOf(shownTime)),
    onblur: () => select(null),
  };
  return h(
    "section.card.chart",
    { key: title },
    h("header", h("h3", title), h("span.muted", selecting ? format.dateTime(shownTime * 1000) : note)),
    h("div.chart-frame", slider, plot),
    h(
      "ul.legend",
      shown.map(({ name, color, value }) =>
        h("li", { class: colorClass(color) }, h("span", { title: name }, name), h("strong", formatValue(value))),
      ),
    ),
  );
}

export const colorClass = (color) => `series-${color % COLORS}`;

// The line is interrupted where samples are missing, so that an outage does not look like a measurement.
export function line({ points, color }, step, x, y, filled) {
  const segments = [];
  points.forEach(([time, value], index) => {
    if (index === 0 || time - points[index - 1][0] > 2.5 * step) segments.push([]);
    segments.at(-1).push([x(time), y(value)]);
  });
  const area = segments.map((segment) => `M${segment[0][0]},100L${segment.join("L")}V100Z`);
  return h(
    "g",
    { class: colorClass(color) },
    filled && h("path.chart-area", { d: area.join("") }),
    h("path.chart-line", { d: segments.map((segment) => `M${segment.join("L")}h0`).join("") }),
  );
}

/** Round up to a value whose half is also a round number. `base` is 1024 for bytes. */
export function roundUp(value, base) {
  const unit = base ** Math.floor(Math.log(value) / Math.log(base));
  const factors = base === 10 ? [1, 2, 3, 4, 6, 8, 10] : [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024];
  return unit * (factors.find((factor) => factor * unit >= value) ?? base);
}

export function timeTicks({ start, end }) {
  const step = TICK_STEPS.find((candidate) => (end - start) / candidate <= 4) ?? TICK_STEPS.at(-1);
  const ticks = [];
  for (let time = Math.ceil(start / step) * step; time <= end; time += step) {
    ticks.push([time, (step < 86400 ? format.clock : format.day)(time * 1000)]);
  }
  return ticks;
}

function mean(points) {
  return points.reduce((sum, [, value]) => sum + value, 0) / points.length;
}

function nearest(times, target) {
  return times.reduce((best, time) => (Math.abs(time - target) < Math.abs(best - target) ? time : best));
}

function valueAt(points, target, step) {
  return points.findLast(([time]) => time <= target && target - time <= 1.5 * step)?.[1];
}

function select(time) {
  selectedTime = time;
  redraw();
}

function selectByPointer(event, { start, end }) {
  const { left, width } = event.currentTarget.firstChild.getBoundingClientRect();
  select(start + ((event.clientX - left) / width) * (end - start));
}

function selectByKey(event, times, index) {
  const target = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: times.length - 1 }[event.key];
  if (target === undefined || event.altKey) return;
  event.preventDefault();
  select(times[target] ?? times[index]);
}
