// @ts-check
// Requests to the HTTP API, relative to the path that the UI is served from.

import { parseResponse, stringify } from "./json.js";

/** RabbitMQ's reasons that do not explain themselves. The server has already removed the Erlang terms from the others. */
const REASONS = new Map([
  ["Not Found", "The object does not exist. It may have been deleted."],
  ["Not monitor user", "Access refused: this needs the monitoring tag."],
  ["Not administrator user", "Access refused: this needs the administrator tag."],
]);

/** An error response. It does not extend `Error`, whose `name` would make it look like a queue. */
export class ApiError {
  /** @param {number} status
   * @param {string} message
   * @param {any} [preview] the new plan, if the request's plan has changed */
  constructor(status, message, preview) {
    this.status = status;
    this.message = REASONS.get(message) ?? message;
    this.preview = preview;
  }
}

/** @typedef {{ name: string, tags: string[], expires_in?: number }} User */

/** @type {{ promise: Promise<void>, resolve: () => void } | null} */
let login = null;
/** @type {() => void} */
let onLogin = () => {};

/** Whether the user must log in before further requests can be sent. */
export const needsLogin = () => login !== null;

/** @param {() => void} callback called when a login becomes necessary, and after a login */
export function watchLogin(callback) {
  onLogin = callback;
}

/** Waits until the user has logged in. The current page is kept. */
export function waitForLogin() {
  if (!login) {
    let resolve = () => {};
    const promise = /** @type {Promise<void>} */ (new Promise((done) => (resolve = () => done(undefined))));
    login = { promise, resolve };
    onLogin();
  }
  return login.promise;
}

// Other origins cannot send this header. It also suppresses the browser's basic authentication prompt.
export const HEADERS = { "x-warren-pages": "1" };

/** The headers of a request that adds an object. The server refuses it if the object exists. */
export const ONLY_NEW = { "if-none-match": "*" };

/** @param {Response} response */
async function apiError(response) {
  const text = await response.text();
  try {
    const { error, reason, preview } = JSON.parse(text);
    return { code: String(error), apiError: new ApiError(response.status, [reason].flat().join(": "), preview) };
  } catch {
    return { code: "", apiError: new ApiError(response.status, response.statusText || `status ${response.status}`) };
  }
}

/**
 * @param {string} method
 * @param {string} path relative to `/api`
 * @param {unknown} [body]
 * @param {Record<string, string>} [headers]
 * @returns {Promise<string>} the response body
 */
async function request(method, path, body, headers = {}) {
  // The browser would resolve such a segment, even a percent-encoded one, and send the request to another object.
  if (/^[^?]*\/\.\.?(\/|\?|$)/.test(path)) throw new ApiError(400, 'A browser cannot address the names "." and "..". Use the command line.');
  const response = await fetch(`api${path}`, {
    method,
    headers: { ...HEADERS, "content-type": "application/json", ...headers },
    signal: AbortSignal.timeout(method === "GET" ? 15_000 : 120_000),
    body: body === undefined ? undefined : body instanceof Blob ? body : stringify(body),
  }).catch(() => {
    throw new ApiError(0, "failed to reach the node");
  });
  if (response.ok) return response.text();
  const { code, apiError: error } = await apiError(response);
  // `not_authorised` means that the user is logged in but lacks permission.
  if (response.status !== 401 || code === "not_authorised" || path.startsWith("/session")) throw error;
  // No request is resumed after the login, not even a read: its caller would continue an action as whichever user logs in.
  void waitForLogin();
  throw new ApiError(401, "The session had ended, so the request was refused. Try again.");
}

/** Sends a request, and returns the parsed response, or `null` if it is empty.
 * @param {Parameters<typeof request>} parts */
export async function send(...parts) {
  const text = await request(...parts);
  return text === "" ? null : parseResponse(text);
}

/** Like `send`, but returns the response's text.
 * @param {Parameters<typeof request>} parts */
export const sendText = (...parts) => request(...parts);

/** @param {string} path */
export const getText = (path) => request("GET", path);

/** @param {string} path */
export const get = (path) => send("GET", path);

/** @param {string} token */
export const bearer = (token) => ({ authorization: `Bearer ${token}` });

/** Logs in with a password, or with a token in the headers.
 * @param {{ name: string, password: string } | undefined} credentials
 * @param {Record<string, string>} [headers]
 * @returns {Promise<User>} */
export async function startSession(credentials, headers) {
  const user = await send("POST", "/session", credentials, headers);
  login?.resolve();
  login = null;
  onLogin();
  return user;
}

/** Returns the logged-in user, or `null`.
 * @returns {Promise<User | null>} */
export const whoAmI = () => send("GET", "/session");

/** Ends the session on every node. */
export async function logOut() {
  await send("DELETE", "/session");
  waitForLogin();
}
