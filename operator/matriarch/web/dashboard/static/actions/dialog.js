// The dialog in which the user confirms an action, and then follows its progress to the result.
//
// An action is {label, icon, permission, requirement(context), form(context), start(context, values),
// success(operation, context)}. `form` returns {fields, confirm}, or {obstacle} if the action is impossible now.
// An optional `isSupported(context)` hides the button where the action can never work. `shortLabel` is for a button
// in a table row, and `dismissLabel` for the button that closes the confirmation.

import * as api from "../api.js";
import { meter, notice, stateBadge } from "../components/basics.js";
import { icon } from "../components/icons.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { refreshAll } from "../core/poll.js";
import { redraw } from "../core/redraw.js";

let current = null; // {action, context, values, submitting, error, operation}

/** With `rowLabel`, the button is a small one for a table row. Without permission, the dialog explains what is missing. */
export function actionButton(action, context, rowLabel) {
  if (action.isSupported?.(context) === false) return null;
  const onclick = () => {
    current = { action, context, values: {} };
    redraw();
  };
  const attributes = {
    key: action.label,
    class: rowLabel && "small",
    "aria-label": rowLabel,
    "aria-haspopup": "dialog",
    onclick,
  };
  return h(
    "button.button",
    attributes,
    icon(isDenied(action, context) ? "lock" : action.icon),
    rowLabel ? action.shortLabel : action.label,
  );
}

export function dialog() {
  if (!current) return h("dialog");
  const { action, context, operation } = current;
  return h(
    "dialog",
    { "aria-labelledby": "dialog-title", oncancel: closeDialog, onclose: ({ target }) => target.open || closeDialog() },
    h(
      "form.stack",
      { onsubmit: submit, oninput: edit },
      h("h2", { id: "dialog-title" }, `${action.label}: ${context.cluster.name}`),
      operation ? progress() : confirmation(),
    ),
  );
}

/** Call this after each draw, because only a dialog that is in the document can be opened. */
export function showDialog() {
  const element = document.querySelector("dialog");
  if (current && element && !element.open) element.showModal();
  if (element?.open && document.activeElement === document.body) element.querySelector("footer button").focus();
}

export function closeDialog() {
  current = null;
  document.querySelector("dialog")?.close(); // the browser returns the focus to the button that opened it
  redraw();
}

// The server decides in any case. Until the permissions are known, the user may try.
function isDenied(action, { cluster }) {
  return api.permissions(cluster).data?.[action.permission] === false;
}

function confirmation() {
  const { action, values, submitting, error } = current;
  const context = {
    ...current.context,
    values,
    overview: api.overview(current.context.cluster).data ?? current.context.overview,
  };
  if (isDenied(action, context))
    return [notice("warning", "This action is not permitted.", action.requirement(context)), footer("Close")];
  const { obstacle, fields, confirm } = action.form(context);
  if (obstacle) return [h("p", obstacle), footer("Close")];
  return [
    h("div.stack", fields),
    error && h("div", { key: "error", role: "alert" }, notice("critical", "The request failed.", error.message)),
    footer(
      action.dismissLabel ?? "Cancel",
      h("button.button.primary", { "aria-disabled": String(Boolean(submitting)) }, confirm),
    ),
  ];
}

function footer(closeLabel, confirmButton) {
  return h(
    "footer.row",
    { key: "footer" },
    h("button.button", { type: "button", onclick: closeDialog }, closeLabel),
    confirmButton,
  );
}

function progress() {
  const isFinished = ({ state }) => state === "Complete" || state === "Failed";
  const latest = isFinished(current.operation) ? {} : api.operation(current.operation);
  if (latest.data) current.operation = latest.data;
  if (latest.data && isFinished(latest.data)) refreshAll();
  const { action, context, operation } = current;
  const { state, message, steps = [] } = operation;
  const { percent, step } = operation.progress ?? {};
  const outcome = {
    Complete: () => notice("good", "Done.", action.success(operation, context)),
    Failed: () => notice("critical", "Failed.", message),
  };
  return [
    h(
      "div",
      { key: "status", role: "status" },
      outcome[state]?.() ?? notice("info", `${format.words(state)}.`, message),
    ),
    percent != null && h("div", meter(percent / 100), h("p.muted", `${format.words(step ?? "progress")}: ${percent}%`)),
    steps.length > 0 &&
      h(
        "ol.steps",
        steps.map((one) => h("li", { key: one.name }, format.words(one.name), stateBadge(one.state))),
      ),
    latest.error && notice("warning", "Could not read the progress.", latest.error.message),
    !isFinished(operation) && h("p.muted", "You can close this dialog. The work continues."),
    footer("Close"),
  ];
}

function edit({ currentTarget }) {
  Object.assign(current, { values: Object.fromEntries(new FormData(currentTarget)), error: null });
  redraw();
}

async function submit(event) {
  event.preventDefault();
  const attempt = current;
  if (attempt.submitting || attempt.operation) return;
  const values = Object.fromEntries(new FormData(event.target));
  Object.assign(attempt, { submitting: true, error: null });
  redraw();
  try {
    attempt.operation = await attempt.action.start(attempt.context, values);
    refreshAll();
  } catch (error) {
    attempt.error = error;
  }
  attempt.submitting = false;
  redraw();
}
