// @ts-check
// Keeps the current page's data up to date. It uses server-sent events, and falls back to polling if a proxy
// buffers the stream.

import { HEADERS, ApiError, get, waitForLogin, needsLogin } from "./api.js";
import { parseResponse } from "./json.js";

/** A stream that is silent for this long is assumed to be buffered by a proxy. */
const STREAM_TIMEOUT_MS = 7_000;
const POLL_INTERVAL_MS = 5_000;
/** A stream sends something at least every three seconds, so the node is unreachable after this much silence. */
const SILENCE_MAX_MS = 6_000;
/** How long to poll before trying a stream again. */
const STREAM_RETRY_MS = 60_000;

/** @typedef {[path: (string | number)[], value?: unknown]} Change */

/** Returns the changed document, and leaves the original as it is. A dialog keeps the row that it was opened for,
 * and changes address rows by index, so a change in place could turn that row into another object.
 * @param {any} document
 * @param {Change[]} changes
 */
export function apply(document, changes) {
  const copies = new Set();
  /** @param {any} part */
  const writable = (part) => {
    if (copies.has(part)) return part;
    const copy = Array.isArray(part) ? [...part] : { ...part };
    copies.add(copy);
    return copy;
  };
  let root = document;
  for (const change of changes) {
    const [path, value] = change;
    const last = path[path.length - 1];
    if (last === undefined) {
      root = value;
      continue;
    }
    root = writable(root);
    const parent = path.slice(0, -1).reduce((inner, part) => (inner[part] = writable(inner[part])), root);
    if (change.length === 1) delete parent[last];
    else parent[last] = value;
  }
  return root;
}

/** Reads server-sent events and passes on each complete line.
 * @param {ReadableStream<Uint8Array>} body
 * @param {(data: string | null) => void} onData `null` for a keepalive */
async function read(body, onData) {
  const [reader, decoder] = [body.getReader(), new TextDecoder()];
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = (rest + decoder.decode(value, { stream: true })).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("data: ")) onData(line.slice(6));
      else if (line.startsWith(":")) onData(null);
    }
  }
}

export class Live {
  /** @type {string[]} */ #paths = [];
  /** @type {any[]} */ responses = [];
  /** The time of the last response from the server. */
  lastResponseAt = Date.now();
  /** Whether polling is in use because streams do not get through. */
  isPolling = false;
  #retryStreamAt = 0;
  #generation = 0;
  /** @type {AbortController | null} */ #abort = null;
  /** @type {() => void} */ #onChange;

  /** @param {() => void} onChange */
  constructor(onChange) {
    this.#onChange = onChange;
    document.addEventListener("visibilitychange", () => this.#restart());
  }

  /** Sets the paths to watch. Existing responses are kept until newer ones arrive.
   * @param {string[]} paths
   * @param {boolean} [reset] whether to discard the previous page's responses */
  watch(paths, reset = false) {
    if (!reset && paths.join("\n") === this.#paths.join("\n")) return;
    const known = new Map(this.#paths.map((path, index) => [path, this.responses[index]]));
    // A filter changes a path but not the shape of its response. Another tab can watch different resources.
    const resource = (path = "") => {
      const [, kind, , , part] = path.replace(/\?.*/s, "").split("/");
      return `${kind}/${part}`;
    };
    this.responses = paths.map((path, index) => known.get(path) ?? (reset || resource(path) !== resource(this.#paths[index]) ? undefined : this.responses[index]));
    this.#paths = paths;
    this.#restart();
  }

  /** Whether the node has stopped responding. The pause between two polls is no silence. */
  isDisconnected() {
    return Date.now() - this.lastResponseAt > SILENCE_MAX_MS + (this.isPolling ? POLL_INTERVAL_MS : 0);
  }

  /** Fetches the data immediately, for example after a change. */
  reload() {
    this.#restart();
  }

  #restart() {
    this.#abort?.abort();
    this.#abort = null;
    this.#generation += 1;
    // Hidden tabs send no requests: browsers allow only a few connections per server.
    if (!document.hidden && !needsLogin()) void this.#run(this.#generation);
  }

  /** @param {number} generation */
  async #run(generation) {
    while (generation === this.#generation) {
      const startedAt = Date.now();
      this.isPolling = startedAt < this.#retryStreamAt;
      const pause = await (this.isPolling ? this.#poll(generation) : this.#stream(generation)).catch(() => 1_000);
      if (generation !== this.#generation) return;
      await new Promise((done) => setTimeout(done, Math.max(pause, 0)));
    }
  }

  /** @param {number} generation
   * @returns {Promise<number>} the delay before the next attempt, in milliseconds */
  async #stream(generation) {
    const abort = new AbortController();
    this.#abort = abort;
    let lastEventAt = Date.now();
    const watchdog = setInterval(() => {
      if (Date.now() - lastEventAt > STREAM_TIMEOUT_MS) abort.abort();
    }, 1_000);
    let events = 0;
    try {
      const query = this.#paths.map((path) => `get=${encodeURIComponent(path)}`).join("&");
      const response = await fetch(`api/warren/events?${query}`, { headers: HEADERS, signal: abort.signal });
      if (response.status === 401) {
        await waitForLogin();
        return 0;
      }
      // The node is starting.
      if (response.status === 503) return 1_000;
      if (!response.ok || !response.body) {
        this.#retryStreamAt = Date.now() + STREAM_RETRY_MS;
        return 0;
      }
      await read(response.body, (data) => {
        events += 1;
        lastEventAt = this.lastResponseAt = Date.now();
        if (generation === this.#generation && data !== null) this.#onEvent(parseResponse(data));
      });
      return 0;
    } catch {
      // A timeout before the first event points to a proxy. A failed node would have refused the connection.
      const isBuffered = events === 0 && abort.signal.aborted && generation === this.#generation;
      if (isBuffered) this.#retryStreamAt = Date.now() + STREAM_RETRY_MS;
      if (generation === this.#generation) this.#onChange();
      return isBuffered ? 0 : 1_000;
    } finally {
      clearInterval(watchdog);
      abort.abort();
    }
  }

  /** @param {{ n: number, value?: any, changes?: Change[], error?: number, reason?: string }} event */
  #onEvent(event) {
    const { n, value, changes, error, reason } = event;
    if (error !== undefined) this.responses[n] = new ApiError(error, reason ?? `status ${error}`);
    else if (changes) this.responses[n] = apply(this.responses[n], changes);
    else this.responses[n] = value;
    this.#onChange();
  }

  /** @param {number} generation */
  async #poll(generation) {
    const responses = await Promise.all(this.#paths.map((path) => get(path).catch((apiError) => apiError)));
    if (needsLogin()) {
      await waitForLogin();
      return 0;
    }
    if (generation === this.#generation) {
      const isReachable = responses.some((response) => !(response instanceof ApiError && response.status === 0));
      if (isReachable) {
        this.lastResponseAt = Date.now();
        this.responses = responses;
      }
      this.#onChange();
    }
    return POLL_INTERVAL_MS;
  }
}
