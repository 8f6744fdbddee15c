// What would be lost now, and the list of problems. `matriarch status` shows the same.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { notice } from "./basics.js";

export function assessmentSummary({ summary, recoverableUntil }) {
  const title = recoverableUntil ? "Recoverable." : "Not recoverable.";
  return h("div.assessment", { key: "assessment" }, notice(recoverableUntil ? "info" : "warning", title, summary));
}

export function problemList({ problems }) {
  const item = ({ severity, area, reason, message, nextStep }) =>
    h(
      "div",
      { key: `${reason}/${message}`, role: "listitem", "data-reason": reason },
      notice(severity, `${format.words(area)}.`, message, h("p.muted", `Next: ${nextStep}`)),
    );
  return (
    problems.length > 0 && h("div.stack", { key: "problems", role: "list", "aria-label": "Problems" }, problems.map(item))
  );
}
