// Line icons on a grid of 16 by 16. They are decorative: the text next to an icon carries its meaning.

import { h } from "../core/dom.js";

const CIRCLE = "M8 1.75a6.25 6.25 0 1 0 0 12.5a6.25 6.25 0 0 0 0-12.5";
const PATHS = {
  fleet: "M2.5 2.5h4v4h-4zM9.5 2.5h4v4h-4zM2.5 9.5h4v4h-4zM9.5 9.5h4v4h-4z",
  overview: "M1.5 8h3l2-5 3 10 2-5h3",
  findings: "M6 14h4M6 11.5c0-2-2.5-2.5-2.5-5.5a4.5 4.5 0 0 1 9 0c0 3-2.5 3.5-2.5 5.5z",
  queries: "M3 4l4 4-4 4M8.5 12.5h5",
  activity: `${CIRCLE}M6.75 5.5v5l4-2.5z`,
  tables: "M2 3h12v10H2zM2 6.5h12M2 9.75h12M6 6.5V13",
  forecasts: "M1.5 12.5l4-4 3 2.5 6-7M10.5 4h4v4",
  backups: "M2 3h12v3H2zM3 6v7h10V6M6.5 8.75h3",
  migrations: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  reviews: "M5.5 3H3v11h10V3h-2.5M5.5 1.75h5v2.5h-5zM5.75 9l1.75 1.75 3-3.5",
  events: `${CIRCLE}M8 4.5V8l2.5 1.5`,
  connect: "M6 1.5V5M10 1.5V5M4 5h8v2.5a4 4 0 0 1-8 0zM8 11.5v3",
  database: "M3 4c0-2.7 10-2.7 10 0S3 6.7 3 4v8c0 2.7 10 2.7 10 0V4M3 8c0 2.7 10 2.7 10 0",
  good: `${CIRCLE}M5.5 8.25l1.75 1.75 3.25-3.75`,
  info: `${CIRCLE}M8 7.5V11M8 5v.1`,
  warning: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1",
  critical: `${CIRCLE}M6 6l4 4M10 6l-4 4`,
  neutral: CIRCLE,
  lock: "M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2",
  copy: "M5.5 5.5h8v8h-8zM10.5 3V2.5h-8v8H3",
  switchover: "M2.5 5h11L11 2.5M13.5 11h-11L5 13.5",
  restore: "M2.5 2.5v3.25h3.25M2.75 5.75A5.75 5.75 0 1 1 2.5 9.5",
  chevron: "M6 4l4 4-4 4",
  theme: `${CIRCLE}v12.5M8 5.5h5.5M8 8h6M8 10.5h5.5`,
  signOut: "M6.5 2.5h-4v11h4M6.5 8H14l-2.5-2.5M14 8l-2.5 2.5",
};

export function icon(name, className) {
  return h(
    "svg.icon",
    { class: className, viewBox: "0 0 16 16", "aria-hidden": "true" },
    h("path", { d: PATHS[name] }),
  );
}
