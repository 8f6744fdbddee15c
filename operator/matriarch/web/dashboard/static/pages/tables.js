// The largest tables with their vacuum state, and the largest indexes with their use.

import * as api from "../api.js";
import { badge, card, filterField, matchesFilter, segmented, table } from "../components/basics.js";
import { notesCard } from "../components/skipped.js";
import { emptyState, withData } from "../components/states.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { linkWith } from "../core/router.js";

const VACUUM_STATES = {
  ok: ["good", "OK"],
  running: ["info", "Running"],
  due: ["warning", "Due"],
  off: ["warning", "Off"],
};

const numeric = (field, title, show) => ({ field, title, class: "numeric", cell: (row) => show(row[field]) });
const ago = (seconds) => (seconds == null ? format.UNKNOWN : format.relativeTime(Date.now() - 1000 * seconds));
const vacuumBadge = (state) => (state in VACUUM_STATES ? badge(...VACUUM_STATES[state]) : format.UNKNOWN);
const name = (text, detail, ...badges) => [h("p.relation", h("strong", text), " ", badges), h("p.muted", detail)];

// A column is shown if the engine reports its field.
const COLUMNS = {
  tables: [
    {
      field: "table",
      title: "Table",
      class: "wide",
      cell: (row) => name(row.table, row.database, row.locked && badge("warning", "Locked")),
    },
    { ...numeric("sizeBytes", "Size"), cell: (row) => format.bytes(row.locked ? null : row.sizeBytes) },
    numeric("indexBytes", "Indexes", format.bytes),
    numeric("rows", "Rows", format.number),
    numeric("estimatedRows", "Est. rows", format.compact),
    numeric("deadRows", "Dead rows", format.compact),
    numeric("sequentialScans", "Seq. scans", format.compact),
    numeric("sinceVacuumSeconds", "Vacuumed", ago),
    numeric("sinceAnalyzeSeconds", "Analyzed", ago),
    numeric("vacuum", "Autovacuum", vacuumBadge),
  ],
  indexes: [
    {
      field: "index",
      title: "Index",
      class: "wide",
      cell: (row) =>
        name(
          row.index,
          [row.database, `${row.table} (${row.columns})`].filter(Boolean).join(" · "),
          row.valid === false && badge("critical", "Invalid"),
        ),
    },
    numeric("unique", "Unique", (unique) => (unique ? "Yes" : "No")),
    numeric("sizeBytes", "Size", format.bytes),
    numeric("scans", "Scans", format.number),
  ],
};

export function tablesPage({ cluster, params }) {
  const topic = params.show === "indexes" ? "indexes" : "tables";
  const topics = Object.keys(COLUMNS).map((show) => ({
    label: format.words(show),
    href: linkWith({ show }),
    current: show === topic,
  }));
  return [
    h("div.row", segmented("Show", topics)),
    withData(api.inspection(cluster, topic), topic, (data) => [relationList(data, params), notesCard(data.notes)]),
  ];
}

function relationList({ topic, columns: fields, rows: values }, { filter }) {
  const label = format.words(topic);
  const rows = values
    .map((row) => Object.fromEntries(fields.map((field, index) => [field, row[index]])))
    .filter((row) => matchesFilter(filter, row.database, row.table, row.index));
  const columns = COLUMNS[topic].filter(({ field }) => fields.includes(field));
  return card(
    label,
    [h("span.muted.grow", "largest first"), filterField(`Filter ${topic}`, filter)],
    rows.length
      ? table({ label, columns, rows, key: (row) => JSON.stringify([row.database, row.table, row.index]) })
      : emptyState("tables", values.length ? "Nothing matches the filter" : `No ${topic} were found`),
  );
}
