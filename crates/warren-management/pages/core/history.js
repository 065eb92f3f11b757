// @ts-check
// Requests about a queue's history. The server replays or erases one batch per request, so these functions repeat them.

import { get, send } from "./api.js";
import { count, plural } from "./format.js";
import { path } from "./route.js";

/** @typedef {{ vhost: string, name: string }} QueueName */
/** @typedef {{ search?: string, ignore_case?: boolean, reason?: string, parked?: string, since?: number, until?: number, entry?: string, operation?: number | string, user?: string, consumer?: string, connection?: string, host?: string }} Filter times are Unix milliseconds */

/**
 * The totals of a replay or an erasure so far.
 * @typedef {object} Progress
 * @property {number} done messages replayed or erased
 * @property {number} skipped messages that the destination had received from an earlier replay
 * @property {number} refused messages that did not fit into the destination
 * @property {number} [oversized] messages that exceed the destination's max-length-bytes on their own
 * @property {number} [superseded] messages for which the destination had a newer one with the same key
 * @property {number} [missing] a lower bound on the messages that the history no longer has
 * @property {number} [lost] the part of `missing` that makes the replay incomplete
 * @property {number} [duplicates] entries whose original message has a copy in the destination
 * @property {number} [repeated] replayed messages that an earlier replay has delivered too
 * @property {boolean} [hasMore] whether batches are left
 * @property {number} [until] the latest time of removal that is covered
 */

/**
 * @typedef {object} RunOptions
 * @property {(request: import("../ui/plan.js").Request) => Promise<any>} [execute] sends a request with the token of its plan
 * @property {AbortSignal} [signal] stops the run after the current request
 * @property {(done: number) => void} [onProgress]
 */

/** The filters that select by a value which an entry shows, with their labels. */
export const FIELDS = /** @type {const} */ ([
  ["host", "Host"],
  ["connection", "Connection"],
  ["consumer", "Consumer"],
  ["user", "User"],
  ["operation", "Operation"],
  ["entry", "Entry"],
]);

/** @param {QueueName} queue */
export const historyPath = ({ vhost, name }) => path("warren", "queues", vhost, name, "history");

/** Builds a query string from the fields that have a value.
 * @param {Record<string, unknown>} fields */
export const queryOf = (fields) => new URLSearchParams(Object.entries(fields).flatMap(([key, value]) => (value === undefined || value === null ? [] : [[key, String(value)]])));

/** Returns the milliseconds for which a queue keeps removed messages, or 0 if it keeps no history.
 * @param {any} queue */
export function historyTtl(queue) {
  if (!queue?.durable || queue.exclusive || queue.type === "stream") return 0;
  const values = [queue.arguments?.["x-history-ttl"], queue.effective_policy_definition?.["history-ttl"]].filter((value) => value !== undefined);
  return values.length === 0 ? 0 : Math.min(...values.map(Number));
}

/** @param {(from: unknown, until: number | undefined) => Promise<any>} request
 * @param {Filter} filter
 * @param {RunOptions} options */
async function runBatches(request, filter, { signal, onProgress }) {
  /** @type {Progress} */
  let sum = { done: 0, skipped: 0, refused: 0, until: filter.until };
  for (let from; from !== null && !signal?.aborted; ) {
    const { replayed, erased, skipped = 0, refused = 0, oversized = 0, superseded = 0, missing = 0, lost = 0, duplicates = 0, repeated = 0, next, until } = await request(from, sum.until);
    const scope = { lost: (sum.lost ?? 0) + lost, duplicates: (sum.duplicates ?? 0) + duplicates, repeated: (sum.repeated ?? 0) + repeated };
    sum = { done: sum.done + (replayed ?? erased), skipped: sum.skipped + skipped, refused, oversized: (sum.oversized ?? 0) + oversized, superseded: (sum.superseded ?? 0) + superseded, missing: (sum.missing ?? 0) + missing, hasMore: next !== null, until, ...scope };
    from = next;
    onProgress?.(sum.done);
  }
  return sum;
}

/** @param {import("../ui/plan.js").Request} request */
const sendWithoutPlan = (request) => send(...request);

/** @param {QueueName} queue
 * @param {Filter & { to?: string, from?: unknown }} fields
 * @returns {import("../ui/plan.js").Request} */
export const replayRequest = (queue, fields) => ["POST", `${historyPath(queue)}/replay`, fields];

/** @param {QueueName} queue
 * @param {Filter & { from?: unknown }} fields
 * @returns {import("../ui/plan.js").Request} */
export const eraseRequest = (queue, fields) => ["DELETE", `${historyPath(queue)}?${queryOf(fields)}`];

/** @param {QueueName} queue
 * @param {Filter} filter
 * @param {RunOptions & { to?: string }} options */
export const replay = (queue, filter, { to, execute = sendWithoutPlan, ...options }) => runBatches((from, until) => execute(replayRequest(queue, { ...filter, to, from, until })), filter, options);

/** @param {QueueName} queue
 * @param {Filter} filter
 * @param {RunOptions} options */
export const erase = (queue, filter, { execute = sendWithoutPlan, ...options }) => runBatches((from, until) => execute(eraseRequest(queue, { ...filter, from, until })), filter, options);

/** Repeats the request of a purge until its plan is complete. Returns the last response, with the totals.
 * @param {import("../ui/plan.js").Request} request
 * @param {RunOptions} options
 * @returns {Promise<{ purged: number, operation?: number, delayed_left?: number, next?: number }>} */
export async function purgeInBatches([method, route, body], { execute = sendWithoutPlan, signal, onProgress }) {
  for (let purged = 0, from, operation; ; ) {
    const part = await execute([method, route, { .../** @type {object} */ (body), from }]);
    [purged, from, operation] = [purged + part.purged, part.next, part.operation ?? operation];
    onProgress?.(purged);
    if (from === undefined || signal?.aborted) return { ...part, purged, operation };
  }
}

/** Describes the messages that a replay has left out. Each part starts with a comma.
 * @param {{ refused: number, oversized?: number, superseded?: number, duplicates?: number }} totals */
export const describeLeftOut = ({ refused, oversized, superseded, duplicates }) =>
  [duplicates && `, ${plural(duplicates, "duplicate")} skipped`, refused && `, ${count(refused)} left because the queue is full`, oversized && `, ${count(oversized)} larger than max-length-bytes`, superseded && `, ${count(superseded)} superseded by a newer message with the same key`].filter(Boolean).join("");

/** @typedef {QueueName & { queue_id: number }} DeletedQueue */

/** @param {DeletedQueue} queue
 * @param {string} [from]
 * @returns {import("../ui/plan.js").Request} */
export const undeleteRequest = ({ vhost, name, queue_id }, from) => ["POST", path("warren", "queues", vhost, name, "undelete"), { queue_id, from }];

/** Restores a deleted queue with its bindings and messages.
 * @param {DeletedQueue} queue
 * @param {RunOptions} options
 * @returns {Promise<{ done: number, refused: number, oversized: number, superseded: number, duplicates: number, missing: number, hasMore: boolean, lostBindings: { source: string }[] }>} */
export async function undelete(queue, { execute = sendWithoutPlan, signal, onProgress }) {
  const total = { done: 0, refused: 0, oversized: 0, superseded: 0, duplicates: 0, missing: 0 };
  for (let from; ; ) {
    const { replayed, refused, oversized, superseded, duplicates, missing, lost_bindings, next } = await execute(undeleteRequest(queue, from));
    total.done += replayed;
    total.refused += refused;
    total.oversized += oversized;
    total.superseded += superseded;
    total.duplicates += duplicates;
    total.missing += missing;
    onProgress?.(total.done);
    if (next === null || signal?.aborted) return { ...total, hasMore: next !== null, lostBindings: lost_bindings };
    from = next;
  }
}

/** Runs a purge. Returns its result and the filter that selects its messages, which is null if the history has none of them.
 * @param {QueueName} queue
 * @param {() => Promise<any>} purge
 * @returns {Promise<{ result: any, filter: Filter | null }>} */
export async function trackPurge(queue, purge) {
  // A purge must not fail because the history is unavailable.
  const summarize = () => get(`${historyPath(queue)}/summary?intervals=1`).catch(() => null);
  const before = await summarize();
  const result = await purge();
  if (result.operation) return { result, filter: { operation: result.operation } };
  // During an upgrade a purge has no ID, and only its time identifies it.
  const until = before?.enabled && result.purged > 0 ? (await summarize())?.last_purge_at : null;
  // Scheduled messages are purged in a separate step, so the range starts right after the previous purge.
  const since = (before?.last_purge_at ?? 0) + 1;
  return { result, filter: until >= since ? { reason: "purged", since, until } : null };
}

/** Runs the deletion of queues, and returns those that can be restored.
 * @param {QueueName[]} queues
 * @param {() => Promise<unknown>} remove
 * @returns {Promise<DeletedQueue[]>} */
export async function trackDeletion(queues, remove) {
  /** @returns {Promise<DeletedQueue[] | null>} */
  const list = () => get("/warren/deleted-queues?columns=vhost,name,queue_id").catch(() => null);
  const before = await list();
  await remove();
  if (!before) return [];
  // An earlier queue with the same name may be restorable although this one is not.
  const known = new Set(before.map(({ queue_id }) => String(queue_id)));
  return ((await list()) ?? []).filter(({ vhost, name, queue_id }) => !known.has(String(queue_id)) && queues.some((queue) => queue.vhost === vhost && queue.name === name));
}
