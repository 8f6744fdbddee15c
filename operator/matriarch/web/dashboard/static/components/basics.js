// Small building blocks that all pages share. A tone is "good", "info", "warning", "critical" or "neutral".

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { redraw } from "../core/redraw.js";
import { linkWith } from "../core/router.js";
import { icon } from "./icons.js";

const STATE_TONES = {
  good: ["complete", "passed", "done"],
  critical: ["failed"],
  neutral: ["pending", "skipped"],
};
const HEALTH_TONES = { healthy: "good", degraded: "warning", unavailable: "critical" };

export function badge(tone, text) {
  return h("span.badge", { class: tone }, text);
}

/** A badge for the state of a resource. A state without a tone of its own is one of work in progress. */
export function stateBadge(state) {
  const tone = Object.keys(STATE_TONES).find((candidate) => STATE_TONES[candidate].includes(state.toLowerCase()));
  return badge(tone ?? "info", format.words(state));
}

/** Return the tone and the label of a cluster's health. */
export function describeHealth({ health, phase }) {
  if (health === "unknown") return ["neutral", "Unknown"];
  if (phase === "Hibernated") return ["neutral", phase];
  if (phase === "StatusStale") return [HEALTH_TONES[health], "Stale"];
  if (phase === "SwitchingOver") return [health === "unavailable" ? "warning" : "info", "Switching over"];
  return [HEALTH_TONES[health], format.words(health)];
}

export function healthBadge(summary) {
  return badge(...describeHealth(summary));
}

export function engineName({ engine, version }) {
  return `${engine === "sqlite" ? "SQLite" : "PostgreSQL"} ${version ?? ""}`.trim();
}

export function card(title, aside, ...content) {
  return h("section.card", { key: title }, h("header", h("h2", title), aside), content);
}

/** A row of key figures. Each is {label, value, detail, tone}; false entries are left out. */
export function stats(entries) {
  const stat = ({ label, value, detail, tone }) =>
    h("div", { key: label }, h("dt", label), h("dd.stat-value", { class: tone }, value), h("dd.muted", detail));
  return h("dl.card.stats", entries.filter(Boolean).map(stat));
}

/** A list of [label, value] pairs. Pairs without a value are left out. */
export function facts(pairs) {
  const present = pairs.filter(([, value]) => value != null && value !== false);
  return h(
    "dl.facts",
    present.map(([label, value]) => h("div", { key: label }, h("dt", label), h("dd", value))),
  );
}

export function notice(tone, title, ...content) {
  return h("div.notice", { class: tone }, icon(tone), h("div", h("strong", title), " ", content));
}

export function time(value) {
  if (!value) return format.UNKNOWN;
  return h(
    "time",
    { datetime: new Date(value).toISOString(), title: format.dateTime(value) },
    format.relativeTime(value),
  );
}

export function meter(ratio, tone) {
  const width = `${Math.min(100, 100 * ratio)}%`;
  return h("svg.meter", { class: tone, "aria-hidden": "true" }, h("rect", { width, height: "100%" }));
}

/** Links of which one is current. Each option is {label, href, current}. */
export function segmented(label, options) {
  const link = ({ label: text, href, current }) => h("a", { href, "aria-current": current && "true" }, text);
  return h("nav.segmented", { "aria-label": label }, options.map(link));
}

/** Each column is {title, cell(row), class}; false entries are left out. `detail(row)` may add a full-width row. */
export function table({ label, columns, rows, key, detail }) {
  const shown = columns.filter(Boolean);
  const body = rows.map((row) => {
    const extra = detail?.(row);
    return h(
      "tbody",
      { key: key(row), class: extra && "expanded" },
      h(
        "tr",
        shown.map((column) =>
          h("td", { class: column.class, "data-label": column.class === "numeric" && column.title }, column.cell(row)),
        ),
      ),
      extra && h("tr", h("td.detail", { colspan: shown.length }, extra)),
    );
  });
  const head = h(
    "thead",
    h(
      "tr",
      shown.map((column) => h("th", { scope: "col", class: column.class }, column.title)),
    ),
  );
  return h("div.table-scroll", { role: "group", "aria-label": label, tabindex: 0 }, h("table", head, body));
}

/** A search field whose text is the URL's `filter` parameter. */
export function filterField(label, text) {
  const oninput = ({ target }) => {
    history.replaceState(null, "", linkWith({ filter: target.value }));
    redraw();
  };
  return h("input", { type: "search", "aria-label": label, placeholder: label, value: text ?? "", oninput });
}

export function matchesFilter(text, ...values) {
  return values
    .join(" ")
    .toLowerCase()
    .includes((text ?? "").trim().toLowerCase());
}
