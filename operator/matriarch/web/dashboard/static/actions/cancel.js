// Cancel one running statement, or end an idle session that blocks others. The dialog keeps the statement's ID, even if
// its process starts another one.

import * as api from "../api.js";
import { facts } from "../components/basics.js";
import { highlightSql } from "../components/code.js";
import { h } from "../core/dom.js";

export const cancelStatement = {
  label: "Cancel a statement",
  shortLabel: "Cancel",
  dismissLabel: "Keep it running",
  icon: "critical",
  permission: "cancel",
  requirement: ({ cluster, session }) =>
    session.mode === "local"
      ? "Start matriarch serve with --allow-cancel."
      : `It needs the permission to patch databaseclusters in namespace ${cluster.namespace}.`,

  form: ({ statement }) => ({
    confirm: "Cancel statement",
    fields: [
      ...describe(statement),
      h("p", "Its client gets an error, and its transaction fails. The connection stays open."),
    ],
  }),

  async start({ cluster, statement }) {
    const { ended, message } = await api.cancel(cluster, statement.id);
    return { state: ended ? "Complete" : "Failed", message };
  },
  success: ({ message }) => message,
};

export const endSession = {
  ...cancelStatement,
  label: "End a blocking session",
  shortLabel: "End session",
  dismissLabel: "Keep it open",
  form: ({ statement }) => ({
    confirm: "End session",
    fields: [
      ...describe(statement),
      h("p", "It is idle, and holds a lock that others need. Its transaction is rolled back, and its connection closed."),
    ],
  }),
};

function describe({ summary, pid, instance, role }) {
  return [
    summary && h("div.code", h("pre", h("code", highlightSql(summary)))),
    facts([
      ["Process", pid],
      ["Instance", instance],
      ["Role", role],
    ]),
  ];
}
