// All clusters that the user may see, with the unhealthy ones first.

import * as api from "../api.js";
import {
  badge,
  card,
  describeHealth,
  engineName,
  filterField,
  healthBadge,
  matchesFilter,
  stats,
  table,
  time,
} from "../components/basics.js";
import { emptyState, lostNotice, withData } from "../components/states.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { isLost } from "../core/poll.js";
import { clusterLink, fleetLink } from "../core/router.js";

const WORST_FIRST = ["critical", "warning", "info", "good", "neutral"];
const tone = (cluster) => describeHealth(cluster)[0];
const nameCell = (page) => (c) => [h("a", { href: clusterLink(c, page) }, c.name), h("div.muted", c.namespace)];
const DELETED_COLUMNS = [
  { title: "Cluster", class: "wide", cell: nameCell("backups") },
  { title: "Backups", class: "numeric", cell: (c) => format.number(c.backups) },
  { title: "Last backup", class: "numeric", cell: (c) => time(c.lastBackupAt) },
];
const COLUMNS = [
  { title: "Cluster", class: "nowrap", cell: nameCell("overview") },
  {
    title: "Health",
    class: "wide",
    cell: (c) => [healthBadge(c), c.health !== "healthy" && h("div.muted", c.message)],
  },
  { title: "Engine", class: "nowrap", cell: engineName },
  { title: "Primary", class: "nowrap", cell: (c) => c.primary ?? format.UNKNOWN },
  {
    title: "Ready",
    class: "numeric",
    cell: (c) => `${c.phase === "StatusStale" || c.health === "unknown" ? "?" : c.readyInstances} / ${c.instances}`,
  },
  { title: "Lag", class: "numeric", cell: (c) => format.seconds(c.maxLagSeconds) },
  { title: "Last backup", class: "numeric", cell: lastBackup },
];

export function fleetPage({ params, session }) {
  const resource = api.fleet(params.namespace);
  const deleted = api.deletedClusters(params.namespace).data?.clusters ?? [];
  const withoutVerdict = (c) => ({ ...c, health: "unknown", message: null, backupsHealthy: null, maxLagSeconds: null });
  return [
    withData(resource, "these clusters", ({ clusters }) => {
      if (isLost(resource)) return [lostNotice(resource, session), list(clusters.map(withoutVerdict), params.filter)];
      return clusters.length
        ? [summary(clusters), list(clusters, params.filter)]
        : h("div.card", noClusters(params.namespace));
    }),
    deleted.length > 0 &&
      card(
        "Deleted clusters",
        h("span.muted", "Their backups can be restored"),
        table({
          label: "Deleted clusters",
          columns: DELETED_COLUMNS,
          rows: deleted,
          key: (c) => `${c.namespace}/${c.name}`,
        }),
      ),
    (params.namespace || resource.error || resource.data?.allNamespaces === false) && namespaceForm(params, session),
  ];
}

function summary(clusters) {
  const count = (label, warning, detail, test) => {
    const value = clusters.filter(test).length;
    return { label, value, detail, tone: value > 0 && warning };
  };
  const instances = clusters.reduce((sum, cluster) => sum + cluster.instances, 0);
  return stats([
    { label: "Clusters", value: clusters.length, detail: format.plural(instances, "instance") },
    count("Unavailable", "critical", "No ready primary", (c) => tone(c) === "critical"),
    count("Degraded", "warning", "Serving, with a problem", (c) => c.health === "degraded"),
    count(
      "Backups at risk",
      "warning",
      "Missing, failed or late",
      (c) => c.backupsHealthy === false || !c.lastBackupAt,
    ),
  ]);
}

function list(clusters, filter) {
  const rows = clusters
    .filter((c) => matchesFilter(filter, `${c.namespace}/${c.name}`, c.engine, c.health))
    .sort((a, b) => WORST_FIRST.indexOf(tone(a)) - WORST_FIRST.indexOf(tone(b)));
  return card(
    "Clusters",
    filterField("Filter clusters", filter),
    rows.length
      ? table({ label: "Clusters", columns: COLUMNS, rows, key: (c) => `${c.namespace}/${c.name}` })
      : emptyState("fleet", "No cluster matches the filter"),
  );
}

function lastBackup({ lastBackupAt, backupsHealthy }) {
  if (!lastBackupAt) return badge("warning", "Never");
  return backupsHealthy === false ? badge("warning", time(lastBackupAt)) : time(lastBackupAt);
}

function noClusters(namespace) {
  return emptyState(
    "database",
    namespace ? `No clusters in ${namespace}` : "No clusters yet",
    "Create a DatabaseCluster, and it appears here.",
  );
}

// A user who may not list clusters everywhere can still have access to namespaces that the API cannot discover.
function namespaceForm(params, session) {
  const onsubmit = (event) => {
    event.preventDefault();
    location.hash = fleetLink({ namespace: event.target.elements.namespace.value.trim() });
  };
  const attributes = {
    name: "namespace",
    value: params.namespace,
    placeholder: session.namespace,
    autocapitalize: "off",
  };
  return h(
    "form.row",
    { onsubmit },
    h("label.row", h("span.muted", "Namespace"), h("input", attributes)),
    h("button.button", "Show clusters"),
  );
}
