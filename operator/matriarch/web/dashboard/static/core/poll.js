// Keep the data of the current page up to date.
//
// A view calls `poll` while it is drawn. Polling starts with the first such call, and ends with the first redraw that
// does not repeat it. It pauses in a hidden tab and slows down after errors.

import { request } from "./http.js";
import { redraw } from "./redraw.js";

const MAX_BACKOFF_MS = 30_000;
const SLOW_RESPONSE_MS = 5_000; // data counts as stale while its refresh takes longer than this
const SILENCE_MS = 15_000; // a refresh that is this late means that the server is lost
const DISCARDS_DATA = [403, 404]; // the previous data must not remain visible after these statuses

const resources = new Map();
const used = new Set();

/** Return the resource at `path`: {data, error, updatedAt, durationMs}. Stale data comes with an error. */
export function poll(path, intervalMs) {
  if (!resources.has(path)) {
    resources.set(path, { path, intervalMs, data: null, error: null, updatedAt: null, failures: 0, notBefore: 0 });
    load(resources.get(path));
  }
  const resource = resources.get(path);
  resource.intervalMs = used.has(path) ? Math.min(resource.intervalMs, intervalMs) : intervalMs;
  used.add(path);
  return resource;
}

/** Forget the resources that were not polled since the previous call. */
export function dropUnused() {
  for (const [path, resource] of resources) {
    if (used.has(path)) continue;
    clearTimeout(resource.timer);
    resources.delete(path);
  }
  used.clear();
}

/** Forget all resources, because they belong to another user. */
export function dropAll() {
  used.clear();
  dropUnused();
}

export function refreshAll() {
  for (const resource of resources.values()) if (Date.now() >= resource.notBefore) load(resource);
}

export function staleResources() {
  const isSlow = ({ loadingSince }) => loadingSince && Date.now() - loadingSince > SLOW_RESPONSE_MS;
  return [...used].map((path) => resources.get(path)).filter((one) => one.data && (one.error || isSlow(one)));
}

/** Return whether the data is too old for a verdict, because its server has failed or is silent. */
export function isLost({ data, error, updatedAt, intervalMs }) {
  return Boolean(data) && (Boolean(error) || Date.now() - updatedAt > intervalMs + SILENCE_MS);
}

async function load(resource) {
  if (resource.loadingSince) return;
  clearTimeout(resource.timer);
  resource.loadingSince = Date.now();
  try {
    Object.assign(resource, { data: await request(resource.path), error: null, updatedAt: Date.now(), failures: 0 });
  } catch (error) {
    Object.assign(resource, { error, failures: resource.failures + 1, notBefore: Date.now() + error.retryAfterMs });
    if (DISCARDS_DATA.includes(error.status)) resource.data = null;
  }
  resource.durationMs = Date.now() - resource.loadingSince;
  resource.loadingSince = null;
  if (resources.get(resource.path) !== resource) return;
  if (resource.error?.status === 401) {
    for (const other of resources.values()) Object.assign(other, { data: null, error: resource.error }); // signed out
  } else {
    resource.timer = setTimeout(() => document.hidden || load(resource), nextDelayMs(resource));
  }
  redraw();
}

function nextDelayMs({ intervalMs, failures, error }) {
  if (!failures) return intervalMs;
  return Math.max(Math.min(1000 * 2 ** failures, MAX_BACKOFF_MS), error.retryAfterMs);
}

document.addEventListener("visibilitychange", () => document.hidden || refreshAll());
window.addEventListener("online", refreshAll);
