// A time axis that ends now, with a band for each period of point-in-time recovery and a dot for each backup.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";

export function timeline(windows, backupTimes) {
  const end = Date.now();
  const oldest = Math.min(
    end - 60_000,
    ...[...backupTimes, ...windows.map(({ start }) => start)].map((time) => new Date(time)),
  );
  const start = oldest - (end - oldest) * 0.04;
  const position = (time) => Math.min(100, (100 * (new Date(time) - start)) / (end - start));
  const percent = (value) => `${value.toFixed(2)}%`;
  const band = ({ start: from, end: to }) =>
    h("rect.timeline-range", {
      x: percent(position(from)),
      width: percent(Math.max(0, position(to) - position(from))),
      y: 4,
      height: 20,
      rx: 4,
    });
  const dot = (time) =>
    h("circle.timeline-backup", { cx: percent(position(time)), cy: 14, r: 6 }, h("title", format.dateTime(time)));
  return [
    h(
      "svg.timeline",
      { "aria-hidden": "true" },
      h("rect.timeline-track", { width: "100%", y: 4, height: 20, rx: 4 }),
      h("g.series-1", windows.map(band)),
      h("g.series-0", backupTimes.map(dot)),
      h("text", { y: 42 }, `${format.day(start)}, ${format.clock(start)}`),
      h("text", { x: "100%", y: 42, "text-anchor": "end" }, "now"),
    ),
    h("ul.legend", h("li.series-0", "Backup"), windows.length > 0 && h("li.series-1", "Any point in time")),
  ];
}
