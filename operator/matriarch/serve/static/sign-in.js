// Exchange the token for the cookie that opens the dashboard's files, and hand the token over as core/session.js keeps it.

const STORED_TOKEN = "matriarch.token";
const TIMEOUT_MS = 30_000;
const NEEDS_COOKIES = "Allow cookies for this site, and sign in again.";

const field = document.getElementById("token");
const get = (path, headers) => fetch(path, { headers, cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });

/** Load the dashboard, or return why that failed. */
async function signIn(token) {
  if (!/^[\w.~+/-]+=*$/.test(token)) return "This is not a token.";
  const session = await get("./api/session", { Authorization: `Bearer ${token}` });
  if (session.status === 401) return "The token is wrong. Paste it again.";
  if (!session.ok) return `The server sent an unexpected response (HTTP ${session.status}).`;
  if (!(await get("./")).ok) return NEEDS_COOKIES; // A reload would show this page again, endlessly.
  sessionStorage.setItem(STORED_TOKEN, token);
  location.reload();
  return "";
}

async function attempt(token) {
  const problem = await signIn(token).catch(() => "The server did not respond. Check the connection to it.");
  document.getElementById("problem").textContent = problem;
}

field.form.addEventListener("submit", (event) => {
  event.preventDefault();
  attempt(field.value.trim());
});
field.focus();

// The link of `matriarch dashboard` has a key. A tab that was open while the server restarted still has its token.
const known = new URLSearchParams(location.hash.split("?")[1]).get("key") ?? sessionStorage.getItem(STORED_TOKEN);
if (known) attempt(known);
