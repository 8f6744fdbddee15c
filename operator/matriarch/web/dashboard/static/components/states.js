// What a page shows instead of data: while it loads, if there is none, and if it is forbidden or unavailable.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { refreshAll } from "../core/poll.js";
import { notice } from "./basics.js";
import { icon } from "./icons.js";

export function emptyState(iconName, title, ...content) {
  return h(
    "div.empty",
    { key: title },
    icon(iconName),
    h("p.empty-title", title),
    content.map((part) => h("div", part)),
  );
}

/** Draw a polled resource with `view(data)`, or else show why it has no data. `subject` names it, as in "backups". */
export function withData(resource, subject, view) {
  if (resource.data) return view(resource.data);
  return h(
    "div.card",
    { key: `no ${subject}` },
    resource.error ? errorState(resource.error, subject) : loading(subject),
  );
}

/** Explain why a resource for which `isLost` holds shows no verdict. */
export function lostNotice({ updatedAt, error }, session) {
  const isServeDown = session.mode === "local" && (!error || error.status === 0 || error.reason === "Unexpected");
  const cause = error?.message ?? "The server does not respond.";
  const consequence = isServeDown && " If `matriarch serve` has stopped, so have its backups.";
  const text = [`The last report is from ${format.dateTime(updatedAt)}. ${cause}`, consequence];
  return h("div.lost", { key: "lost" }, notice("warning", "The state is unknown.", text));
}

export function loading(subject) {
  return h("div.skeleton", { role: "status", "aria-label": `Loading ${subject}` }, h("div"), h("div"), h("div"));
}

export function errorState(error, subject) {
  return h("div.failure", explanation(error, subject));
}

function explanation({ status, message }, subject) {
  if (status === 403) return emptyState("lock", `You do not have permission to see ${subject}`, message);
  if (status === 404) return emptyState("info", "Not found", message);
  const retry = h("button.button", { onclick: refreshAll }, "Retry now");
  return emptyState("warning", `Could not load ${subject}`, message, retry);
}
