// The list of problems, and then what would be lost now. `matriarch status` shows the same.

import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { notice } from "./basics.js";

/** The worst problem comes first. `isRelevant` selects those of a page's subject. */
export function assessmentView({ summary, recoverableUntil, problems }, isRelevant = () => true) {
  const listed = problems.filter(isRelevant);
  const item = ({ severity, area, reason, message, nextStep }) =>
    h(
      "div",
      { key: `${reason}/${message}`, role: "listitem", "data-reason": reason },
      notice(severity, `${format.words(area)}.`, message, h("p.muted", `Next: ${nextStep}`)),
    );
  const title = recoverableUntil ? "Recoverable." : "Not recoverable.";
  return [
    listed.length > 0 && h("div.stack", { key: "problems", role: "list", "aria-label": "Problems" }, listed.map(item)),
    h("div.assessment", { key: "assessment" }, notice(recoverableUntil ? "info" : "warning", title, summary)),
  ];
}
