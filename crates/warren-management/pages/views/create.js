// @ts-check
// Dialogs that add a queue or an exchange, with shortcuts for the common arguments.

import { html } from "../vendor/lit-html/lit-html.js";
import { get, send } from "../core/api.js";
import { href, path } from "../core/route.js";
import { openDialog } from "../ui/dialog.js";

/** @typedef {import("../app.js").Context} Context */

/** Queue settings by their policy key. The matching queue argument has the prefix `x-`. */
export const SETTINGS = /** @type {[name: string, description: string, isNumber: boolean][]} */ ([
  ["message-ttl", "Message TTL, in milliseconds", true],
  ["expires", "Delete the queue after it has been unused for this many milliseconds", true],
  ["max-length", "Maximum number of ready messages", true],
  ["max-length-bytes", "Maximum total body size of ready messages", true],
  ["overflow", "Overflow behaviour: drop-head, reject-publish or reject-publish-dlx", false],
  ["dead-letter-exchange", "Exchange that receives rejected, expired and dropped messages", false],
  ["dead-letter-routing-key", "Replacement routing key for dead-lettered messages", false],
  ["delivery-limit", "Number of failed deliveries after which a message is dropped or dead-lettered", true],
]);
/** Settings for message groups, rate limits, message keys and retries. */
export const DELIVERY_SETTINGS = /** @type {typeof SETTINGS} */ ([
  ["group-by", "Where a message's group key comes from: routing-key, header:NAME or property:NAME", false],
  ["group-concurrency", "Maximum number of unacknowledged messages per group. The default of 1 keeps strict order; 0 is unlimited", true],
  ["group-rate", "Maximum deliveries per second for each group", true],
  ["group-max-length", "Maximum number of ready messages per group", true],
  ["group-on-failure", "What a group does after a message fails: continue, or hold until an operator resumes it", false],
  ["delivery-rate", "Maximum deliveries per second for the whole queue", true],
  ["message-keys", "If true, publishers can drop, replace or cancel messages by their x-message-key header", false],
  ["delayed-retry-min", "Delay before the first retry, in milliseconds", true],
  ["delayed-retry-max", "Maximum retry delay, in milliseconds", true],
  ["delayed-retry-multiplier", "Factor by which the retry delay grows with each attempt, from 1 to 1000", true],
  ["delayed-retry-jitter", "Maximum fraction by which a retry delay is randomly shortened, from 0 to 1", true],
]);
const ONLY_ARGUMENTS = /** @type {typeof SETTINGS} */ ([
  ["single-active-consumer", "If true, deliver to one consumer at a time", false],
  ["max-priority", "Maximum priority", true],
]);
const EXCHANGE_TYPES = ["direct", "fanout", "topic", "headers", "x-consistent-hash", "x-delayed-message", "x-random", "x-recent-history"];

/** Parses a value as JSON, such as `true`, `5` or `[1]`. Anything else is a string.
 * @param {string} text */
export function parseValue(text) {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

/** Parses `name = value` lines.
 * @param {string} text
 * @returns {Record<string, unknown>} */
export function parseTable(text) {
  const lines = text.split("\n").map((line) => line.split(/=(.*)/s));
  return Object.fromEntries(lines.filter(([name]) => name?.trim()).map(([name = "", value = ""]) => [name.trim(), parseValue(value.trim())]));
}

/** A field for `name = value` lines, with buttons that insert the common names.
 * @param {string} label
 * @param {string} name
 * @param {typeof SETTINGS} suggestions
 * @param {string} [prefix]
 * @param {string} [value] */
export function tableField(label, name, suggestions, prefix = "", value = "") {
  /** @param {string} line */
  const add = (line) => (/** @type {Event} */ event) => {
    const form = /** @type {HTMLElement} */ (event.target).closest("form");
    const field = /** @type {HTMLTextAreaElement | null} */ (form?.querySelector(`textarea[name="${name}"]`));
    if (!field) return;
    field.value = [field.value.trimEnd(), line].filter(Boolean).join("\n");
    field.focus();
  };
  return html`<label>${label}<textarea name=${name} rows="3" spellcheck="false" placeholder="name = value" .defaultValue=${value}></textarea></label>
    <div class="suggestions">${suggestions.map(([suggestion, description]) => html`<button type="button" class="chip" title=${description} @click=${add(`${prefix}${suggestion} = `)}>${suggestion}</button>`)}</div>`;
}

/** @param {string | undefined} vhost
 * @param {any[]} vhosts */
export const vhostField = (vhost, vhosts) =>
  vhosts.length < 2 && !vhost
    ? html`<input type="hidden" name="vhost" value=${vhosts[0]?.name ?? "/"} />`
    : html`<label>Virtual host <select name="vhost">${vhosts.map(({ name }) => html`<option value=${name} ?selected=${name === vhost}>${name}</option>`)}</select></label>`;

/** @param {Context} context
 * @param {string} [vhost] */
export async function createQueue(context, vhost) {
  const vhosts = await get("/vhosts?columns=name");
  await openDialog({
    title: "Add a new queue",
    body: html`
      ${vhostField(vhost, vhosts)}
      <label>Name <input name="name" required maxlength="255" autocomplete="off" /></label>
      <label>Type
        <select name="type">
          <option value="">Default for virtual host</option>
          <option>classic</option>
          <option>quorum</option>
          <option>stream</option>
        </select>
      </label>
      <label class="check"><input type="checkbox" name="durable" checked /> Durable</label>
      ${tableField("Arguments", "arguments", [...SETTINGS, ...ONLY_ARGUMENTS, ...DELIVERY_SETTINGS], "x-")}
    `,
    action: "Add queue",
    run: async (values) => {
      const { vhost = "/", name = "", type, durable, arguments: lines = "" } = values;
      const table = { ...parseTable(lines), ...(type ? { "x-queue-type": type } : {}) };
      await send("PUT", path("queues", vhost, name), { durable: durable === "on", arguments: table });
      location.hash = href(["queues", vhost, name]);
    },
    done: "Queue added",
  });
  context.reload();
}

/** @param {Context} context
 * @param {string} [vhost] */
export async function createExchange(context, vhost) {
  const vhosts = await get("/vhosts?columns=name");
  await openDialog({
    title: "Add a new exchange",
    body: html`
      ${vhostField(vhost, vhosts)}
      <label>Name <input name="name" required maxlength="255" autocomplete="off" /></label>
      <label>Type <select name="type">${EXCHANGE_TYPES.map((type) => html`<option>${type}</option>`)}</select></label>
      <label class="check"><input type="checkbox" name="durable" checked /> Durable</label>
      <label class="check"><input type="checkbox" name="internal" /> Internal (clients cannot publish to it)</label>
      ${tableField("Arguments", "arguments", [["alternate-exchange", "Exchange that receives unroutable messages", false]])}
    `,
    action: "Add exchange",
    run: async ({ vhost = "/", name = "", type, durable, internal, arguments: lines = "" }) => {
      const body = { type, durable: durable === "on", internal: internal === "on", arguments: parseTable(lines) };
      await send("PUT", path("exchanges", vhost, name), body);
      location.hash = href(["exchanges", vhost, name]);
    },
    done: "Exchange added",
  });
  context.reload();
}
