// The dialog in which the user confirms an action, and then follows its progress to the result.
//
// An action is {label, icon, permission, requirement(context), form(context), start(context, values, key),
// success(operation, context)}. `form` returns {fields, confirm}, or {obstacle} if the action is impossible now. Its
// context is that of the moment when the dialog opened, with the present `values`. `key` is an Idempotency-Key.
// An optional `result(operation, context)` adds details to the message of success. `shortLabel` is for a button
// in a table row, and `dismissLabel` for the button that closes the confirmation. With `showsCommand`, the form is also
// drawn without permission, and gets the explanation as `denial`. A form without `confirm` cannot be sent.

import * as api from "../api.js";
import { meter, notice, stateBadge } from "../components/basics.js";
import { icon } from "../components/icons.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { refreshAll } from "../core/poll.js";
import { redraw } from "../core/redraw.js";

const UNCERTAIN_STATUSES = [0, 500, 502, 503, 504]; // the server may have acted on the request

let current = null; // {action, context, values, keys, submitting, error, operation}

export function openDialog(action, context) {
  current = { action, context, values: {}, keys: new Map() };
  redraw();
}

/** With `rowLabel`, the button is a small one for a table row. Without permission, the dialog explains what is missing. */
export function actionButton(action, context, rowLabel) {
  const onclick = () => openDialog(action, context);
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
  const context = { ...current.context, values };
  const denial =
    isDenied(action, context) && notice("warning", "This action is not permitted.", action.requirement(context));
  if (denial && !action.showsCommand) return [denial, footer("Close")];
  const { obstacle, fields, confirm } = action.form({ ...context, denial });
  if (obstacle) return [h("p", obstacle), footer("Close")];
  return [
    h("div.stack", fields),
    error && h("div", { key: "error", role: "alert" }, failure(error)),
    confirm
      ? footer(
          action.dismissLabel ?? "Cancel",
          h("button.button.primary", { "aria-disabled": String(Boolean(submitting)) }, confirm),
        )
      : footer("Close"),
  ];
}

function failure({ status, message }) {
  if (!UNCERTAIN_STATUSES.includes(status)) return notice("critical", "The request failed.", message);
  return notice("warning", "The result is not known.", message, " Sending it again from this dialog is safe.");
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
  const isFinished = ({ state }) => ["Complete", "Failed", "Interrupted"].includes(state);
  const latest = isFinished(current.operation) ? {} : api.operation(current.operation);
  if (latest.data) current.operation = latest.data;
  if (latest.error?.status === 404) current.operation = { state: "Interrupted", message: latest.error.message };
  if (latest.data && isFinished(latest.data)) refreshAll();
  const { action, context, operation } = current;
  const { state, message, steps = [] } = operation;
  const { percent, step } = operation.progress ?? {};
  const outcome = {
    Complete: () => notice("good", "Done.", action.success(operation, context)),
    Failed: () => notice("critical", "Failed.", message),
    Interrupted: () => notice("warning", "Interrupted.", message, " Check the result before you start it again."),
  };
  const isUnknown = latest.error && !isFinished(operation);
  const running = isUnknown
    ? notice("warning", "The progress is not known.", latest.error.message)
    : notice("info", `${format.words(state)}.`, message);
  return [
    h("div", { key: "status", role: "status" }, outcome[state]?.() ?? running),
    state === "Complete" && action.result?.(operation, context),
    percent != null && h("div", meter(percent / 100), h("p.muted", `${format.words(step ?? "progress")}: ${percent}%`)),
    steps.length > 0 &&
      state !== "Complete" &&
      h(
        "ol.steps",
        steps.map((one) => h("li", { key: one.name }, format.words(one.name), stateBadge(one.state))),
      ),
    !isFinished(operation) && !isUnknown && h("p.muted", "You can close this dialog. The work continues."),
    footer("Close"),
  ];
}

function edit({ currentTarget }) {
  Object.assign(current, { values: Object.fromEntries(new FormData(currentTarget)), error: null });
  redraw();
}

// The same values are the same request, so that a repeat after a lost response starts nothing new.
function keyFor({ keys, context }, values) {
  const request = JSON.stringify(values);
  if (!keys.has(request)) keys.set(request, newName(context.cluster));
  return keys.get(request);
}

// The server names the backup or restore after a key of this form, such as orders-20260301-140500-9f3a.
function newName({ name }) {
  const time = new Date().toISOString().slice(0, 19).replace(/[-:]/g, "").replace("T", "-");
  const [random] = crypto.getRandomValues(new Uint16Array(1));
  return `${name}-${time}-${random.toString(16).padStart(4, "0")}`;
}

async function submit(event) {
  event.preventDefault();
  const attempt = current;
  // Enter in a field also sends a form that has no button for it.
  if (attempt.submitting || attempt.operation || !event.target.querySelector(".primary")) return;
  const values = Object.fromEntries(new FormData(event.target));
  Object.assign(attempt, { submitting: true, error: null });
  redraw();
  try {
    attempt.operation = await attempt.action.start(attempt.context, values, keyFor(attempt, values));
    refreshAll();
  } catch (error) {
    attempt.error = error;
  }
  attempt.submitting = false;
  redraw();
}
