// What could not be checked or read, with the cause.

import { h } from "../core/dom.js";
import { badge, card } from "./basics.js";

export function skippedCard(skipped) {
  const item = ({ check, cause, fix, database }) =>
    h(
      "li",
      h(
        "div.summary-line.static",
        badge("warning", "Skipped"),
        h(
          "div",
          h("strong", capitalized(check), database && ` in ${database}`),
          h("p.muted", capitalized(cause).replace(/\.?$/, ". "), fix),
        ),
      ),
    );
  return skipped.length > 0 && card("Not checked", null, h("ul.list", skipped.map(item)));
}

export function notesCard(notes) {
  const items = notes.map((note) => h("li", h("p", note)));
  return items.length > 0 && card("Notes", null, h("ul.list", items));
}

// A first word such as pg_stat_statements is a name, and keeps its case.
const capitalized = (text) => text.replace(/^[a-z](?=[a-z]*( |$))/, (first) => first.toUpperCase());
