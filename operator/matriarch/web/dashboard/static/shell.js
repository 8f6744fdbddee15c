// The frame around every page: navigation, the page header with its actions, and the warning about stale data.

import { backUp } from "./actions/backup.js";
import { actionButton, dialog } from "./actions/dialog.js";
import { restore } from "./actions/restore.js";
import { switchOver } from "./actions/switchover.js";
import * as api from "./api.js";
import { badge, engineName, healthBadge, notice } from "./components/basics.js";
import { icon } from "./components/icons.js";
import { emptyState, lostNotice, withData } from "./components/states.js";
import { h } from "./core/dom.js";
import * as format from "./core/format.js";
import { isLost, staleResources } from "./core/poll.js";
import { clusterLink, fleetLink } from "./core/router.js";
import { theme, token } from "./core/session.js";
import { activityPage } from "./pages/activity.js";
import { backupsPage } from "./pages/backups.js";
import { connectPage } from "./pages/connect.js";
import { eventsPage } from "./pages/events.js";
import { findingsPage } from "./pages/findings.js";
import { fleetPage } from "./pages/fleet.js";
import { forecastsPage } from "./pages/forecasts.js";
import { migrationsPage } from "./pages/migrations.js";
import { overviewPage } from "./pages/overview.js";
import { queriesPage } from "./pages/queries.js";
import { reviewsPage } from "./pages/reviews.js";
import { signOut } from "./pages/sign-in.js";
import { tablesPage } from "./pages/tables.js";

// A page is a function of {cluster, overview, params, session}. Its key here is also its URL, its label and its icon.
const CLUSTER_PAGES = new Map([
  ["overview", overviewPage],
  ["findings", findingsPage],
  ["activity", activityPage],
  ["queries", queriesPage],
  ["tables", tablesPage],
  ["forecasts", forecastsPage],
  ["backups", backupsPage],
  ["migrations", migrationsPage],
  ["reviews", reviewsPage],
  ["events", eventsPage],
  ["connect", connectPage],
]);
const INSTANCE_PAGES = ["findings", "queries", "tables", "forecasts"]; // normally read from the primary
const POSTGRESQL_PAGES = ["activity", "queries"]; // SQLite keeps no statement statistics
const NEXT_THEME = { system: "light", light: "dark", dark: "system" };

export function pageTitle({ page, cluster }) {
  return cluster ? `${format.words(page)} · ${cluster.name}` : "Fleet";
}

export function shell(route, session) {
  if (session.mode === "local" && !route.cluster) openOnlyCluster();
  const { heading, subtitle, actions, body, pages, isExplained } = route.cluster
    ? clusterContent(route, session)
    : fleetContent(route, session);
  const openDialog = dialog();
  const stale = staleResources(); // after everything that polls
  const isLive = !stale.length && !isExplained;
  const liveness = h("span.liveness", { class: isLive ? "good" : "warning" }, isLive ? "Live" : "Stale");
  return h(
    "div.shell",
    { key: "shell" },
    h("button.button.skip", { onclick: () => document.querySelector("h1").focus() }, "Skip to content"),
    sidebar(route, session, pages),
    h(
      "main.stack",
      h(
        "header.page-header.row.spread",
        h("div", h("div.row", heading), h("p.muted", subtitle)),
        h("div.row", liveness, actions),
      ),
      h("div.stale", { role: "status" }, stale.length > 0 && !isExplained && staleNotice(stale)),
      h("div.stack", { key: JSON.stringify([route.page, route.cluster]) }, body),
    ),
    openDialog,
  );
}

function openOnlyCluster() {
  const [cluster] = api.fleet().data?.clusters ?? [];
  if (cluster) location.replace(clusterLink(cluster));
}

function fleetContent({ params }, session) {
  return {
    heading: h("h1", { tabindex: -1 }, "Fleet"),
    subtitle: "Database clusters that you have access to",
    body: fleetPage({ params, session }),
    isExplained: isLost(api.fleet(params.namespace)),
  };
}

function clusterContent({ cluster, page, params }, session) {
  const resource = api.overview(cluster);
  const isLocal = session.mode === "local";
  const title = h("h1", { tabindex: -1 }, cluster.name, h("span.visually-hidden", `: ${page}`));
  if (resource.error?.status === 404 && api.recovery(cluster).data?.isDeleted) {
    const context = { cluster, params, session };
    return {
      heading: [title, badge("neutral", "Deleted")],
      subtitle: `Namespace ${cluster.namespace}`,
      actions: actionButton(restore, context),
      body: backupsPage(context),
      pages: ["backups"],
    };
  }

  const overview = isLost(resource) ? withoutVerdict(resource.data) : resource.data;
  const summary = overview?.summary;
  const context = { cluster, params, session, overview };
  const pages = [...CLUSTER_PAGES.keys()].filter(
    (name) => summary?.engine !== "sqlite" || !POSTGRESQL_PAGES.includes(name),
  );
  const drawPage = pages.includes(page) ? CLUSTER_PAGES.get(page) : noSuchPage;
  const canSwitchOver = !isLocal && overview?.replication.nodes.length > 1;
  return {
    heading: [title, summary && healthBadge(summary)],
    subtitle: [summary && engineName(summary), !isLocal && `Namespace ${cluster.namespace}`]
      .filter(Boolean)
      .join(" · "),
    actions:
      summary &&
      [backUp, canSwitchOver && switchOver, restore].map((action) => action && actionButton(action, context)),
    body: withData(resource, isLocal ? "this database" : "this cluster", () => [
      isLost(resource) && lostNotice(resource, session),
      INSTANCE_PAGES.includes(page) && outageNotice(overview),
      drawPage(context),
    ]),
    pages,
    isExplained: isLost(resource),
  };
}

const noSuchPage = () => h("div.card", emptyState("info", "There is no such page"));

// An old verdict would pass for a current one. The facts remain, because they may help with the recovery.
function withoutVerdict({ summary, replication, ...rest }) {
  const nodes = replication.nodes.map((node) => ({ ...node, state: "unknown", message: null }));
  return {
    ...rest,
    assessment: null,
    conditions: [],
    summary: { ...summary, health: "unknown", backupsHealthy: null, maxLagSeconds: null },
    replication: { ...replication, nodes, topology: null },
  };
}

function outageNotice({ summary, replication: { primary, nodes } }) {
  const hasPrimary = nodes.some(({ name, state }) => name === primary && state !== "unreachable");
  if (hasPrimary || nodes.length < 2 || summary.phase === "Hibernated") return null;
  const limits = "It has the history of all instances, but only its own scan counts and no vacuum statistics.";
  return notice("warning", "There is no primary.", `This page is read from a replica. ${limits}`);
}

function staleNotice(stale) {
  const { updatedAt, error } = stale.toSorted((a, b) => a.updatedAt - b.updatedAt)[0];
  const cause = error?.message ?? "The server is slow to respond.";
  return notice("warning", `Showing data from ${format.dateTime(updatedAt)}.`, cause, " The page keeps retrying.");
}

function sidebar({ cluster, page }, session, pages = []) {
  const link = (name, href, extra) =>
    h(
      "a.nav-item",
      { key: name, href, "aria-current": name === page && "page" },
      icon(name),
      format.words(name),
      extra,
    );
  const currentTheme = theme.get() ?? "system";
  return h(
    "header.sidebar",
    h(
      "div",
      h("div.brand", h("img", { src: "static/logo.svg", alt: "", width: 26, height: 26 }), "Matriarch"),
      h(
        "nav",
        { "aria-label": "Pages" },
        session.mode !== "local" && [link("fleet", fleetLink()), cluster && h("p.nav-label", cluster.name)],
        pages.map((name) => link(name, clusterLink(cluster, name), name === "findings" && findingCount(cluster))),
      ),
      h(
        "div.sidebar-footer",
        h(
          "button.nav-item",
          { onclick: () => theme.set(NEXT_THEME[currentTheme]) },
          icon("theme"),
          `Theme: ${currentTheme}`,
        ),
        token.get() && h("button.nav-item", { onclick: signOut }, icon("signOut"), "Sign out"),
        h(
          "p.muted",
          session.user && [session.user.replace(/^system:serviceaccount:(.+):/, "$1/"), h("br")],
          `Version ${session.version}`,
          h("br"),
          "Times are in UTC",
        ),
      ),
    ),
  );
}

function findingCount(cluster) {
  const { data, error } = api.insights(cluster, 60_000); // a report is work for the database
  const urgent = (error ? [] : (data?.findings ?? [])).filter(({ severity }) => severity !== "info");
  return urgent.length > 0 && h("span.nav-count", { class: urgent[0].severity }, urgent.length);
}
