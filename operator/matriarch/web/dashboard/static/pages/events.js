// The recent events of a cluster and of its Pods, backups and restores, newest first.

import * as api from "../api.js";
import { badge, card, filterField, matchesFilter, segmented, table, time } from "../components/basics.js";
import { commandBlock } from "../components/code.js";
import { emptyState, withData } from "../components/states.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { linkWith } from "../core/router.js";

const COLUMNS = [
  { title: "When", class: "nowrap", cell: (e) => time(e.time) },
  {
    title: "Reason",
    cell: (e) =>
      badge(e.type === "Warning" ? "warning" : "neutral", [
        e.type === "Warning" && h("span.visually-hidden", "Warning: "),
        e.reason,
      ]),
  },
  { title: "Message", class: "wide", cell: (e) => [e.message, h("div.muted", e.object)] },
  { title: "Count", class: "numeric", cell: (e) => format.number(e.count) },
];

export function eventsPage({ cluster, params, session }) {
  const retention =
    session.mode === "local" ? "Backups and restores appear here." : "Kubernetes keeps events for about an hour.";
  return [
    withData(api.events(cluster), "events", ({ events }) =>
      events.length ? eventList(events, params) : h("div.card", emptyState("events", "No recent events", retention)),
    ),
    session.mode !== "local" && logsCard(cluster),
  ];
}

function logsCard(cluster) {
  const text = "Logs can contain SQL and data, so they are not shown here. This merges those of all Pods:";
  const command = commandBlock("logs", cluster, "--since 1h --level warning");
  return card("Logs", null, h("div.card-body.stack", h("p.prose", text), command));
}

function eventList(events, { type, filter }) {
  const rows = events.filter((e) => (!type || e.type === type) && matchesFilter(filter, e.reason, e.message, e.object));
  const types = [
    { label: "All", href: linkWith({ type: null }), current: !type },
    { label: "Warnings", href: linkWith({ type: "Warning" }), current: type === "Warning" },
  ];
  return card(
    "Events",
    [h("span.muted.grow", "newest first"), segmented("Event type", types), filterField("Filter events", filter)],
    rows.length
      ? table({ label: "Events", columns: COLUMNS, rows, key: (e) => [e.object, e.reason, e.message, e.time].join() })
      : emptyState("events", "No event matches the filter"),
  );
}
