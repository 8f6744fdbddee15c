// Ask for a bearer token. It is stored only for this tab, and is sent only in the Authorization header.

import { notice } from "../components/basics.js";
import { codeBlock } from "../components/code.js";
import { h } from "../core/dom.js";
import { dropAll } from "../core/poll.js";
import { redraw } from "../core/redraw.js";
import { parseToken, token } from "../core/session.js";

let malformed = false;

const KUBERNETES = {
  intro:
    "The dashboard acts with your own Kubernetes permissions. Paste a bearer token, for example from this command:",
  command: "kubectl create token ACCOUNT -n NAMESPACE",
  advice: "Create a new one and paste it here.",
};
const LOCAL = {
  intro: "Paste the token from the server's token file, or get a link by running this command in the project:",
  command: "matriarch dashboard",
  advice: "Paste the token again, or get a new link.",
};

export function signInPage({ isLocal }) {
  const { intro, command, advice } = isLocal ? LOCAL : KUBERNETES;
  const problem = malformed ? "This is not a token." : token.get() && "The token is invalid or has expired.";
  return h(
    "main.sign-in",
    { key: "sign-in" },
    brand(),
    h(
      "form.card.stack",
      { onsubmit: signIn },
      h("h1", { tabindex: -1 }, "Sign in"),
      h("p", intro),
      codeBlock("command", command),
      // The field has no name, so that not even a native submission could put the token into a URL.
      h("label.field", "Token", h("input", { id: "token", type: "password", required: true, autocomplete: "off" })),
      problem && h("div", { role: "alert" }, notice("critical", problem, advice)),
      h("button.button.primary", "Sign in"),
      h("p.muted", "The token stays in this tab until you close it or sign out."),
    ),
  );
}

/** `matriarch dashboard`, and `serve` without a token file, accept only the key in their link. */
export function linkPage() {
  return h(
    "main.sign-in",
    { key: "link" },
    brand(),
    h(
      "div.card.stack",
      h("h1", { tabindex: -1 }, "Open the link from your terminal"),
      h("p", "This command prints a link with the current key. For the database of a project, run it there:"),
      codeBlock("command", "matriarch dashboard"),
    ),
  );
}

function brand() {
  return h("div.brand", h("img", { src: "static/logo.svg", alt: "", width: 32, height: 32 }), "Matriarch");
}

export function signOut() {
  dropAll();
  token.set(null);
}

function signIn(event) {
  event.preventDefault();
  const pasted = parseToken(event.target.elements.token.value);
  malformed = !pasted;
  if (malformed) return redraw();
  dropAll();
  token.set(pasted);
}
