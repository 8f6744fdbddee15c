// Make a replica the primary, as a planned switchover.

import * as api from "../api.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";

export const switchOver = {
  label: "Switch over",
  icon: "switchover",
  permission: "promote",
  requirement: ({ cluster }) => `It needs the permission to patch databaseclusters in namespace ${cluster.namespace}.`,

  form({ overview: { replication }, values }) {
    const candidates = replication.nodes.filter(({ promotable }) => promotable);
    if (!candidates.length) return { obstacle: "No replica is ready to become the primary." };
    // The user's choice stays selected if it stops being a candidate. The server then rejects it, with the reason.
    const listed = replication.nodes.filter(({ name, promotable }) => promotable || name === values.nodeId);
    const option = ({ name, lagBytes }) =>
      h("option", { key: name, value: name }, `${name}: lag ${format.bytes(lagBytes)}`);
    return {
      confirm: "Switch over",
      fields: [
        h(
          "p",
          `${replication.primary ?? "The primary"} becomes a replica. Writes pause briefly, and clients that are connected to it must reconnect. No committed transaction is lost.`,
        ),
        h("label.field", "New primary", h("select", { name: "nodeId" }, listed.map(option))),
      ],
    };
  },

  start: ({ cluster }, { nodeId }) => api.promote(cluster, nodeId),
  success: ({ instance }) => `${instance} is the primary.`,
};
