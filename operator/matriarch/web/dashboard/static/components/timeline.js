// A time axis that ends now, with the periods of point-in-time recovery, the gaps between them, backups and deploys.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";

/** Return the periods between the windows, which cannot be restored. */
export function gapsBetween(windows) {
  return windows.slice(1).map(({ start }, index) => ({ start: windows[index].end, end: start }));
}

/** `backups` and `deploys` are {time, label}. A click calls `onPick` with the nearest restorable second. */
export function timeline({ windows, backups, deploys, onPick }) {
  const end = Date.now();
  const times = [...backups.map(({ time }) => time), ...windows.map(({ start }) => start)];
  // A backup that is kept for years must not squeeze the ranges into a corner.
  const limit = windows.length ? end - 2 * (end - new Date(windows[0].start)) : 0;
  const oldest = Math.min(end - 60_000, ...times.map(Date.parse).filter((time) => time >= limit));
  const start = oldest - (end - oldest) * 0.04;
  const position = (time) => Math.min(100, (100 * (new Date(time) - start)) / (end - start));
  const percent = (value) => `${value.toFixed(2)}%`;
  const band = (kind) => (period) =>
    h(`rect.timeline-${kind}`, {
      x: percent(position(period.start)),
      width: percent(Math.max(0.3, position(period.end) - position(period.start))),
      y: 8,
      height: 20,
    });
  const title = ({ time, label }) => h("title", `${label}, ${format.dateTime(time)}`);
  const dot = (backup) =>
    h("circle.timeline-backup", { cx: percent(position(backup.time)), cy: 18, r: 6 }, title(backup));
  const tick = (deploy) =>
    h("rect.timeline-deploy", { x: percent(position(deploy.time)), width: 3, height: 36 }, title(deploy));
  const onclick = ({ currentTarget, clientX }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    onPick(nearestSecond(windows, start + ((clientX - left) / width) * (end - start)));
  };
  const gaps = gapsBetween(windows);
  const isShown = ({ time }) => new Date(time) >= start;
  const shownDeploys = deploys.filter(isShown);
  return [
    h(
      "svg.timeline",
      { "aria-hidden": "true", class: windows.length > 0 && "pickable", onclick: windows.length ? onclick : null },
      h("rect.timeline-track", { width: "100%", y: 8, height: 20, rx: 4 }),
      h("g.series-1", windows.map(band("range"))),
      h("g.series-gap", gaps.map(band("gap"))),
      h("g.series-2", shownDeploys.map(tick)),
      h("g.series-0", backups.filter(isShown).map(dot)),
      h("text", { y: 50 }, `${format.day(start)}, ${format.clock(start)} UTC`),
      h("text", { x: "100%", y: 50, "text-anchor": "end" }, "now"),
    ),
    h(
      "ul.legend",
      h("li.series-0", "Backup"),
      windows.length > 0 && h("li.series-1", "Any point in time"),
      shownDeploys.length > 0 && h("li.series-2", "Deploy"),
      gaps.length > 0 && h("li.series-gap", "Gap"),
    ),
  ];
}

function nearestSecond(windows, time) {
  const seconds = (value) => new Date(value) / 1000;
  const inside = ({ start, end }) =>
    1000 * Math.floor(Math.min(Math.max(time / 1000, Math.ceil(seconds(start))), seconds(end)));
  return windows.map(inside).sort((a, b) => Math.abs(a - time) - Math.abs(b - time))[0];
}
