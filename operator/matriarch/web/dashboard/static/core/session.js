// Keep the user's bearer token for the life of the tab, and the choice of theme beyond it.

import { redraw } from "./redraw.js";
import { currentRoute, linkWith } from "./router.js";

// Browsers that block site data throw on any access to storage. The values then last until the page is reloaded.
function stored(storageName, key) {
  let value = null;
  try {
    value = window[storageName].getItem(key);
  } catch {}
  return {
    get: () => value,
    set(newValue) {
      value = newValue;
      try {
        if (value == null) window[storageName].removeItem(key);
        else window[storageName].setItem(key, value);
      } catch {}
      redraw();
    },
  };
}

export const token = stored("sessionStorage", "matriarch.token");
export const theme = stored("localStorage", "matriarch.theme");

/** Move the key of `matriarch dashboard` or `serve` from the link to the storage, and return whether there was one. */
export function takeKeyFromLink() {
  const { key } = currentRoute().params;
  if (!key) return false;
  history.replaceState(null, "", linkWith({ key: null }));
  // On a shared server, a link must not be able to sign the user in as someone else.
  if (location.protocol !== "http:" || !["127.0.0.1", "localhost"].includes(location.hostname)) return false;
  token.set(parseToken(key));
  return true;
}

/** Extract a token from pasted text, which may have quotes, a "Bearer" prefix or a terminal's line breaks. */
export function parseToken(text) {
  const candidate = text.replace(/^["'\s]*(authorization:\s*)?(bearer\s+)?/i, "").replace(/["'\s]/g, "");
  return /^[\w.~+/-]+=*$/.test(candidate) ? candidate : null;
}
