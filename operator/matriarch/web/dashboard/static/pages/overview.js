// One cluster at a glance: its problems, key figures, topology, worst findings and charts.

import * as api from "../api.js";
import { assessmentView } from "../components/assessment.js";
import { badge, card, describeHealth, notice, stats, table, time } from "../components/basics.js";
import { findingSummary, noFindings } from "../components/finding.js";
import { icon } from "../components/icons.js";
import { memberList } from "../components/members.js";
import { metricsSection, selectedRange } from "../components/metrics.js";
import { onlyLocalNotice } from "../components/only-local.js";
import { errorState, loading } from "../components/states.js";
import { topology } from "../components/topology.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { clusterLink } from "../core/router.js";

const SHOWN_FINDINGS = 3;
const MODES = {
  quorum: "Synchronous quorum",
  async: "Asynchronous",
  alone: "Single instance",
  follow: "Replica cluster",
};
const CONDITION_COLUMNS = [
  { title: "Condition", class: "nowrap", cell: (c) => c.type },
  { title: "Status", cell: (c) => badge(c.problem ? "warning" : "neutral", [c.status, c.problem && ": review"]) },
  { title: "Reason", class: "wide", cell: (c) => [c.reason, h("div.muted", c.message)] },
  { title: "Changed", class: "numeric", cell: (c) => time(c.since) },
];

export function overviewPage({ cluster, overview, params, session }) {
  const { summary, replication } = overview;
  const history = api.metrics(cluster, selectedRange(params));
  const names = replication.nodes.map(({ name }) => name).sort();
  const failover = replication.lastFailoverAt && [" · last failover ", time(replication.lastFailoverAt)];
  const isLocal = session.mode === "local";
  const isSingle = isLocal && replication.nodes.length < 2;
  return [
    problems(overview),
    isLocal && onlyLocalNotice(api.recovery(cluster).data),
    keyFigures(overview, history.data, isSingle),
    replication.topology && memberList(cluster, replication.topology),
    h(
      "div.overview-columns",
      !isSingle &&
        !replication.topology &&
        card("Topology", h("span.muted", describeMode(replication), failover), topology(summary, replication, names)),
      worstFindings(cluster),
    ),
    metricsSection(history, params, names),
    !isLocal && overview.conditions.length > 0 && conditionList(overview.conditions),
  ];
}

// Without enough replicas for a quorum, the mode is `alone` too.
function describeMode({ mode, nodes }) {
  return mode === "alone" && nodes.length > 1 ? "The primary acknowledges commits alone" : MODES[mode];
}

function problems({ assessment, summary, conditions }) {
  if (!assessment) return null; // the server is lost
  const [tone, label] = describeHealth(summary);
  const isExplained = assessment.problems.length > 0 && summary.phase !== "Hibernated";
  const message = summary.message.startsWith(label) ? [summary.message] : [`${label}.`, summary.message];
  const imported = conditions.find(({ type, problem }) => type === "ImportHealthy" && !problem);
  const release = conditions.find(({ type }) => type === "Migrating");
  return [
    tone !== "good" && !isExplained && notice(tone, ...message),
    assessmentView(assessment),
    imported && notice("info", "Import.", imported.message),
    release && notice("info", "Release.", release.message),
  ];
}

function conditionList(conditions) {
  const rows = conditions.toSorted((a, b) => b.problem - a.problem);
  const count = rows.filter(({ problem }) => problem).length;
  const summary = [
    h("div", h("h2", "Conditions")),
    count > 0 && badge("warning", `${count} to review`),
    icon("chevron"),
  ];
  return h(
    "details.card",
    h("summary.summary-line", summary),
    table({ label: "Conditions", columns: CONDITION_COLUMNS, rows, key: ({ type }) => type }),
  );
}

// Figures come only from recent samples. An old value would pass for a current one.
function keyFigures({ summary, replication, storage }, history, isSingle) {
  const recent = history?.points.filter((point) => Date.now() / 1000 - point.time < 3 * history.stepSeconds + 60) ?? [];
  const primary = recent.findLast((point) => point.instance === summary.primary) ?? recent.at(-1) ?? {};
  const traffic = summary.primary ? primary : {}; // a replica has the same size, but other clients
  const volumeBytes = primary.volumeBytes ?? storage.volumeBytes;
  const freeBytes = primary.volumeUsedBytes == null ? storage.freeBytes : volumeBytes - primary.volumeUsedBytes;
  const isPostgres = summary.engine === "postgresql";
  const where = isSingle ? "" : " on primary";
  return stats([
    isPostgres && {
      label: "Throughput",
      value: format.number(traffic.transactionsPerSecond),
      detail: `transactions/s${where}`,
    },
    isPostgres && {
      label: "Connections",
      value: format.number(traffic.connections),
      detail: primary.maxConnections ? `of ${format.number(primary.maxConnections)}${where}` : where,
      tone: traffic.connections > 0.8 * primary.maxConnections && "warning",
    },
    replication.nodes.length > 1 && {
      label: "Replication lag",
      value: format.seconds(summary.maxLagSeconds),
      detail: "slowest replica",
    },
    {
      label: "Database size",
      value: format.bytes(primary.databaseBytes ?? storage.databaseBytes),
      detail: freeBytes != null && `${format.bytes(freeBytes)} free`,
    },
    {
      label: "Last backup",
      value: summary.lastBackupAt ? time(summary.lastBackupAt) : "Never",
      detail:
        summary.backupsHealthy != null && (summary.backupsHealthy ? "backups are healthy" : "backups need attention"),
      tone: (summary.backupsHealthy === false || !summary.lastBackupAt) && "warning",
    },
  ]);
}

function worstFindings(cluster) {
  const { data, error } = api.insights(cluster);
  const findings = data?.findings ?? [];
  const all = findings.length > 0 && h("a", { href: clusterLink(cluster, "findings") }, `View all ${findings.length}`);
  const items = findings.slice(0, SHOWN_FINDINGS).map((finding) => findingSummary(cluster, finding));
  if (!data) return card("Findings", null, error ? errorState(error, "findings") : loading("findings"));
  const skipped =
    data.skipped.length > 0 &&
    h("a", { href: clusterLink(cluster, "findings") }, `${format.plural(data.skipped.length, "check")} skipped`);
  const links = h("span.row", skipped, skipped && all && h("span.muted", "·"), all);
  return card("Findings", links, items.length ? h("ul.list", items) : noFindings(data));
}
