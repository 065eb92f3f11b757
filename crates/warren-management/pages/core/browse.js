// @ts-check
// Lists a queue's messages, and finds a listed message again. Its position does not identify it: a listing starts at
// the next message if the position is vacant, and positions restart in a queue that is declared again.

import { ApiError, getText } from "./api.js";
import { parseExact, stringify } from "./json.js";

/**
 * @typedef {object} Message
 * @property {number} position
 * @property {"ready" | "unacked" | "delayed" | "removed"} state
 * @property {string} exchange
 * @property {string} routing_key
 * @property {boolean} redelivered
 * @property {Record<string, any>} properties
 * @property {string} payload
 * @property {"string" | "base64"} payload_encoding
 * @property {number} payload_bytes
 * @property {boolean} truncated
 * @property {number | null} [due_at] when a delayed message becomes ready
 * @property {string | null} [message_key]
 * @property {{ path: string, queueId: number }} source where the message was listed
 */

/** @param {string} path the API path of a queue's messages, or of its scheduled messages
 * @param {URLSearchParams | string} query
 * @returns {Promise<{ messages: Message[], next: number | null, searched: number }>} */
export async function browse(path, query) {
  const page = parseExact(await getText(`${path}?${query}`));
  for (const message of page.messages) message.source = { path, queueId: page.queue_id };
  return page;
}

/** @param {Message} message */
export function payloadBytes({ payload, payload_encoding }) {
  if (payload_encoding === "string") return new TextEncoder().encode(payload);
  const binary = atob(payload);
  return new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index));
}

/** The content counts too, because a transient queue keeps its ID when it restarts empty.
 * @param {Message} message */
const identity = ({ source, position, exchange, routing_key, properties, payload_bytes }) => stringify([source, position, exchange, routing_key, properties, payload_bytes]);

/** @param {unknown} error */
const isNotFound = (error) => error instanceof ApiError && error.status === 404;

/** Reads a listed message again. Returns null if it is gone.
 * @param {Message} listed
 * @param {{ whole?: boolean }} [options] whether to read the whole payload */
export async function findAgain(listed, { whole = false } = {}) {
  const shown = payloadBytes(listed);
  try {
    const [found] = (await browse(listed.source.path, `from=${listed.position}&count=1${whole ? "" : `&truncate=${shown.length}`}`)).messages;
    if (!found || identity(found) !== identity(listed)) return null;
    const payload = payloadBytes(found);
    return shown.every((byte, index) => byte === payload[index]) ? found : null;
  } catch (error) {
    if (isNotFound(error)) return null;
    throw error;
  }
}

/** @param {Message} message */
export const goneError = ({ position, due_at }) => new Error(`Message #${position} is gone. It ${due_at ? "became due, or was deleted" : "was consumed, deleted"} or moved after it was listed.`);

/** Makes the node refuse a request if the queue was declared again after the message was listed.
 * @param {Message} listed
 * @param {string} path */
export const inSameQueue = (listed, path) => `${path}?queue_id=${listed.source.queueId ?? ""}`;

/** Sends a request that names a listed message by its position, or throws if the message is gone.
 * @param {Message} listed
 * @param {() => Promise<any>} request */
export async function actOn(listed, request) {
  if (!(await findAgain(listed))) throw goneError(listed);
  try {
    return await request();
  } catch (error) {
    const hasChanged = error instanceof ApiError && error.preview && !(await findAgain(listed));
    throw isNotFound(error) || hasChanged ? goneError(listed) : error;
  }
}
