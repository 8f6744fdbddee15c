// A finding: as one line that links to it, and in full with its fix, evidence, query and plan.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { clusterLink } from "../core/router.js";
import { badge, facts, notice } from "./basics.js";
import { codeBlock, sqlBlock } from "./code.js";
import { icon } from "./icons.js";

export function findingKey({ id, database, subject }) {
  return [id, database, subject].join("/");
}

export function findingHeadline({ id, severity, title, database }) {
  const kind = [format.words(id), database].filter(Boolean).join(" · ");
  return [badge(severity, format.words(severity)), h("div", h("strong", title), h("p.muted", kind)), icon("chevron")];
}

export function findingSummary(cluster, finding) {
  const key = findingKey(finding);
  return h("li", { key }, h("a.summary-line", { href: clusterLink(cluster, "findings", { open: key }) }, findingHeadline(finding)));
}

/** `extra` is shown below the query. */
export function findingDetails({ fix, sql, evidence, query, plan }, extra) {
  const measurements = Object.entries(evidence ?? {}).map(([key, value]) => format.measurement(key, value));
  return [
    part("Fix", h("p.prose", fix), sql && sqlBlock("fix", sql)),
    measurements.length > 0 && part("Evidence", facts(measurements)),
    (query || extra) && part("Query", query && sqlBlock("query", query), extra),
    plan && part("Plan", codeBlock("plan", plan)),
  ];
}

export function part(title, ...content) {
  return h("div.stack.part", { key: title }, h("h3", title), content);
}

export function queryTextNotice({ hasQueryText }, cluster) {
  const grant = `To see queries and their plans, you need the permission to get the Secret ${cluster.name}-insights.`;
  return hasQueryText === false && notice("info", "Query text is hidden.", grant);
}
