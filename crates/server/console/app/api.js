// Calls the HTTP API. The token lives in this tab's session storage, so the browser never sends it on its own.

const TOKEN = "drover-token";
/** Longer than the server's own limit, whose error says more. */
const TIMEOUT_MS = 20_000;

export class ApiError extends Error {
  /** @param {string} message @param {number} status Zero without a response. @param {boolean} uncertain */
  constructor(message, status, uncertain, reason = "") {
    super(message);
    this.status = status;
    this.reason = reason;
    /** Whether the request may have taken effect. */
    this.uncertain = uncertain;
  }
}

/** Rethrows anything but a failed call, because that is a bug. @param {unknown} error */
export function asApiError(error) {
  if (error instanceof ApiError) return error;
  throw error;
}

export const token = {
  get: () => sessionStorage.getItem(TOKEN),
  set: (/** @type {string} */ value) => sessionStorage.setItem(TOKEN, value),
  clear: () => sessionStorage.removeItem(TOKEN),
};

/** @param {string} path */
export function get(path) {
  return call("GET", path, {});
}

/** Whose a token is, without keeping it. @param {string} candidate @returns {Promise<Session>} */
export function sessionOf(candidate) {
  return call("GET", "/v1/session", { Authorization: `Bearer ${candidate}` });
}

/** @param {string} path @param {object} [body] @param {string} [key] Repeats of a request with one key apply once. */
export function post(path, body, key = idempotencyKey()) {
  return call("POST", path, { "Content-Type": "application/json", "Idempotency-Key": key }, JSON.stringify(body));
}

/** A POST that changes nothing, so that its outcome is never in doubt. @param {string} path @param {object} body */
export function ask(path, body) {
  return post(path, body).catch((error) => Promise.reject(Object.assign(asApiError(error), { uncertain: false })));
}

/** @param {string} path @param {BodyInit} value */
export function put(path, value) {
  return call("PUT", path, { "Content-Type": "application/octet-stream" }, value);
}

/** @param {string} path */
export function remove(path) {
  return call("DELETE", path, {});
}

export function idempotencyKey() {
  return crypto.getRandomValues(new Uint32Array(4)).join("-");
}

/** @param {string} method @param {string} path @param {Record<string, string>} headers @param {BodyInit} [body] */
async function call(method, path, headers, body) {
  if (token.get()) headers.Authorization ??= `Bearer ${token.get()}`;
  let response, json;
  try {
    response = await fetch(path, { method, headers, body, signal: AbortSignal.timeout(TIMEOUT_MS) });
    json = await response.json();
  } catch {
    const what = response ? `sent an unreadable response (${response.status})` : "does not respond";
    throw new ApiError(`the node at ${location.host} ${what}`, 0, method !== "GET");
  }
  if (response.ok) return json;
  const { message = response.statusText, certainty, reason } = json.error ?? {};
  throw new ApiError(message, response.status, certainty !== "definite", reason);
}
