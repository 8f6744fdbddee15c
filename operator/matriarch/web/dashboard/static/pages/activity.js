// The statements that are running now, oldest first. Each expands to its text and its session.

import { cancelStatement, endSession } from "../actions/cancel.js";
import { actionButton } from "../actions/dialog.js";
import * as api from "../api.js";
import { badge, card, facts, filterField, matchesFilter, table } from "../components/basics.js";
import { queryLink, sqlBlock } from "../components/code.js";
import { part, queryTextNotice } from "../components/finding.js";
import { skippedCard } from "../components/skipped.js";
import { emptyState, withData } from "../components/states.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";

const SHOWN_BLOCKERS = 3;

const keyOf = ({ instance, pid, id }) => id ?? `${instance}/${pid}`;

export function activityPage(context) {
  return withData(api.activity(context.cluster), "running statements", (activity) => [
    queryTextNotice(activity, context.cluster),
    skippedCard(activity.skipped),
    statementList(activity, context),
  ]);
}

function statementList({ statements, skipped }, context) {
  const { params } = context;
  const rows = statements.filter((s) =>
    matchesFilter(params.filter, s.query, s.pid, s.instance, s.role, s.database, s.application),
  );
  const isOpen = (s) => keyOf(s) === params.open;
  const cancelButton = (statement) => {
    if (statement.cancelObstacle) return null;
    const [action, label] =
      statement.state === "active" ? [cancelStatement, "Cancel the statement"] : [endSession, "End session"];
    return actionButton(action, { ...context, statement }, `${label} of process ${statement.pid}`);
  };
  const state = (s) => [stateBadge(s), blockerBadge(s, statements), h("p.muted", s.waitEvent)];
  const columns = [
    { title: "Statement", class: "wide", cell: (s) => queryLink(keyOf(s), summary(s), "Text hidden", isOpen(s)) },
    { title: "Process", class: "nowrap", cell: (s) => [h("p", s.pid), h("p.muted", s.instance)] },
    { title: "Age", class: "numeric", cell: (s) => format.seconds(s.ageSeconds) },
    { title: "State and wait event", class: "nowrap", cell: state },
    { title: "Blocked by", class: "numeric", cell: (s) => blockers(s, SHOWN_BLOCKERS) ?? format.UNKNOWN },
    { title: h("span.visually-hidden", "Action"), cell: cancelButton },
  ];
  const none = skipped.length ? "Nothing is running in the sessions that could be read" : "Nothing is running";
  return card(
    "Running statements",
    [h("span.muted.grow", "oldest first"), filterField("Filter statements", params.filter)],
    rows.length
      ? table({ label: "Running statements", columns, rows, key: keyOf, detail: (s) => isOpen(s) && details(s) })
      : emptyState("activity", statements.length ? "No statement matches the filter" : none),
  );
}

function summary({ summary: text, truncated }) {
  return text && truncated ? `${text} …` : text;
}

function stateBadge({ state, blockedBy, system }) {
  if (blockedBy.length) return badge("critical", "Blocked");
  if (system || !state) return badge("neutral", system ? "System" : "Hidden");
  return badge(state === "active" ? "info" : "warning", format.words(state));
}

function blockerBadge({ instance, pid }, statements) {
  const { length } = statements.filter((s) => s.instance === instance && s.blockedBy.includes(pid));
  return length > 0 && h("p", badge("critical", `Blocks ${format.plural(length, "session")}`));
}

function blockers({ blockedBy }, limit = Infinity) {
  const names = blockedBy.slice(0, limit).map((pid) => pid || "prepared transaction");
  return names.length ? names.join(", ") + (blockedBy.length > limit ? ", …" : "") : null;
}

function details(statement) {
  const { query, truncated, state, database, role, application, transactionSeconds, cancelObstacle, id } = statement;
  return h(
    "div.stack",
    query &&
      part(
        state === "active" ? "Statement" : "Last statement",
        sqlBlock("statement", query),
        truncated && h("p.muted", "The text is cut off after track_activity_query_size, or 4 KiB."),
      ),
    facts([
      ["Database", database],
      ["Role", role],
      ["Application", application || null],
      ["Transaction age", transactionSeconds && format.seconds(transactionSeconds)],
      ["Blocked by", blockers(statement)],
      ["ID", id],
      ["Cannot be cancelled", cancelObstacle],
    ]),
  );
}
