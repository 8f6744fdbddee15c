// The state of each Migration of a cluster, as of its latest run.

import * as api from "../api.js";
import { badge, card, facts, time } from "../components/basics.js";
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
  const { name, upToDate, state, message, appliedCount, pendingCount, latest, checked, backup } = migration;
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
      lists.map(([field, title, listTone]) =>
        part(
          title,
          h(
            "ul.names",
            { class: listTone },
            migration[field].map((entry) => h("li", h("code", entry))),
          ),
        ),
      ),
    ),
  );
}
