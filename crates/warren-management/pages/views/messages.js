// @ts-check
// The message browser, which shows a queue's messages without consuming them.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { send } from "../core/api.js";
import { actOn, browse, findAgain, goneError, inSameQueue, payloadBytes } from "../core/browse.js";
import { bytes, count, escapeInvisible, plural, time } from "../core/format.js";
import { indent } from "../core/json.js";
import { path } from "../core/route.js";
import { openDialog, errorMessage, notify, valuesOf } from "../ui/dialog.js";
import { badge, empty, notice, pairs, state } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { download } from "./definitions.js";
import { moveDialog } from "./move.js";

/** @typedef {import("../core/browse.js").Message} Message */

const PAGE_SIZE = 20;
/** The maximum number of payload bytes to show. A page of 10 MB payloads would freeze the browser. */
export const MAX_PAYLOAD_BYTES = 20_000;

/** Replaces control characters with their Unicode symbols.
 * @param {string} text */
export const showControlCharacters = (text) => text.replace(/[\u0000-\u0008\u000b-\u001f\u007f]/g, (sign) => (sign === "\u007f" ? "␡" : String.fromCharCode(0x2400 + sign.charCodeAt(0))));

/** Decodes an AMQP 1.0 body that is a string value, which is how most clients send text. Returns null for any other body.
 * @param {Message} message */
function amqpString(message) {
  if (message.properties.type !== "amqp-1.0") return null;
  const section = payloadBytes(message);
  if (section[0] !== 0x00 || section[1] !== 0x53 || section[2] !== 0x77) return null;
  // The constructor is followed by a length of one byte (str8) or four bytes (str32).
  const start = section[3] === 0xa1 ? 5 : section[3] === 0xb1 ? 8 : null;
  if (start === null) return null;
  const length = section.subarray(4, start).reduce((sum, byte) => sum * 256 + byte, 0);
  return new TextDecoder().decode(section.subarray(start, start + length));
}

/** Formats a payload for display, and indents JSON.
 * @param {Message} message */
export function body(message) {
  const text = message.payload_encoding === "base64" ? amqpString(message) : message.payload;
  if (text === null) return message.payload;
  if (!message.truncated && /^\s*[[{]/.test(text)) {
    try {
      return showControlCharacters(indent(text));
    } catch {
      return showControlCharacters(text);
    }
  }
  return showControlCharacters(text);
}

/** A message's route, size and timestamp, for its header in a list.
 * @param {Message} message */
export const messageSummary = (message) => html`
  ${message.payload_encoding === "base64" && amqpString(message) === null ? badge("base64", "The payload is not UTF-8") : nothing}
  <span class="way">${message.exchange || "(AMQP default)"} → <code>${message.routing_key}</code></span>
  <small>${bytes(message.payload_bytes)}${message.properties.timestamp ? `, ${time(message.properties.timestamp * 1000)}` : ""}</small>
`;

/** A message's headers, properties and payload.
 * @param {Message} message */
export function messageContent(message) {
  const { headers = {}, ...others } = message.properties;
  return html`
    ${pairs(headers)}${pairs(others)}
    <pre tabindex="0">${body(message)}</pre>
    ${message.truncated ? html`<p class="note">Showing the first ${bytes(MAX_PAYLOAD_BYTES)} of ${bytes(message.payload_bytes)}. Download the message for the full payload.</p>` : nothing}
  `;
}

/** @param {string} prefix the start of the file's name
 * @param {Message} message */
export const savePayload = (prefix, message) => download(`${prefix}-${message.position}${message.payload_encoding === "base64" ? ".bin" : ".txt"}`, payloadBytes(message));

/** Shows which message a dialog is about.
 * @param {Message} message */
const identify = (message) => html`<p>
    <b>#${message.position}</b> ${message.due_at ? `due ${time(message.due_at)}` : nothing}
    ${message.message_key ? html`key <code class="user-key">${escapeInvisible(message.message_key)}</code>` : nothing} ${messageSummary(message)}
  </p>
  <pre class="excerpt" tabindex="0">${body(message)}${message.truncated ? " …" : ""}</pre>`;

/** Asks for confirmation, and deletes a message. A delayed one has a route of its own.
 * @param {string} queuePath the queue's path in the HTTP API
 * @param {Message} message */
export function deleteMessage(queuePath, message) {
  const isDelayed = message.state === "delayed";
  const route = isDelayed ? `${queuePath}/scheduled/${message.position}` : `/warren${queuePath}/messages/${message.position}`;
  return openPlanDialog({
    title: `Delete ${isDelayed ? "scheduled " : ""}message #${message.position}?`,
    body: html`${identify(message)}<p class="note">The message is not dead-lettered.</p>`,
    action: "Delete",
    danger: true,
    request: () => ["DELETE", inSameQueue(message, route)],
    run: (execute) => actOn(message, execute),
    done: "Message deleted",
  });
}

/** Asks for confirmation, and makes a delayed message ready.
 * @param {string} queuePath the queue's path in the HTTP API
 * @param {Message} message */
export const deliverNow = (queuePath, message) =>
  openDialog({
    title: "Deliver this message now?",
    body: html`${identify(message)}<p>The message becomes ready before its due time. Pauses and rate limits still apply.</p>`,
    action: "Deliver now",
    run: () => actOn(message, () => send("POST", inSameQueue(message, `${queuePath}/scheduled/${message.position}/deliver`), {})),
    done: "Message is ready for delivery",
  });

export class Messages {
  /** @type {Message[]} */ #list = [];
  /** @type {number | null} */ #next = null;
  #searched = 0;
  #failed = "";
  #isBusy = false;
  #isLoaded = false;
  /** @type {Set<Message>} */ #selected = new Set();
  /** The filter of the list. @type {Record<string, string>} */ #filter = {};
  /** What the form shows, which the user may not have submitted yet. @type {Record<string, string>} */ #fields = {};
  /** The position of the message that a link has opened. */
  #linked = "";
  #lastLink = "";
  /** The queue's length when the list was last found empty. */
  #checkedLength = 0;
  /** @type {import("../app.js").Context} */ #here;
  /** @type {string} */ #name;
  /** @type {string} */ #path;
  /** @type {string} */ #queuePath;

  /** @param {import("../app.js").Context} context
   * @param {string} vhost
   * @param {string} name */
  constructor(context, vhost, name) {
    [this.#here, this.#name] = [context, name];
    this.#path = path("warren", "queues", vhost, name);
    this.#queuePath = path("queues", vhost, name);
  }

  /** Makes the next `view` fetch the list again. */
  invalidate() {
    this.#isLoaded = false;
  }

  /** @param {number | null} [from] the position at which the previous page ended */
  async #load(from = null) {
    this.#isBusy = true;
    this.#here.refresh();
    const query = new URLSearchParams({ count: String(PAGE_SIZE), truncate: String(MAX_PAYLOAD_BYTES) });
    const { from: position, search, ignore_case, time: since } = this.#filter;
    if (search) query.set("search", search);
    if (search && ignore_case) query.set("ignore_case", "true");
    if (from !== null) query.set("from", String(from));
    else if (position) query.set("from", position);
    else if (since) query.set("from_time", String(Math.floor(new Date(since).getTime() / 1000)));
    try {
      const { messages, next, searched } = await browse(`${this.#path}/messages`, query);
      this.#list = from === null ? messages : [...this.#list, ...messages];
      [this.#next, this.#searched, this.#failed] = [next, (from === null ? 0 : this.#searched) + searched, ""];
      if (from === null) this.#selected.clear();
    } catch (error) {
      this.#failed = errorMessage(error);
      if (from === null) [this.#list, this.#next, this.#selected] = [[], null, new Set()];
    }
    [this.#isBusy, this.#isLoaded] = [false, true];
    this.#here.refresh();
  }

  /** @param {any} queue */
  view(queue) {
    const link = this.#here.route.params.get("position") ?? "";
    if (link && link !== this.#lastLink) {
      this.#fields = this.#filter = { from: link };
      [this.#linked, this.#isLoaded] = [link, false];
    }
    this.#lastLink = link;
    const length = (queue.messages ?? 0) + (queue.messages_delayed ?? 0);
    // A search may read the whole queue, so only the user repeats it.
    if (this.#isLoaded && !this.#isBusy && this.#list.length === 0 && !this.#filter.search && !this.#failed && length !== this.#checkedLength) {
      [this.#checkedLength, this.#isLoaded] = [length, length === 0];
    }
    if (!this.#isLoaded && !this.#isBusy) queueMicrotask(() => this.#isBusy || this.#load());
    const [isStream, fields] = [queue.type === "stream", this.#fields];
    const input = (/** @type {Event} */ event) => {
      this.#fields = valuesOf(/** @type {HTMLFormElement} */ (event.currentTarget));
      this.#here.refresh();
    };
    const submit = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      input(event);
      this.#applyFilter();
    };
    const isLinkedGone = this.#linked && this.#isLoaded && !this.#failed && String(this.#list[0]?.position) !== this.#linked;
    return html`
      <form class="filters" @submit=${submit} @input=${input}>
        <input class="search" name="search" type="search" data-search placeholder="Search headers and payloads  ( / )" aria-label="Search headers and payloads" value=${fields.search ?? ""} />
        <label class="check"><input type="checkbox" name="ignore_case" ?checked=${Boolean(fields.ignore_case)} /> Ignore case</label>
        <label class="inline">From ${isStream ? "offset" : "position"} <input name="from" type="number" min="0" placeholder="first" value=${fields.from ?? ""} /></label>
        ${isStream ? html`<label class="inline">or time <input name="time" type="datetime-local" value=${fields.time ?? ""} /></label>` : nothing}
        <button class="main">Browse</button>
      </form>
      ${isLinkedGone ? notice("calm", "Not found", `Message #${this.#linked} is no longer waiting in this queue. The list starts after it.`) : nothing}
      <p class="note">Browsing does not consume messages, reorder them or mark them as redelivered.</p>
      ${this.#failed ? html`<p class="failed" role="alert">${this.#failed}</p>` : nothing}
      ${this.#selected.size > 0 ? this.#tools(isStream) : isStream || this.#list.length === 0 ? nothing : this.#allTools()}
      ${this.#list.length > 0 ? html`<ol class="message-list">${this.#list.map((message) => this.#message(message, isStream))}</ol>` : this.#placeholder(isStream)}
      <div class="under">
        ${this.#next === null ? nothing : html`<button ?disabled=${this.#isBusy} @click=${() => this.#load(this.#next)}>Load more</button>`}
        <span class="note">${plural(this.#list.length, "message")} shown${this.#filter.search ? `, ${count(this.#searched)} searched` : ""}</span>
      </div>
    `;
  }

  #applyFilter() {
    [this.#filter, this.#linked] = [this.#fields, ""];
    void this.#load();
  }

  /** @param {boolean} isStream */
  #placeholder(isStream) {
    if (this.#isBusy || !this.#isLoaded) return html`<div class="loading" role="status" aria-label="loading"></div>`;
    if (this.#failed) return nothing;
    const { search, from, time: since } = this.#filter;
    if (this.#next !== null) return empty("No matches so far", "Load more to continue the search.");
    if (search) return empty("No messages match the search", `${plural(this.#searched, "message")} searched. Browse again to include new messages.`);
    if (from || since) return empty(`No messages from this ${!from ? "time" : isStream ? "offset" : "position"} on`);
    return empty("Queue is empty", "New messages appear here.");
  }

  /** @param {Message} message
   * @param {boolean} isStream */
  #message(message, isStream) {
    const { position, due_at } = message;
    const select = (/** @type {Event} */ event) => {
      if (/** @type {HTMLInputElement} */ (event.target).checked) this.#selected.add(message);
      else this.#selected.delete(message);
      this.#here.refresh();
    };
    const severities = /** @type {const} */ ({ ready: "good", unacked: "calm", delayed: "idle", removed: "idle" });
    return html`<li aria-current=${String(position) === this.#linked ? "true" : nothing}>
      <header>
        ${isStream ? nothing : html`<input type="checkbox" aria-label="select message ${position}" .checked=${this.#selected.has(message)} @change=${select} />`}
        <b>#${position}</b>
        ${isStream ? nothing : state(severities[message.state], message.state)}
        ${due_at ? html`<span class="note">until ${time(due_at)}</span>` : nothing}
        ${message.redelivered ? badge("redelivered") : nothing}
        ${messageSummary(message)}
        ${due_at ? html`<button data-write class="quiet" aria-label="deliver now: message ${position}" @click=${() => this.#deliver(message)}>Deliver now</button>` : nothing}
        <button class="quiet" @click=${() => this.#save(message)}>Download</button>
        ${isStream ? nothing : html`<button data-write class="quiet" aria-label="delete message ${position}" @click=${() => this.#delete(message)}>Delete</button>`}
      </header>
      ${messageContent(message)}
    </li>`;
  }

  /** @param {boolean} isStream */
  #tools(isStream) {
    const selected = [...this.#selected];
    return html`<div class="selection-bar" role="status">
      <b>${plural(selected.length, "message")} selected</b>
      <button data-write @click=${() => this.#move("Move", selected)}>Move …</button>
      <button data-write @click=${() => this.#move("Copy", selected)}>Copy …</button>
      <button data-write @click=${() => this.#move("Return", selected)}>Return to original queue …</button>
      ${isStream ? nothing : html`<button class="quiet" @click=${() => (this.#selected.clear(), this.#here.refresh())}>Clear selection</button>`}
    </div>`;
  }

  #allTools() {
    const what = this.#fields.search || Number(this.#fields.from) ? "matching" : "ready";
    return html`<div class="under">
      <button data-write @click=${() => this.#move("Move")}>Move all ${what} …</button>
      <button data-write @click=${() => this.#move("Copy")}>Copy all ${what} …</button>
      <button data-write @click=${() => this.#move("Return")}>Return dead letters …</button>
    </div>`;
  }

  /** @param {Message} message */
  async #save(message) {
    try {
      const whole = message.truncated ? await findAgain(message, { whole: true }) : message;
      if (!whole) throw goneError(message);
      savePayload(this.#name, whole);
    } catch (error) {
      notify(errorMessage(error), "bad");
    }
  }

  /** @param {Message} message */
  async #delete(message) {
    if (!(await deleteMessage(this.#queuePath, message))) return;
    this.#list = this.#list.filter((other) => other !== message);
    this.#selected.delete(message);
    this.#linked = "";
    if (this.#list.length === 0 && this.#next !== null) void this.#load(this.#next);
    this.#here.refresh();
    this.#here.reload();
  }

  /** @param {Message} message */
  async #deliver(message) {
    if (await deliverNow(this.#queuePath, message)) this.#applyFilter();
  }

  /** Without `selected`, the action covers what the form shows, even if the user has not submitted it.
   * @param {"Move" | "Copy" | "Return"} action
   * @param {Message[]} [selected] */
  async #move(action, selected = []) {
    const { search, ignore_case, from } = this.#fields;
    const filter = { search: search || undefined, ignore_case: search && ignore_case ? true : undefined, from: Number(from) || undefined };
    const listed = this.#list;
    if (selected.length === 0 && this.#fields !== this.#filter) this.#applyFilter();
    if (!(await moveDialog(action, { path: this.#path, selected, filter, listed }))) return;
    this.#applyFilter();
    this.#here.reload();
  }
}
