// Show SQL, plans and commands, with a button that copies them.

import { announce, h } from "../core/dom.js";
import { redraw } from "../core/redraw.js";
import { linkWith } from "../core/router.js";
import { icon } from "./icons.js";

const KEYWORDS =
  `select insert update delete merge into values set from where and or not null is in as on join left right
  inner outer group order by having limit offset with union returning distinct case when then else end asc desc like ilike
  between exists create drop alter index table sequence concurrently if using vacuum analyze reindex begin commit rollback
  for pragma`.split(/\s+/);
const SQL_TOKEN = new RegExp(`("[^"]*"|'[^']*'|\\$\\d+|\\b(?:${KEYWORDS.join("|")})\\b)`, "i");

let lastCopy = null; // {text, label}, for the feedback on its button

export function highlightSql(sql) {
  return sql.split(SQL_TOKEN).map((part, index) => {
    if (index % 2 === 0 || /^["']/.test(part)) return part;
    return h(part.startsWith("$") ? "span.sql-parameter" : "span.sql-keyword", part);
  });
}

/** `name` describes the text, as in "fix". */
export function codeBlock(name, text, content = text) {
  const label = lastCopy?.text === text ? lastCopy.label : "Copy";
  return h(
    "div.code",
    h("pre", h("code", content)),
    h(
      "button.button.small",
      { type: "button", onclick: (event) => copy(event, text) },
      icon("copy"),
      label,
      h("span.visually-hidden", ` ${name}`),
    ),
  );
}

/** Quote a word for a shell, if it needs that. */
export function shellWord(word) {
  return /^[\w.:+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** The command `matriarch VERB` for a cluster. */
export function commandBlock(verb, { name, namespace }, ...options) {
  return codeBlock(`${verb} command`, ["matriarch", verb, name, "-n", namespace, ...options].join(" "));
}

export function sqlBlock(name, sql) {
  return codeBlock(name, sql, highlightSql(sql));
}

/** The link that expands a statement's row. `key` becomes the URL's `open` parameter. */
export function queryLink(key, summary, placeholder, open) {
  const attributes = { href: linkWith({ open: open ? null : key }), "aria-expanded": String(open) };
  return h("a.query-link", attributes, icon("chevron"), h("code", summary ? highlightSql(summary) : placeholder));
}

async function copy(event, text) {
  const code = event.currentTarget.previousSibling;
  const attempt = { text, label: "Copied" };
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    getSelection().selectAllChildren(code); // the browser denies access to the clipboard, so the user has to copy
    attempt.label = "Selected";
  }
  lastCopy = attempt;
  announce(attempt.label);
  redraw();
  setTimeout(() => {
    if (lastCopy === attempt) lastCopy = null;
    redraw();
  }, 2000);
}
