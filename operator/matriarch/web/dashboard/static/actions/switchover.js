// Make a replica the primary, as a planned switchover.

import * as api from "../api.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";

export const switchOver = {
  label: "Switch over",
  icon: "switchover",
  permission: "promote",
  requirement: ({ cluster }) => `It needs the permission to patch databaseclusters in namespace ${cluster.namespace}.`,

  // The candidates are those of the moment when the dialog opened, so that the choice never changes by itself. The
  // server rejects one that is no longer ready, with the reason.
  form({ cluster, overview: { replication } }) {
    const primary = api.overview(cluster).data?.replication.primary ?? replication.primary;
    if (primary !== replication.primary)
      return { obstacle: `${primary} has become the primary since you opened this dialog.` };
    const listed = replication.nodes.filter(({ promotable }) => promotable);
    if (!listed.length) return { obstacle: "No replica is ready to become the primary." };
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
