// The state of each Migration of a cluster, as of its latest run.

import * as api from "../api.js";
import { badge, card, facts, stateBadge, table, time } from "../components/basics.js";
import { part } from "../components/finding.js";
import { emptyState, withData } from "../components/states.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";

// The field, its heading and its tone, most serious first.
const LISTS = [
  ["failed", "Failed", "critical"],
  ["changed", "Changed after they were applied", "critical"],
  ["invalidIndexes", "Invalid indexes", "warning"],
  ["missing", "Applied, but missing from the source", "warning"],
  ["outOfOrder", "Out of order", "warning"],
  ["pending", "Pending", "info"],
];
// The same for what a rehearsal observed.
const EFFECTS = [
  ["lost", "Lost", "critical"],
  ["changed", "Changed", "info"],
  ["notCompared", "Not compared", "warning"],
];
const DURATION = { title: "Duration", class: "numeric", cell: (m) => format.milliseconds(m.milliseconds) };
const REHEARSAL_COLUMNS = [{ title: "Migration", class: "wide", cell: rehearsed }, DURATION];
const DEPLOY_COLUMNS = [{ title: "Migration", class: "wide", cell: (m) => h("code", m.name) }, DURATION];

export function migrationsPage({ cluster, session }) {
  const hint =
    session.mode === "local"
      ? "Start matriarch serve with --migrations to compare a directory with the database."
      : "Create a Migration resource to deploy schema changes with a backup first.";
  return withData(api.migrations(cluster), "migrations", ({ migrations }) =>
    migrations.length ? migrations.map(migrationCard) : h("div.card", emptyState("migrations", "No migrations", hint)),
  );
}

function migrationCard(migration) {
  const { name, upToDate, state, message, appliedCount, pendingCount, latest, checked, backup, run } = migration;
  const lists = LISTS.filter(([field]) => migration[field].length);
  const tone = state === "Failed" ? "critical" : (lists[0]?.[2] ?? "info");
  return card(
    name,
    upToDate ? badge("good", "Up to date") : badge(tone, format.words(state)),
    h(
      "div.card-body.stack",
      message && h("p.prose", message),
      facts([
        ["Applied", format.number(appliedCount)],
        ["Pending", format.number(pendingCount)],
        ["Latest applied", latest],
        ["Backup before the deploy", backup],
        ["Checked", time(checked)],
      ]),
      lists.map(([field, title, listTone]) => entryList(title, listTone, migration[field], "code")),
      run && runDetails(run),
    ),
    run && timings("Rehearsal on a restored copy", REHEARSAL_COLUMNS, run.rehearsal),
    run && timings("Deployed", DEPLOY_COLUMNS, run.deployed),
  );
}

function runDetails({ steps, findings, warnings }) {
  const statements = findings.map((each) => `${format.words(each.kind)} in ${each.migration}: ${each.message}`);
  return [
    steps.length > 0 && part("Steps", facts(steps.map(({ name, state }) => [format.words(name), stateBadge(state)]))),
    entryList("Warnings", "warning", [...statements, ...warnings], "p"),
  ];
}

function entryList(title, tone, entries, tag) {
  const items = entries.map((entry) => h("li", h(tag, entry)));
  return items.length > 0 && part(title, h("ul.names", { class: tone }, items));
}

function timings(label, columns, rows) {
  return rows.length > 0 && [h("header", h("h3", label)), table({ label, columns, rows, key: ({ name }) => name })];
}

function rehearsed(migration) {
  const { name, lock, lost, notCompared } = migration;
  const effect = (tone, label, text) => h("p.row", badge(tone, label), " ", text);
  return h(
    "div.stack.part",
    h("p.row", h("code", name), !lost.length && !notCompared.length && badge("good", "Nothing lost")),
    EFFECTS.map(([field, label, tone]) => migration[field].map((text) => effect(tone, label, text))),
    lock && effect("neutral", "Lock", lock),
  );
}
