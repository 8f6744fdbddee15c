// The entry point: draw the sign-in screen or the current page, and redraw on navigation and as time passes.

import * as api from "./api.js";
import { closeDialog, showDialog } from "./actions/dialog.js";
import { withData } from "./components/states.js";
import { h, patch } from "./core/dom.js";
import { dropAll, dropUnused } from "./core/poll.js";
import { onRedraw, redraw } from "./core/redraw.js";
import { currentRoute } from "./core/router.js";
import { takeKeyFromLink, theme } from "./core/session.js";
import { linkPage, signInPage } from "./pages/sign-in.js";
import { pageTitle, shell } from "./shell.js";

let previousPage;

function draw() {
  if (takeKeyFromLink()) dropAll();
  const route = currentRoute();
  const session = api.session();
  const title = session.data ? `${pageTitle(route)} · Matriarch` : "Matriarch";
  const page = session.data ? JSON.stringify([route.page, route.cluster]) : session.error?.status;
  const navigated = page !== previousPage;
  previousPage = page;
  if (navigated) closeDialog();

  document.documentElement.dataset.theme = theme.get() ?? "system";
  if (document.title !== title) document.title = title;
  patch(document.getElementById("app"), [view(route, session)]);
  dropUnused();
  showDialog();
  if (navigated) {
    window.scrollTo(0, 0);
    document.querySelector(".expanded")?.scrollIntoView({ block: "nearest" });
    (document.getElementById("token") ?? document.querySelector("h1")).focus({ preventScroll: true });
  }
}

function view(route, session) {
  if (session.data) return shell(route, session.data);
  if (session.error?.reason === "KeyRequired") return linkPage();
  if (session.error?.status === 401) return signInPage({ isLocal: session.error.reason === "TokenRequired" });
  return h("main", { key: "connecting" }, h("h1.visually-hidden", "Matriarch"), withData(session, "the dashboard"));
}

onRedraw(draw);
window.addEventListener("hashchange", redraw);
setInterval(() => document.hidden || redraw(), 2000); // ages and staleness change without any response
redraw();
