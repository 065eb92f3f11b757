// @ts-check
// The dialogs that move and copy a queue's messages, and that return its dead letters.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { actOn, findAgain, goneError, inSameQueue } from "../core/browse.js";
import { count, escapeInvisible, plural } from "../core/format.js";
import { notify } from "../ui/dialog.js";
import { openJobDialog } from "../ui/job.js";

/** @typedef {import("../core/browse.js").Message} Message */
/** @typedef {{ search?: string, ignore_case?: boolean, from?: number }} Filter */
/** @typedef {Record<"moved" | "held" | "refused" | "full" | "unconfirmed" | "delayed", number> & { hasMore: boolean }} Totals */

/**
 * @typedef {object} Scope
 * @property {string} path the queue's path in Warren's API
 * @property {Message[]} selected if it is empty, the filter selects the messages
 * @property {Filter} filter
 * @property {Message[]} listed the messages whose original queues the dialog suggests
 */

const ACTIONS = /** @type {const} */ ({ Move: "moved", Copy: "copied", Return: "returned" });

const DESTINATION_FIELDS = html`
  <label>Destination queue <input name="queue" autocomplete="off" /></label>
  <p class="note">or</p>
  <label>Destination exchange <input name="exchange" autocomplete="off" /></label>
  <label>Routing key <input name="key" autocomplete="off" /></label>
`;

/** @param {keyof typeof ACTIONS} action
 * @param {Scope} scope
 * @returns {Promise<boolean>} whether messages may have moved */
export async function moveDialog(action, { path, selected, filter, listed }) {
  const [first, verb, copy] = [selected[0], ACTIONS[action], action === "Copy"];
  // A position may belong to another message by now. If the check fails, so does the preview.
  const checked = await Promise.all(selected.map((message) => findAgain(message).catch(() => message)));
  const found = selected.filter((_, index) => checked[index]);
  const route = first ? inSameQueue(first, `${path}/move`) : `${path}/move`;
  /** @param {Record<string, string>} values */
  const bodyOf = ({ queue, exchange = "", key, origin, delayed }) => {
    if (action !== "Return" && !queue && !exchange) throw new Error("Enter a destination queue or exchange.");
    if (queue && exchange) throw new Error("Enter a destination queue or an exchange, not both.");
    const to = action === "Return" ? { to_origin: true } : { to: { exchange: queue ? "" : exchange, routing_key: queue || key } };
    return { ...(first ? { positions: found.map(({ position }) => position) } : filter), ...to, original_queue: origin || undefined, copy, include_delayed: delayed === "on" };
  };
  // A second run of a copy would repeat the messages of the first.
  let hasCopied = false;
  return openJobDialog({
    title: action === "Return" ? "Return dead letters" : `${action} ${first ? plural(selected.length, "message") : `all ${filter.search || filter.from ? "matching" : "ready"} messages`}`,
    body: html`
      ${first ? html`<p>Selected: ${selected.map(({ position }) => `#${position}`).join(", ")}</p>` : describeFilter(filter)}
      ${action === "Return" ? html`<p>Each message moves to the queue that first dead-lettered it. Other messages stay in this queue.</p>` : DESTINATION_FIELDS}
      ${first ? nothing : originField(listed)}
      <label class="check"><input type="checkbox" name="delayed" /> Include delayed messages</label>
    `,
    action,
    verb,
    isReady: () => !hasCopied,
    request: (values) => ["POST", route, bodyOf(values)],
    run: async (job, values) => {
      if (first && !found[0]) throw selected.length === 1 ? goneError(first) : new Error("The selected messages are gone.");
      const onProgress = (/** @type {number} */ done) => {
        hasCopied = copy && done > 0;
        job.onProgress(done);
      };
      const run = () => moveInBatches(route, bodyOf(values), { ...job, onProgress });
      const totals = await (found.length === 1 && found[0] ? actOn(found[0], run) : run());
      report({ ...totals, delayed: copy ? 0 : totals.delayed }, job.planned, selected.length - found.length, verb);
    },
  });
}

/** @param {Filter} filter */
function describeFilter({ search, ignore_case, from }) {
  const conditions = [search && html`Contains${ignore_case ? ", ignoring case" : ""}: <code class="user-key">${escapeInvisible(search)}</code>`, from && `From position: ${from}`].filter(Boolean);
  return conditions.length === 0 ? html`<p>No search or position limits the selection.</p>` : html`<ul>${conditions.map((condition) => html`<li>${condition}</li>`)}</ul>`;
}

/** @param {Message[]} listed */
function originField(listed) {
  const names = new Set(listed.map(({ properties }) => properties.headers?.["x-first-death-queue"]).filter((name) => typeof name === "string"));
  return html`<label>Only dead letters from the original queue <input name="origin" list="origins" autocomplete="off" placeholder="any" /></label>
    <datalist id="origins">${[...names].map((name) => html`<option value=${name}></option>`)}</datalist>`;
}

/** The server moves one batch per request, and returns the position to continue from.
 * @param {string} route
 * @param {object} body
 * @param {import("../ui/job.js").Job} job
 * @returns {Promise<Totals>} */
async function moveInBatches(route, body, { execute, signal, onProgress }) {
  const sum = { moved: 0, held: 0, refused: 0, full: 0, unconfirmed: 0 };
  for (let cursor = {}; ; ) {
    const part = await execute(["POST", route, { ...body, ...cursor }]);
    for (const key of /** @type {const} */ (["moved", "held", "refused", "full", "unconfirmed"])) sum[key] += part[key];
    onProgress(sum.moved);
    if (part.next === null || signal.aborted) return { ...sum, delayed: part.delayed_left, hasMore: part.next !== null };
    cursor = { from: part.next };
  }
}

/** Throws if the destination is full or a message may be duplicated, so that the report stays in the dialog.
 * @param {Totals} totals
 * @param {number} planned
 * @param {number} gone the selected messages that had left before the plan
 * @param {string} verb */
function report({ moved, held, refused, full, unconfirmed, delayed, hasMore }, planned, gone, verb) {
  const rest = Math.max(planned - moved - held - refused, 0);
  const problems = [
    gone && `${count(gone)} gone`,
    held && `${count(held)} skipped (not ready)`,
    refused > full && `${count(refused - full)} not accepted by any queue`,
    full && `${count(full + (hasMore ? 0 : rest))} left because the destination is at its length limit`,
    hasMore && `${rest ? count(rest) : "the rest"} cancelled`,
    !full && !hasMore && rest && `${count(rest)} no longer ready`,
    unconfirmed && `${count(unconfirmed)} possibly in both queues`,
  ].filter(Boolean);
  const text = [`${plural(moved, "message")} ${verb}`, ...problems, delayed && `${count(delayed)} delayed left`].filter(Boolean).join(", ");
  if (full || unconfirmed) throw new Error(`${text}.`);
  notify(text, problems.length > 0 ? "bad" : "good");
}
