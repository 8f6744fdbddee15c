// Draw the instances as a tree in which each replica hangs on the instance that it streams from.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { badge } from "./basics.js";
import { colorClass } from "./chart.js";
import { icon } from "./icons.js";
import { emptyState } from "./states.js";

/** The position of an instance in `names` selects its colour, as in the charts. */
export function topology(summary, { nodes, primary, reportedAt }, names) {
  if (!nodes.length)
    return emptyState(
      "database",
      summary.engine === "sqlite" ? "One SQLite file" : "No instances yet",
      summary.message,
    );
  const root = nodes.find(({ name }) => name === primary);
  const branch = (node, parent) => {
    const children = nodes.filter((other) => parentOf(other, nodes, root) === node);
    return h(
      "li",
      { key: node.name },
      parent && edge(node),
      instance(node, node === root, names.indexOf(node.name)),
      children.length > 0 &&
        h(
          "ul.tree",
          children.map((child) => branch(child, node)),
        ),
    );
  };
  const roots = nodes.filter((node) => !parentOf(node, nodes, root));
  const isLagOld = summary.phase !== "StatusStale" && nodes.length > 1 && Date.now() - Date.parse(reportedAt) > 60_000;
  return h(
    "div.card-body.topology",
    h(
      "ul.tree",
      roots.map((node) => branch(node)),
    ),
    isLagOld && h("p.muted", `Lag as of ${format.relativeTime(reportedAt)}`),
  );
}

// During a failover, reported upstreams can be outdated or form a cycle. Such instances hang on the primary.
function parentOf(node, nodes, root) {
  if (node === root) return undefined;
  const upstreamOf = ({ upstream }) => nodes.find(({ name }) => name === upstream);
  let ancestor = upstreamOf(node);
  for (let depth = 0; ancestor && ancestor !== root && depth < nodes.length; depth++) ancestor = upstreamOf(ancestor);
  return ancestor === root && root ? upstreamOf(node) : root;
}

function edge({ ready, state, voter, lagSeconds, lagBytes }) {
  if (state === "unknown") return h("div.edge", h("span", state));
  if (!ready) return h("div.edge.critical", h("span", "not ready"));
  const lag = lagBytes === 0 ? "caught up" : `lag ${lagSeconds ? format.seconds(lagSeconds) : format.bytes(lagBytes)}`;
  return h("div.edge", h("span", lag), h("span", voter ? "voter" : "non-voter"));
}

function instance(node, isPrimary, color) {
  const role = node.role === "replica" ? (isPrimary ? "Designated primary" : "Replica") : isPrimary && "Primary";
  const details = [role, node.kubernetesNode, node.timeline && `timeline\u00a0${node.timeline}`];
  const ready = node.ready && node.state !== "unknown";
  const state = ready ? "Ready" : format.words(node.state === "running" ? "not ready" : node.state);
  return h(
    "div.instance",
    { class: `${colorClass(color)}${isPrimary ? " primary" : ""}` },
    h("div.row.spread", h("strong", icon("database"), node.name), badge(ready ? "good" : "warning", state)),
    h("p.muted", details.filter(Boolean).join(" · ")),
    !node.ready && node.message && h("p.muted", node.message),
  );
}
