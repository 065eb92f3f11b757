// @ts-check
// The Scheduled tab of a queue: messages that are not due yet, which an operator can delete or deliver early.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { browse } from "../core/browse.js";
import { UNKNOWN, bytes, count, dueIn, escapeInvisible, plural, time } from "../core/format.js";
import { href } from "../core/route.js";
import { errorMessage } from "../ui/dialog.js";
import { empty } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { body, deleteMessage, deliverNow } from "./messages.js";

/** @typedef {import("../core/browse.js").Message} Message */

const PAGE_SIZE = 100;
/** The number of payload bytes to show. The Messages tab shows more. */
const PREVIEW_BYTES = 1_000;

/** @param {string | null | undefined} text */
const keyCell = (text) => (text ? html`<code class="user-key">${escapeInvisible(text)}</code>` : UNKNOWN);

/** The list is not updated automatically, because each request reads messages from disk. */
export class Scheduled {
  /** @type {Message[]} */ #list = [];
  /** @type {number | null} */ #next = null;
  #failed = "";
  #isBusy = false;
  #isLoaded = false;
  /** @type {import("../app.js").Context} */ #context;
  /** @type {string} */ #queuePath;

  /** @param {import("../app.js").Context} context
   * @param {string} queuePath the queue's path in the HTTP API */
  constructor(context, queuePath) {
    [this.#context, this.#queuePath] = [context, queuePath];
  }

  /** Makes the next `view` fetch the list again. */
  invalidate() {
    this.#isLoaded = false;
  }

  /** @param {number | null} [from] the position at which the previous page ended */
  async #load(from = null) {
    this.#isBusy = true;
    this.#context.refresh();
    try {
      const { messages, next } = await browse(`${this.#queuePath}/scheduled`, `count=${PAGE_SIZE}&truncate=${PREVIEW_BYTES}${from === null ? "" : `&from=${from}`}`);
      this.#list = [...(from === null ? [] : this.#list), ...messages].sort((a, b) => Number(a.due_at) - Number(b.due_at));
      [this.#next, this.#failed] = [next, ""];
    } catch (error) {
      this.#failed = errorMessage(error);
    }
    [this.#isBusy, this.#isLoaded] = [false, true];
    this.#context.refresh();
  }

  /** @param {any} queue */
  view(queue) {
    if (!this.#isLoaded && !this.#isBusy) queueMicrotask(() => this.#load());
    const placeholder = this.#isLoaded
      ? empty("No scheduled messages", html`A publisher schedules a message with the header <code>x-opt-delivery-time</code>.`)
      : html`<div class="loading" role="status" aria-label="loading"></div>`;
    return html`
      <div class="filters">
        <p class="note">Delayed messages: ${count(queue.messages_delayed)}. This includes those that are waiting for a retry, which the Messages tab shows.</p>
        <div class="tools"><button ?disabled=${this.#isBusy} @click=${() => this.#load()}>Refresh</button></div>
      </div>
      ${this.#failed ? html`<p class="failed" role="alert">${this.#failed}</p>` : nothing}
      <div class="labelled">${table({
        label: "scheduled messages",
        rows: this.#list,
        key: ({ position }) => String(position),
        empty: this.#failed ? nothing : placeholder,
        columns: [
          { key: "due", label: "Due", cell: ({ due_at }) => html`<b>${time(due_at)}</b> <small>${dueIn(due_at)}</small>` },
          { key: "key", label: "Message key", cell: (message) => keyCell(message.message_key) },
          { key: "routing", label: "Routing key", wide: true, cell: (message) => keyCell(message.routing_key) },
          { key: "payload", label: "Payload", cell: (message) => html`<pre class="excerpt" tabindex="0">${body(message)}</pre>${message.truncated ? html`<a href=${href(this.#context.route.parts, { tab: "messages", position: String(message.position) })}>Show all ${bytes(message.payload_bytes)}</a>` : nothing}` },
          { key: "tools", label: "", cell: (message) => this.#tools(message) },
        ],
      })}</div>
      <div class="under">
        ${this.#next === null ? nothing : html`<button ?disabled=${this.#isBusy} @click=${() => this.#load(this.#next)}>Load more</button>`}
        <span class="note">${plural(this.#list.length, "message")} shown${this.#next === null ? "" : ". Messages that are not loaded yet may be due earlier"}</span>
      </div>
    `;
  }

  /** @param {Message} message */
  #tools(message) {
    const { position } = message;
    /** @param {() => Promise<boolean>} action */
    const run = (action) => async () => {
      if (!(await action())) return;
      this.#list = this.#list.filter((other) => other !== message);
      this.#context.refresh();
      this.#context.reload();
    };
    return html`<div class="tools">
      <button data-write class="quiet" aria-label="deliver now: message ${position}" @click=${run(() => deliverNow(this.#queuePath, message))}>Deliver now …</button>
      <button data-write class="quiet" aria-label="delete message ${position}" @click=${run(() => deleteMessage(this.#queuePath, message))}>Delete …</button>
    </div>`;
  }
}
