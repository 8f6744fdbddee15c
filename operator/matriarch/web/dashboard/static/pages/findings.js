// The findings of a cluster, worst first. Each expands to its fix and evidence.

import * as api from "../api.js";
import { card, time } from "../components/basics.js";
import { expandableFinding, findingCounts, findingKey, noFindings, queryTextNotice } from "../components/finding.js";
import { notesCard, skippedCard } from "../components/skipped.js";
import { withData } from "../components/states.js";
import { h } from "../core/dom.js";
import { clusterLink } from "../core/router.js";

// The key of the finding that each report shows expanded at first. It is fixed, so that a refresh collapses nothing.
const initiallyOpen = new WeakMap();

export function findingsPage({ cluster, params }) {
  const resource = api.insights(cluster);
  return withData(resource, "findings", (report) => {
    if (!initiallyOpen.has(resource) && report.findings.length)
      initiallyOpen.set(resource, findingKey(report.findings[0]));
    const openKey = params.open ?? initiallyOpen.get(resource);
    const items = report.findings.map((finding) =>
      findingItem(cluster, report, finding, findingKey(finding) === openKey),
    );
    return [
      queryTextNotice(report, cluster),
      card(
        "Findings",
        h("span.muted", findingCounts(report.findings), "checked ", time(report.time * 1000)),
        items.length ? h("ul.list", items) : noFindings(report),
      ),
      skippedCard(report.skipped),
      notesCard(report.notes.slice(0, report.notes.length - report.skipped.length)), // the rest repeat `skipped`
    ];
  });
}

function findingItem(cluster, report, finding, open) {
  const hasStatistics = report.queries.some(({ id }) => id === finding.queryId);
  const { statementId } = finding.evidence;
  const linkTo = (page, open, text) => h("p", h("a", { href: clusterLink(cluster, page, { open }) }, text));
  const link =
    (hasStatistics && linkTo("queries", finding.queryId, "Show its statistics")) ||
    (statementId && linkTo("activity", statementId, "Show it in Activity"));
  return h("li", { key: findingKey(finding) }, expandableFinding(finding, open, link));
}
