// @ts-check
// Dialogs that add a queue or an exchange, with shortcuts for the common arguments.

import { html } from "../vendor/lit-html/lit-html.js";
import { ONLY_NEW, get, send } from "../core/api.js";
import { ARGUMENTS } from "../core/arguments.js";
import { ExactNumber, parseExact, stringify } from "../core/json.js";
import { href, path } from "../core/route.js";
import { openDialog } from "../ui/dialog.js";

/** @typedef {import("../app.js").Context} Context */

const EXCHANGE_TYPES = ["direct", "fanout", "topic", "headers", "x-consistent-hash", "x-delayed-message", "x-random", "x-recent-history"];

/** Parses a value as JSON, such as `true`, `5` or `[1]`. Anything else is a string.
 * @param {string} text */
export function parseValue(text) {
  try {
    return parseExact(text);
  } catch {
    return text;
  }
}

/** Parses `name = value` lines, and throws for any other line.
 * @param {string} text
 * @param {(name: string) => boolean} [isString] whether a value is a string even if it looks like a number
 * @returns {Record<string, unknown>} */
export function parseTable(text, isString = () => false) {
  /** @type {Map<string, unknown>} */
  const table = new Map();
  for (const line of text.split("\n").filter((line) => line.trim())) {
    const [name = "", typed] = line.split(/=(.*)/s).map((part) => part.trim());
    // In `name: value`, the value may contain an equals sign.
    if (!name || typed === undefined || /:\s/.test(name)) throw new Error(`Write the line "${line.trim()}" as name = value.`);
    if (table.has(name)) throw new Error(`${name} is given twice.`);
    const value = parseValue(typed);
    const isText = typeof value !== "string" && isString(name);
    if (!isText) checkIntegers(value);
    table.set(name, isText ? typed : value);
  }
  return Object.fromEntries(table);
}

/** Throws if a value has an integer that the server would round.
 * @param {unknown} value */
export function checkIntegers(value) {
  if (value instanceof ExactNumber) {
    const isTooLarge = /^-?\d+$/.test(value.text) && (BigInt(value.text) >= 2n ** 64n || BigInt(value.text) < -(2n ** 63n));
    if (isTooLarge) throw new Error(`${value} does not fit in 64 bits. Put it in quotes to send it as a string.`);
  } else if (value && typeof value === "object") Object.values(value).forEach(checkIntegers);
}

/** The inverse of `parseTable`. It quotes the strings that would be read as something else.
 * @param {Record<string, unknown>} table */
export function formatTable(table) {
  const isPlain = (/** @type {unknown} */ value) => typeof value === "string" && !/[\r\n]/.test(value) && parseValue(value.trim()) === value;
  return Object.entries(table).map(([name, value]) => `${name} = ${isPlain(value) ? value : stringify(value)}`).join("\n");
}

/** A field for `name = value` lines, with buttons that insert the common names.
 * @param {string} label
 * @param {string} name
 * @param {[name: string, description: string][]} suggestions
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
      ${tableField("Arguments", "arguments", ARGUMENTS.filter(({ argument }) => argument).map(({ argument, help }) => [argument.replace(/^x-/, ""), help]), "x-")}
    `,
    action: "Add queue",
    run: async (values) => {
      const { vhost = "/", name = "", type, durable, arguments: lines = "" } = values;
      const table = { ...parseTable(lines), ...(type ? { "x-queue-type": type } : {}) };
      await send("PUT", path("queues", vhost, name), { durable: durable === "on", arguments: table }, ONLY_NEW);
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
      ${tableField("Arguments", "arguments", [["alternate-exchange", "Exchange that receives unroutable messages"]])}
    `,
    action: "Add exchange",
    run: async ({ vhost = "/", name = "", type, durable, internal, arguments: lines = "" }) => {
      const body = { type, durable: durable === "on", internal: internal === "on", arguments: parseTable(lines) };
      await send("PUT", path("exchanges", vhost, name), body, ONLY_NEW);
      location.hash = href(["exchanges", vhost, name]);
    },
    done: "Exchange added",
  });
  context.reload();
}
