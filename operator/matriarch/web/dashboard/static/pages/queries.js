// The statements that took the most time. Each expands to its text and to the findings that explain it.

import * as api from "../api.js";
import { badge, card, facts, filterField, matchesFilter, meter, segmented, table } from "../components/basics.js";
import { queryLink, sqlBlock } from "../components/code.js";
import { findingDetails, findingKey, findingKind, part, queryTextNotice } from "../components/finding.js";
import { rangeSelector, selectedRangeName } from "../components/metrics.js";
import { notesCard } from "../components/skipped.js";
import { emptyState, withData } from "../components/states.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { linkWith } from "../core/router.js";

const ORDERS = new Map([
  ["totalMs", "Total time"],
  ["meanMs", "Mean time"],
  ["calls", "Calls"],
  ["rowsPerCall", "Rows"],
]);

const showsDdl = (params) => params.ddl === "shown";
const summary = (q) => q.summary ?? q.query?.slice(0, 160);

export function queriesPage({ cluster, params }) {
  const report = api.insights(cluster, 60_000);
  const findings = report.data?.findings ?? [];
  const range = selectedRangeName(params);
  return [
    h("div.row", rangeSelector(params), ddlSelector(params)),
    withData(api.queries(cluster, range), "queries", (list) =>
      list.queries.length
        ? [queryTextNotice(list, cluster), queryList(list, findings, params), notesCard(list.notes)]
        : h("div.card", emptyState("queries", "No statements were recorded in this range", ...list.notes)),
    ),
  ];
}

function queryList({ queries, windowSeconds }, findings, params) {
  const order = ORDERS.has(params.sort) ? params.sort : "totalMs";
  const rows = queries
    .filter((q) => showsDdl(params) || !q.isDdl || q.id === params.open)
    .filter((q) => matchesFilter(params.filter, q.query, q.summary, q.id, q.database))
    .sort((a, b) => b[order] - a[order]);
  const findingsOf = (q) =>
    findings.filter(({ queryId, database }) => queryId === q.id && (database ?? q.database) === q.database);
  const columns = [
    { title: "Query", class: "wide", cell: (q) => queryLink(q.id, summary(q), `Query ${q.id}`, q.id === params.open) },
    { title: "Finding", cell: (q) => findingsOf(q).slice(0, 1).map(kindBadge) },
    { title: "Share of time", class: "numeric", cell: (q) => h("div.share", meter(q.share), format.percent(q.share)) },
    { title: "Mean", class: "numeric", cell: (q) => format.milliseconds(q.meanMs) },
    { title: "Calls", class: "numeric", cell: (q) => format.number(q.calls) },
    { title: "Rows per call", class: "numeric", cell: (q) => format.number(q.rowsPerCall) },
  ];
  const detail = (q) => q.id === params.open && queryDetails(q, findingsOf(q));
  const orders = [...ORDERS].map(([sort, label]) => ({ label, href: linkWith({ sort }), current: sort === order }));
  return card(
    "Queries",
    [
      h("span.muted.grow", `last ${format.seconds(windowSeconds)}, all instances`),
      segmented("Sort by", orders),
      filterField("Filter queries", params.filter),
    ],
    rows.length
      ? table({ label: "Queries", columns, rows, key: (q) => `${q.database}/${q.id}`, detail })
      : emptyState("queries", params.filter ? "No query matches the filter" : "Only DDL was recorded in this range"),
  );
}

function ddlSelector(params) {
  return segmented("Statements", [
    { label: "Without DDL", href: linkWith({ ddl: null }), current: !showsDdl(params) },
    { label: "With DDL", href: linkWith({ ddl: "shown" }), current: showsDdl(params) },
  ]);
}

function kindBadge(finding) {
  return badge(finding.severity, findingKind(finding));
}

function queryDetails({ id, database, query, totalMs, previousMeanMs }, findings) {
  const earlier = previousMeanMs == null ? null : format.milliseconds(previousMeanMs);
  return h(
    "div.stack",
    query && part("Query", sqlBlock("query", query)),
    facts([
      ["Database", database],
      ["Total time", format.milliseconds(totalMs)],
      ["Earlier mean", earlier],
      ["Query ID", id],
    ]),
    findings.map((finding, index) =>
      h(
        "div.card.stack.cause",
        { key: findingKey(finding) },
        h("p.row", kindBadge(finding), h("strong", finding.title)),
        findingDetails({ ...finding, query: null, plan: index === 0 && finding.plan }),
      ),
    ),
  );
}
