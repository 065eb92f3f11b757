// @ts-check
// The Groups tab of a queue: its message groups, and the actions on one group.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { send } from "../core/api.js";
import { count, duration, escapeInvisible, plural } from "../core/format.js";
import { historyTtl, purgeInBatches } from "../core/history.js";
import { notify, openDialog, reportResult } from "../ui/dialog.js";
import { openJobDialog } from "../ui/job.js";
import { badge, empty, facts, loaded, state } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { searchField, table } from "../ui/table.js";

/** @typedef {import("../app.js").Context} Context */
/** @typedef {{ concurrency?: number | null, rate?: number | null, max_length?: number | null }} Limits */

/**
 * @typedef {object} GroupFields
 * @property {string} key with invalid UTF-8 replaced, so only `key_base64` identifies the group
 * @property {string} key_base64
 * @property {keyof typeof STATES} state
 * @property {number} messages_ready
 * @property {number} messages_unacknowledged
 * @property {number} messages_delayed
 * @property {number | null} oldest_message_age_ms
 * @property {Limits} overrides
 * @typedef {GroupFields & Limits} Group
 */

const GROUPS_SHOWN = 100;
const STATES = /** @type {const} */ ({ running: ["good", "Running"], paused: ["warn", "Paused"], held: ["bad", "Held"] });
const ORDERS = { ready: "Most ready", unacked: "Most unacked", age: "Oldest message" };

/** Decodes a key, or returns null if it is not UTF-8.
 * @param {string} bytes one character per byte */
function decodeKey(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
  } catch {
    return null;
  }
}

/** Formats a group's key so that every character or byte of it is visible.
 * @param {Group} group
 * @returns {{ text: string, isBinary: boolean }} */
function formatKey({ key_base64 }) {
  const bytes = atob(key_base64);
  const text = decodeKey(bytes);
  if (text !== null) return { text: escapeInvisible(text) || "(no key)", isBinary: false };
  return { text: bytes.replace(/[^!-[\]-~]/g, (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`), isBinary: true };
}

/** @param {Group} group */
function keyLabel(group) {
  const { text, isBinary } = formatKey(group);
  if (group.key_base64 === "") return html`<span class="steady">${text}</span>`;
  return html`<code class="user-key">${text}</code> ${isBinary ? badge("binary", `In base64: ${group.key_base64}`) : nothing}`;
}

/** Lists a group's limits, and marks those that are overridden.
 * @param {Group} group */
function limits(group) {
  const labels = /** @type {const} */ ([["concurrency", "concurrency", ""], ["rate", "rate", "/s"], ["max_length", "max length", ""]]);
  return labels.map(([name, label, unit]) => {
    const value = group[name] ?? null;
    if (value === null) return nothing;
    const text = name === "concurrency" && value === 0 ? "unlimited" : `${value.toLocaleString("en", { maximumFractionDigits: 6 })}${unit}`;
    const isOverride = (group.overrides[name] ?? null) !== null;
    return html`<span class="limit"><span class="note">${label}</span> ${isOverride ? html`<b class="override" title="Overrides the queue's limit">${text}</b>` : text}</span> `;
  });
}

export class Groups {
  /** @type {Context} */ #context;
  /** @type {string} */ #path;
  #keepsHistory = false;

  /** @param {Context} context
   * @param {string} queuePath the queue's path in the HTTP API */
  constructor(context, queuePath) {
    [this.#context, this.#path] = [context, `${queuePath}/groups`];
  }

  /** The path of the list, with the filters and the sort order from the page's URL. */
  watched() {
    const query = new URLSearchParams({ count: String(GROUPS_SHOWN) });
    for (const name of ["sort", "prefix", "state"]) {
      const value = this.#context.route.params.get(name);
      if (value) query.set(name, value);
    }
    return `${this.#path}?${query}`;
  }

  /** @param {any} queue
   * @param {any} response */
  view(queue, response) {
    this.#keepsHistory = historyTtl(queue) > 0;
    if (!queue.group_by && !queue.groups_held) {
      return empty("This queue has no message groups", html`To group its messages, set <code>group-by</code> in a policy, or declare the queue with <code>x-group-by</code>.`);
    }
    const { route: { params }, set } = this.#context;
    const select = (/** @type {string} */ name) => (/** @type {Event} */ event) => set({ [name]: /** @type {HTMLSelectElement} */ (event.target).value });
    const sort = params.get("sort") ?? "ready";
    return html`
      ${facts([
        ["Grouped by", html`<code class="user-key">${escapeInvisible(response?.group_by ?? queue.group_by ?? "")}</code>`],
        ["Groups", count(queue.groups)],
        ["Ready", count(queue.messages_ready)],
        ["Unacked", count(queue.messages_unacknowledged)],
      ])}
      <div class="filters">
        ${searchField(params.get("prefix") ?? "", "Filter by key prefix", (prefix) => set({ prefix }))}
        <select aria-label="group state" @change=${select("state")}>
          <option value="">All states</option>
          ${Object.entries(STATES).map(([name, [, label]]) => html`<option value=${name} .selected=${params.get("state") === name}>${label}</option>`)}
        </select>
        <select class="narrow" aria-label="sort order" @change=${select("sort")}>
          ${Object.entries(ORDERS).map(([name, label]) => html`<option value=${name} .selected=${sort === name}>${label}</option>`)}
        </select>
        <div class="tools"><button data-write="configure" @click=${() => this.#pauseByKey()}>Pause a group …</button><button data-write="configure" @click=${() => this.#limit()}>Limit a group …</button></div>
      </div>
      ${loaded(response, (list) => this.#list(list, sort))}
    `;
  }

  /** @param {{ items: Group[], matching: number, total: number }} list
   * @param {string} sort */
  #list({ items, matching, total }, sort) {
    return html`
      <div class="labelled">${table({
        label: "groups",
        rows: items,
        key: (group) => group.key_base64,
        // The server sorts only in descending order.
        params: new URLSearchParams({ sort, sort_reverse: "true" }),
        set: ({ sort = "" }) => this.#context.set({ sort }),
        empty: total === 0 ? empty("No groups", "A group exists while it has messages, is paused or held, or has overrides.") : empty("No groups match the filter"),
        columns: [
          { key: "key", label: "Key", cell: keyLabel },
          { key: "state", label: "State", cell: (group) => state(STATES[group.state][0], STATES[group.state][1]) },
          { key: "ready", label: "Ready", number: true, sort: "ready", cell: (group) => count(group.messages_ready) },
          { key: "unacked", label: "Unacked", number: true, sort: "unacked", cell: (group) => count(group.messages_unacknowledged) },
          { key: "delayed", label: "Retrying", number: true, wide: true, cell: (group) => count(group.messages_delayed) },
          { key: "age", label: "Oldest", number: true, sort: "age", cell: (group) => duration(group.oldest_message_age_ms) },
          { key: "limits", label: "Limits", cell: limits },
          { key: "tools", label: "", cell: (group) => this.#tools(group) },
        ],
      })}</div>
      <div class="under">
        <span class="note">${items.length < matching ? `The first ${count(items.length)} of ` : ""}${plural(matching, matching < total ? "matching group" : "group")}</span>
        ${items.some((group) => group.state === "held") ? html`<span class="note">A held group had a failed message, and gets no deliveries until you resume it.</span>` : nothing}
      </div>
    `;
  }

  /** @param {Group} group */
  #tools(group) {
    const { text } = formatKey(group);
    const [action, label, done] = group.state === "running" ? ["pause", "Pause", "paused"] : ["resume", "Resume", "resumed"];
    const toggle = async () => {
      if (await reportResult(send("PUT", `${this.#path}/${action}`, { key_base64: group.key_base64 }), `Group ${text} ${done}`)) this.#context.reload();
    };
    return html`<div class="tools">
      <button data-write="configure" class="quiet" aria-label="${action} group ${text}" @click=${toggle}>${label}</button>
      <button data-write="configure" class="quiet" aria-label="limits of group ${text}" @click=${() => this.#limit(group)}>Limits …</button>
      <button data-write="read" class="quiet" aria-label="purge group ${text}" @click=${() => this.#purge(group)}>Purge …</button>
    </div>`;
  }

  async #pauseByKey() {
    const succeeded = await openDialog({
      title: "Pause a group",
      body: html`${keyField}<p class="note">The group does not need to have messages yet.</p>`,
      action: "Pause",
      run: ({ key }) => send("PUT", `${this.#path}/pause`, { key }),
      done: "Group paused",
    });
    if (succeeded) this.#context.reload();
  }

  /** @param {Group} group */
  async #purge(group) {
    /** @type {import("../ui/plan.js").Request} */
    const request = ["POST", `${this.#path}/purge`, { key_base64: group.key_base64 }];
    const hasRun = await openJobDialog({
      title: "Purge this group?",
      body: html`<p class="effect">${keyLabel(group)}</p>
        <p>This ${this.#keepsHistory ? "removes" : "permanently deletes"} the group's ready messages and those that are waiting for a retry. Unacknowledged and scheduled messages stay.${this.#keepsHistory ? " You can replay the purged messages from the History tab." : ""}</p>`,
      action: "Purge",
      danger: true,
      verb: "purged",
      request: () => request,
      run: async (job) => {
        const { purged, next } = await purgeInBatches(request, job);
        notify(`${plural(purged, "message")} purged${next ? ", the rest cancelled" : ""}`, next ? "bad" : "good");
      },
    });
    if (hasRun) this.#context.reload();
  }

  /** @param {Group} [group] if absent, the dialog asks for a key */
  async #limit(group) {
    /** @param {keyof Limits} name
     * @param {string} label
     * @param {string} min */
    const field = (name, label, min) =>
      html`<label>${label} <input name=${name} type="number" min=${min} step=${name === "rate" ? "any" : "1"} placeholder="the queue's limit" value=${String(group?.overrides[name] ?? "")} /></label>`;
    const number = (text = "") => (text === "" ? null : Number(text));
    const succeeded = await openPlanDialog({
      title: "Override a group's limits",
      body: html`${group ? html`<p class="effect">${keyLabel(group)}</p>` : keyField}
        ${field("concurrency", "Concurrency (unacknowledged messages; 0 is unlimited)", "0")}
        ${field("rate", "Rate limit (deliveries per second)", "0.000001")}
        ${field("max_length", "Max length (ready messages)", "0")}
        <p class="note">These values replace the group's overrides. Leave a field empty to use the queue's limit. Messages stay in strict order only with a concurrency of 1.</p>`,
      action: "Save",
      request: ({ key, concurrency, rate, max_length }) =>
        group || key ? ["PUT", `${this.#path}/limits`, { ...(group ? { key_base64: group.key_base64 } : { key }), concurrency: number(concurrency), rate: number(rate), max_length: number(max_length) }] : null,
      done: "Limits saved",
    });
    if (succeeded) this.#context.reload();
  }
}

const keyField = html`<label>Key <input name="key" required autocomplete="off" spellcheck="false" /></label>`;
