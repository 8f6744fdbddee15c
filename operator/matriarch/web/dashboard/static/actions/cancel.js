// Cancel one running statement. The dialog keeps the statement's ID, even if its process starts another one.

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
      statement.summary && h("div.code", h("pre", h("code", highlightSql(statement.summary)))),
      facts([
        ["Process", statement.pid],
        ["Instance", statement.instance],
        ["Role", statement.role],
      ]),
      h("p", "Its client gets an error, and its transaction fails. The connection stays open."),
    ],
  }),

  async start({ cluster, statement }) {
    const { ended, message } = await api.cancel(cluster, statement.id);
    return { state: ended ? "Complete" : "Failed", message };
  },
  success: ({ message }) => message,
};
