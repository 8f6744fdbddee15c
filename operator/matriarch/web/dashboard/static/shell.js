// The frame around every page: navigation, the page header with its actions, and the warning about stale data.

import { backUp } from "./actions/backup.js";
import { actionButton, dialog } from "./actions/dialog.js";
import { restoreToCopy } from "./actions/restore.js";
import { switchOver } from "./actions/switchover.js";
import * as api from "./api.js";
import { engineName, healthBadge, notice } from "./components/basics.js";
import { icon } from "./components/icons.js";
import { emptyState, withData } from "./components/states.js";
import { h } from "./core/dom.js";
import * as format from "./core/format.js";
import { staleResources } from "./core/poll.js";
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
const NEXT_THEME = { system: "light", light: "dark", dark: "system" };

export function pageTitle({ page, cluster }) {
  return cluster ? `${format.words(page)} · ${cluster.name}` : "Fleet";
}

export function shell(route, session) {
  if (session.mode === "local" && !route.cluster) openOnlyCluster();
  const { heading, subtitle, actions, body } = route.cluster
    ? clusterContent(route, session)
    : fleetContent(route, session);
  const openDialog = dialog();
  const stale = staleResources(); // after everything that polls
  const liveness = h("span.liveness", { class: stale.length ? "warning" : "good" }, stale.length ? "Stale" : "Live");
  return h(
    "div.shell",
    { key: "shell" },
    h("button.button.skip", { onclick: () => document.querySelector("h1").focus() }, "Skip to content"),
    sidebar(route, session),
    h(
      "main.stack",
      h(
        "header.page-header.row.spread",
        h("div", h("div.row", heading), h("p.muted", subtitle)),
        h("div.row", liveness, actions),
      ),
      h("div.stale", { role: "status" }, stale.length > 0 && staleNotice(stale)),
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
  };
}

function clusterContent({ cluster, page, params }, session) {
  const resource = api.overview(cluster);
  const summary = resource.data?.summary;
  const context = { cluster, params, session, overview: resource.data };
  const drawPage = CLUSTER_PAGES.get(page) ?? (() => h("div.card", emptyState("info", "There is no such page")));
  const canSwitchOver = session.mode !== "local" && resource.data?.replication.nodes.length > 1;
  const actions = [backUp, canSwitchOver && switchOver, restoreToCopy];
  return {
    heading: [
      h("h1", { tabindex: -1 }, cluster.name, h("span.visually-hidden", `: ${page}`)),
      summary && healthBadge(summary),
    ],
    subtitle: [summary && engineName(summary), session.mode !== "local" && `Namespace ${cluster.namespace}`]
      .filter(Boolean)
      .join(" · "),
    actions: summary && actions.map((action) => action && actionButton(action, context)),
    body: withData(resource, session.mode === "local" ? "this database" : "this cluster", () => [
      INSTANCE_PAGES.includes(page) && outageNotice(resource.data),
      drawPage(context),
    ]),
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

function sidebar({ cluster, page }, session) {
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
        cluster &&
          [...CLUSTER_PAGES.keys()].map((name) =>
            link(name, clusterLink(cluster, name), name === "findings" && findingCount(cluster)),
          ),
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
