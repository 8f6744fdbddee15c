// Call the REST API with the user's token.

import { token } from "./session.js";

const TIMEOUT_MS = 60_000; // longer than the server's own timeout, whose message is more useful

export class ApiError extends Error {
  /** `status` is 0 if there was no response. */
  constructor(status, reason, message, retryAfterMs = 0) {
    super(message);
    Object.assign(this, { status, reason, retryAfterMs });
  }
}

/** Return the JSON body of the response, or throw ApiError. A request with a `body` is a POST. */
export async function request(path, body, idempotencyKey) {
  let response, result;
  try {
    // The path is made relative, so that the dashboard also works behind a proxy that adds a prefix.
    response = await fetch(`.${path}`, {
      method: body ? "POST" : "GET",
      headers: {
        ...(token.get() && { Authorization: `Bearer ${token.get()}` }),
        ...(body && { "Content-Type": "application/json", Prefer: "respond-async" }),
        ...(idempotencyKey && { "Idempotency-Key": idempotencyKey }),
      },
      body: body && JSON.stringify(body),
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    result = await response.json();
  } catch {
    if (!response) throw new ApiError(0, "Unreachable", "The server did not respond. Check the connection to it.");
  }
  // A health check reports an unhealthy state with status 503 and an ordinary body.
  if (result && (response.ok || (response.status === 503 && result.healthy === false))) return result;
  const message = result?.message ?? `The server sent an unexpected response (HTTP ${response.status}).`;
  const retryAfterMs = 1000 * Number(response.headers.get("Retry-After")) || 0;
  throw new ApiError(response.status, result?.reason ?? "Unexpected", message, retryAfterMs);
}
