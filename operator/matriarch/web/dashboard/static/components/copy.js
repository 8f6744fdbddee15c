// A restored copy: its rows beside those of the live database, how to connect to it, and how to remove it.

import * as api from "../api.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { table } from "./basics.js";
import { codeBlock } from "./code.js";
import { part } from "./finding.js";

const SHOWN_TABLES = 10;

export function copyDetails(cluster, copy) {
  return h(
    "div.stack.copy",
    comparison(cluster, copy),
    copy.connectCommand && part("Connect to the copy", codeBlock("connect command", copy.connectCommand)),
    part("Remove the copy", codeBlock("remove command", copy.removeCommand)),
  );
}

// A Restore in Kubernetes records only a total, so the copy's own monitor reports its tables.
function comparison(cluster, copy) {
  const copied = copy.tables
    ? { rows: new Map(copy.tables.map(({ name, rows }) => [name, rows])) }
    : reportedRows({ namespace: cluster.namespace, name: copy.name });
  const live = reportedRows(cluster, copy.database);
  const row = (name) => ({ name, copy: copied.rows.get(name), live: live.rows.get(name) });
  const difference = ({ copy = 0, live = 0 }) => Math.abs(copy - live);
  const rows = [...new Set([...copied.rows.keys(), ...live.rows.keys()])].map(row);
  rows.sort((a, b) => difference(b) - difference(a));

  const title = (text, { isEstimate }) => (isEstimate ? `${text} (est.)` : text);
  const columns = [
    { title: "Table", class: "wide", cell: (r) => h("p.relation", h("strong", r.name)) },
    { title: title("Copy", copied), class: "numeric", cell: (r) => format.number(r.copy) },
    { title: title("Live", live), class: "numeric", cell: (r) => format.number(r.live) },
  ];
  const notes = [
    copy.rows != null && `The restore counted ${format.plural(copy.rows, "row")}.`,
    rows.length > SHOWN_TABLES && `These are the ${SHOWN_TABLES} of ${rows.length} tables that differ most.`,
    copied.error && "The copy's tables cannot be read now.",
    live.error && "The live tables cannot be read now.",
  ];
  return part("Rows", [
    copied.rows.size > 0 && table({ label: "Rows", columns, rows: rows.slice(0, SHOWN_TABLES), key: (r) => r.name }),
    h("p.muted", notes.filter(Boolean).join(" ")),
  ]);
}

/** Return the rows by table name. The name includes the database, unless `database` selects one. */
function reportedRows(cluster, database) {
  const { data, error } = api.inspection(cluster, "tables");
  const { columns = [], rows = [] } = (!error && data) || {};
  const tables = rows
    .map((row) => Object.fromEntries(columns.map((column, index) => [column, row[index]])))
    .filter((each) => !database || each.database === database);
  const name = (each) =>
    (each.database && !database ? `${each.database}: ` : "") + (each.database ? unquoted(each.table) : each.table);
  return {
    rows: new Map(tables.map((each) => [name(each), each.rows ?? each.estimatedRows])),
    isEstimate: columns.includes("estimatedRows"),
    error,
  };
}

const unquoted = (name) =>
  name.replace(/"((?:[^"]|"")*)"/g, (_, inner) => inner.replaceAll('""', '"')).replace(/^public\./, "");
