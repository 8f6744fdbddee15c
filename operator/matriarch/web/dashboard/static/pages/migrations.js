// The state of each Migration of a cluster, with its present step, its pending files and its history.

import * as api from "../api.js";
import { badge, card, facts, notice, stateBadge, table, time } from "../components/basics.js";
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
const HISTORY_COLUMNS = [
  {
    title: "Migration",
    class: "wide",
    cell: (m) => [h("code", m.name), m.backup && h("div.muted", `Backup before it: ${m.backup}`)],
  },
  { title: "Deployed", class: "numeric", cell: (m) => time(m.deployed) },
];

export function migrationsPage({ cluster, session }) {
  const hint =
    session.mode === "local"
      ? "Start matriarch serve with --migrations to compare a folder of SQL files with the database."
      : "Create a Migration resource to deploy schema changes with a backup first.";
  return withData(api.migrations(cluster), "migrations", ({ migrations }) =>
    migrations.length ? migrations.map(migrationCard) : h("div.card", emptyState("migrations", "No migrations", hint)),
  );
}

function migrationCard(migration) {
  const { name, reason, message, appliedCount, pendingCount, latest, checked, backup, history, run } = migration;
  const isBlocked = reason === "WaitingForLock";
  return card(
    name,
    stateOf(migration),
    h(
      "div.card-body.stack",
      isBlocked ? notice("warning", "The release is waiting.", message) : message && h("p.prose", message),
      facts([
        ["Applied", format.number(appliedCount)],
        ["Pending", format.number(pendingCount)],
        ["Latest applied", latest],
        ["Backup before the deploy", backup],
        ["Checked", time(checked)],
      ]),
      run?.steps.length > 0 && part("Steps", facts(run.steps.map(stepFact))),
      LISTS.map(([field, title, tone]) => entryList(title, tone, migration[field], "code")),
      entryList("Warnings", "warning", warnings(migration), "p"),
    ),
    section("Pending", [{ title: "Migration", class: "wide", cell: pendingFile }], pendingFiles(migration)),
    run && section("Rehearsal on a restored copy", REHEARSAL_COLUMNS, run.rehearsal),
    run && section("Deployed", DEPLOY_COLUMNS, run.deployed),
    section("History", HISTORY_COLUMNS, history),
  );
}

function stateOf(migration) {
  const { upToDate, state, reason } = migration;
  if (upToDate) return badge("good", "Up to date");
  if (state === "Failed") return badge("critical", state);
  if (state === "Running") return badge(reason === "WaitingForLock" ? "warning" : "info", format.words(reason ?? state));
  // The history of the user's own tool cannot be read, so even its success says nothing about the present schema.
  if (state === "Complete" || state === "Unknown") return badge("neutral", "History unknown");
  const [, , tone = "info"] = LISTS.find(([field]) => migration[field].length) ?? [];
  return badge(tone, format.words(state));
}

function stepFact({ name, state }) {
  return [format.words(name), stateBadge(state)];
}

// A finding appears beside its file while that is pending. The others are about what the run has deployed.
function warnings({ pending, findings, run }) {
  const others = (run?.findings ?? findings).filter(({ migration }) => !pending.includes(migration));
  const statements = others.map((each) => `${format.words(each.kind)} in ${each.migration}: ${each.message}`);
  return [...statements, ...(run?.warnings ?? [])];
}

function pendingFiles({ pending, findings }) {
  return pending.map((name) => ({ name, findings: findings.filter(({ migration }) => migration === name) }));
}

function pendingFile({ name, findings }) {
  const finding = ({ kind, message }) =>
    h("div.row", badge(kind === "Destructive" ? "critical" : "warning", format.words(kind)), " ", h("div", message));
  return h("div.stack.part", h("p.row", h("code", name)), findings.map(finding));
}

function entryList(title, tone, entries, tag) {
  const items = entries.map((entry) => h("li", h(tag, entry)));
  return items.length > 0 && part(title, h("ul.names", { class: tone }, items));
}

function section(label, columns, rows) {
  const key = ({ name, deployed }) => `${name} ${deployed}`;
  return rows.length > 0 && [h("header", h("h3", label)), table({ label, columns, rows, key })];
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
