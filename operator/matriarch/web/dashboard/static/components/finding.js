// A finding: as one line that links to it, and in full with its fix, evidence, query and plan.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { clusterLink } from "../core/router.js";
import { badge, facts, meter, notice } from "./basics.js";
import { codeBlock, sqlBlock } from "./code.js";
import { icon } from "./icons.js";
import { emptyState } from "./states.js";

const BASES = {
  estimated: "The benefit is the planner's estimate. The query was not run.",
  unchecked: "The planner has not checked this index. Compare the plans before you keep it.",
};

export function noFindings({ skipped }) {
  return skipped.length
    ? emptyState("warning", "Not everything could be checked", "The checks that ran found nothing.")
    : emptyState("good", "No findings", "Nothing that was checked needs attention.");
}

export function findingKey({ id, database, subject }) {
  return [id, database, subject].join("/");
}

export function findingKind({ id }) {
  return id === "n-plus-one" ? "N+1 queries" : format.words(id).replace(/\btls\b/i, "TLS");
}

function findingHeadline(finding) {
  const { severity, database, basis, title } = finding;
  const kind = [findingKind(finding), basis, database].filter(Boolean).join(" · ");
  return [badge(severity, format.words(severity)), h("div", h("strong", title), h("p.muted", kind)), icon("chevron")];
}

/** The number of findings of each severity, each followed by a separator. */
export function findingCounts(findings) {
  return [...Map.groupBy(findings, ({ severity }) => severity)].map(
    ([severity, group]) =>
      `${severity === "warning" ? format.plural(group.length, severity) : `${group.length} ${severity}`} · `,
  );
}

/** A headline that expands to the details. `extra` is shown below the query. */
export function expandableFinding(finding, open, extra) {
  return h(
    "details.finding",
    { open },
    h("summary.summary-line", findingHeadline(finding)),
    h("div.finding-body.stack", findingDetails(finding, extra)),
  );
}

export function findingSummary(cluster, finding) {
  const { severity, title } = finding;
  const key = findingKey(finding);
  const text = h(
    "div",
    h("strong", findingKind(finding), h("span.visually-hidden", `, ${severity}`)),
    h("p.muted", { title }, title),
  );
  const link = { href: clusterLink(cluster, "findings", { open: key }) };
  return h("li", { key }, h("a.summary-line", link, icon(severity, `severity ${severity}`), text, icon("chevron")));
}

/** `extra` is shown below the query. */
export function findingDetails({ fix, sql, evidence: all, query, parentQuery, plan, basis }, extra) {
  const evidence = Object.fromEntries(Object.entries(all).filter(([key]) => !basis || key !== "verified"));
  const caveat = basis && notice(basis === "unchecked" ? "warning" : "info", `${format.words(basis)}.`, BASES[basis]);
  const { costBefore, costAfter, ...others } = evidence;
  const compared = costBefore > 0 && costAfter != null;
  const measurements = Object.entries(compared ? others : evidence).map(([key, value]) =>
    format.measurement(key, value),
  );
  return [
    part("Fix", h("p.prose", fix), sql && sqlBlock("fix", sql), caveat),
    measurements.length > 0 && part("Evidence", compared && costComparison(costBefore, costAfter), facts(measurements)),
    (query || extra) && part("Query", query && sqlBlock("query", query), extra),
    plan && part("Plan", codeBlock("plan", plan)),
    parentQuery && part("Runs for each row of", sqlBlock("parent query", parentQuery)),
  ];
}

function costComparison(before, after) {
  const row = (label, cost, tone) => [
    h("span.muted", label),
    meter(Math.max(0.005, cost / Math.max(before, after)), tone),
    h("strong", format.number(cost)),
  ];
  return h("div.costs", row("Estimated cost now", before, "neutral"), row("With the fix", after, "good"));
}

export function part(title, ...content) {
  return h("div.stack.part", { key: title }, h("h3", title), content);
}

export function queryTextNotice({ hasQueryText, engine }, cluster) {
  if (engine === "sqlite") return null; // It records no statements, and has no such Secret.
  const grant = `To see queries and their plans, you need the permission to get the Secret ${cluster.name}-insights.`;
  return hasQueryText === false && notice("info", "Query text is hidden.", grant);
}
