// @ts-check
// The History tab of a queue: the messages that have left it, and why.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { browse } from "../core/browse.js";
import { UNKNOWN, bytes, count, duration, escapeInvisible, plural, time } from "../core/format.js";
import { FIELDS, historyPath, queryOf } from "../core/history.js";
import { href } from "../core/route.js";
import { errorMessage, notify, valuesOf } from "../ui/dialog.js";
import { card, empty, facts, loaded, notice } from "../ui/parts.js";
import { MAX_PAYLOAD_BYTES, messageContent, messageSummary, savePayload } from "./messages.js";
import { eraseDialog, replayDialog, returnDialog } from "./replay.js";

/**
 * @typedef {object} Removal
 * @property {string} reason
 * @property {string | null} parked
 * @property {number | null} arrived_at
 * @property {number} removed_at
 * @property {number} deliveries
 * @property {string | null} user
 * @property {string | null} consumer
 * @property {string | null} connection
 * @property {string | null} client_name
 * @property {string | null} host
 * @property {number | null} operation
 * @property {string | null} dead_letter_exchange
 * @property {number} queue_id
 * @property {number} original_position the message's position in the queue; `position` is the entry's number in the history
 */

/** @typedef {import("../core/browse.js").Message & Removal} Entry */

const PAGE_SIZE = 20;
/** How long a search continues through pages without a match before the user must ask for more. */
const SEARCH_TIME_MS = 3_000;
/** The number of bars in the chart. */
const INTERVALS = 60;
const DEFAULT_PERIOD_S = 3_600;
const PERIODS = /** @type {[label: string, seconds: number][]} */ ([
  ["10 min", 600],
  ["1 h", 3_600],
  ["8 h", 28_800],
  ["1 day", 86_400],
  ["7 days", 604_800],
  ["30 days", 2_592_000],
]);
/** The reasons, each with its colour. */
const REASONS = Object.entries({ acked: "in", rejected: "bad", expired: "ready", maxlen: "olive", delivery_limit: "pink", purged: "ack", deleted: "muted", moved: "out", replaced: "teal", returned: "bad" });

/** The size and the chart are updated automatically. The list is not, because each request reads messages from disk. */
export class QueueHistory {
  /** @type {Entry[]} */ #list = [];
  /** @type {number | null} */ #next = null;
  #searched = 0;
  #failed = "";
  #isBusy = false;
  #isLoaded = false;
  /** Identifies the latest load, so that the response to an earlier one is ignored. */
  #generation = 0;
  /** @type {import("../core/history.js").Filter} */ #filter = {};
  /** The fields from which the filter was made. The form shows them again after another tab was open.
   * @type {Record<string, string>} */
  #fields = {};
  /** @type {import("../app.js").Context} */ #context;
  /** @type {import("../core/history.js").QueueName} */ #queue;

  /** @param {import("../app.js").Context} context
   * @param {import("../core/history.js").QueueName} queue */
  constructor(context, queue) {
    [this.#context, this.#queue] = [context, queue];
    const entry = context.route.params.get("entry");
    if (entry) [this.#filter, this.#fields] = [{ entry }, { field: "entry", value: entry }];
  }

  /** The API path of the summary. */
  watched() {
    return `${historyPath(this.#queue)}/summary?interval=${(this.#period() * 1000) / INTERVALS}&intervals=${INTERVALS}`;
  }

  /** Makes the next `view` fetch the list again. */
  invalidate() {
    this.#generation += 1;
    [this.#isBusy, this.#isLoaded] = [false, false];
  }

  /** @param {any} queue
   * @param {any} response the summary */
  view(queue, response) {
    if (queue.type === "stream") return empty("Streams have no history", "A stream keeps its messages after they are consumed. The Messages tab shows them.");
    const parked = this.#context.route.params.has("parked") ? "true" : undefined;
    if (parked !== this.#filter.parked) {
      [this.#filter, this.#list, this.#next] = [{ ...this.#filter, parked }, [], null];
      this.invalidate();
    }
    return loaded(response, (summary) => {
      if (!summary.enabled && summary.messages === 0) {
        this.invalidate();
        return turnOnHint(queue);
      }
      if (!this.#isLoaded && !this.#isBusy) queueMicrotask(() => this.#load());
      return html`
        ${queue.name ? nothing : notice("calm", "Deleted", html`This queue has been deleted. You can restore it on the <a href=${href(["queues"])}><b>Queues</b></a> page.`)}
        ${summary.enabled ? nothing : notice("calm", "History is off", "The queue records only parked messages, which stay until they are returned or erased. Other entries stay until they expire.")}
        ${facts([
          ["Entries", count(summary.messages)],
          ["Size", bytes(summary.bytes)],
          ["Oldest entry", time(summary.oldest_at)],
          ["Retention", summary.enabled ? duration(Number(summary.ttl)) : UNKNOWN],
          ["Size limit", bytes(summary.max_bytes)],
        ])}
        ${card("Removals by reason", html`<warren-plot .plot=${plot(summary)}></warren-plot>`, { note: `per ${duration(summary.interval)}`, tools: this.#periods() })}
        ${this.#filters()}
        ${this.#entries()}
      `;
    });
  }

  #period() {
    const requested = Number(this.#context.route.params.get("period"));
    return PERIODS.some(([, seconds]) => seconds === requested) ? requested : DEFAULT_PERIOD_S;
  }

  #periods() {
    const select = (/** @type {number} */ seconds) => this.#context.set({ period: seconds === DEFAULT_PERIOD_S ? "" : String(seconds) });
    return html`<div class="choice" role="group" aria-label="chart period">
      ${PERIODS.map(([label, seconds]) => html`<button aria-pressed=${seconds === this.#period()} @click=${() => select(seconds)}>${label}</button>`)}
    </div>`;
  }

  #filters() {
    const submit = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      this.#fields = valuesOf(/** @type {HTMLFormElement} */ (event.target));
      const { search, ignore_case, reason, since, until, field = "", value } = this.#fields;
      // The fields have whole seconds, and the range includes all of the last one.
      this.#filter = { parked: this.#filter.parked, search: search || undefined, ignore_case: search && ignore_case ? true : undefined, reason: reason || undefined, since: since ? new Date(since).getTime() : undefined, until: until ? new Date(until).getTime() + 999 : undefined, [field]: value?.trim().replace(field === "entry" ? /^#/ : "", "") || undefined };
      [this.#list, this.#next] = [[], null];
      void this.#load();
    };
    /** @param {string} name
     * @param {string} label */
    const timeField = (name, label) => html`<label class="inline">${label} <input name=${name} type="datetime-local" step="1" min="1970-01-02T00:00" max="9999-12-31T00:00" value=${this.#fields[name] ?? ""} /></label>`;
    return html`<form class="filters" @submit=${submit}>
      <input class="search" name="search" type="search" data-search placeholder="Search headers and payloads  ( / )" aria-label="Search headers and payloads" value=${this.#fields.search ?? ""} />
      <label class="check"><input type="checkbox" name="ignore_case" ?checked=${Boolean(this.#fields.ignore_case)} /> Ignore case</label>
      <label class="check"><input type="checkbox" .checked=${Boolean(this.#filter.parked)} @change=${() => this.#context.set({ parked: this.#filter.parked ? "" : "true" })} /> Only parked</label>
      <select name="reason" aria-label="reason">
        <option value="">All reasons</option>
        ${REASONS.map(([reason]) => html`<option ?selected=${reason === this.#fields.reason}>${reason}</option>`)}
      </select>
      <select name="field" aria-label="field">${FIELDS.map(([field, label]) => html`<option value=${field} ?selected=${field === this.#fields.field}>${label}</option>`)}</select>
      <input name="value" autocomplete="off" placeholder="any" aria-label="value of the field" value=${this.#fields.value ?? ""} />
      ${timeField("since", "Since")} ${timeField("until", "Until")}
      <button class="main">Browse</button>
    </form>`;
  }

  #entries() {
    const isFiltered = queryOf(this.#filter).size > 0;
    const which = isFiltered ? "matching" : "all";
    /** @param {typeof replayDialog} dialog */
    const run = (dialog) => async () => {
      await dialog(this.#queue, this.#filter);
      // Even a cancelled erasure may have removed some entries.
      if (dialog !== replayDialog) this.invalidate();
      this.#context.reload();
    };
    const placeholder = () => {
      if (this.#isBusy || !this.#isLoaded) return html`<div class="loading" role="status" aria-label="loading"></div>`;
      if (this.#failed) return nothing;
      if (this.#next !== null) return empty("No matches so far", "Load more to continue the search.");
      return isFiltered ? empty("No entries match the filter") : empty("History is empty", "A message appears here after it has left the queue.");
    };
    return html`
      ${this.#failed ? html`<p class="failed" role="alert">${this.#failed}</p>` : nothing}
      ${this.#list.length === 0
        ? placeholder()
        : html`<div class="under">
              <button data-write @click=${run(this.#filter.parked ? returnDialog : replayDialog)}>${this.#filter.parked ? "Return" : "Replay"} ${which} …</button>
              <button data-write="configure" class="danger" @click=${run(eraseDialog)}>Erase ${which} …</button>
            </div>
            <ol class="message-list">${this.#list.map((entry) => this.#entry(entry))}</ol>`}
      <div class="under">
        ${this.#next === null ? nothing : html`<button ?disabled=${this.#isBusy} @click=${() => this.#load(this.#next)}>Load more</button>`}
        <span class="note" role="status">${plural(this.#list.length, "entry", "entries")} shown, oldest first${this.#filter.search ? `, ${count(this.#searched)} searched` : ""}</span>
      </div>
    `;
  }

  /** @param {Entry} entry */
  #entry(entry) {
    const { position, original_position, reason } = entry;
    return html`<li>
      <header>
        <b title="Entry">#${position}</b>
        ${reasonLabel(reason)}
        ${messageSummary(entry)}
        <button class="quiet" aria-label="download message ${original_position}" @click=${() => this.#save(entry)}>Download</button>
      </header>
      ${facts(removalFacts(entry))}
      ${messageContent(entry)}
    </li>`;
  }

  /** @param {number | null} [from] the number at which the previous page ended */
  async #load(from = null) {
    const generation = ++this.#generation;
    const deadline = Date.now() + SEARCH_TIME_MS;
    this.#isBusy = true;
    this.#context.refresh();
    try {
      for (let isFirst = from === null; ; isFirst = false) {
        const { messages, next, searched } = await browse(historyPath(this.#queue), queryOf({ ...this.#filter, from, count: PAGE_SIZE, truncate: MAX_PAYLOAD_BYTES }));
        if (generation !== this.#generation) return;
        this.#list = [...(isFirst ? [] : this.#list), .../** @type {Entry[]} */ (messages)];
        [this.#next, this.#searched, this.#failed] = [next, (isFirst ? 0 : this.#searched) + searched, ""];
        if (messages.length > 0 || next === null || Date.now() > deadline) break;
        from = next;
      }
    } catch (error) {
      if (generation !== this.#generation) return;
      this.#failed = errorMessage(error);
    }
    [this.#isBusy, this.#isLoaded] = [false, true];
    this.#context.refresh();
  }

  /** @param {Entry} entry */
  async #save(entry) {
    try {
      const candidates = entry.truncated ? /** @type {Entry[]} */ ((await browse(historyPath(this.#queue), `from=${entry.position}&count=1`)).messages) : [entry];
      // The entries of a deleted queue with the same name can have the same numbers.
      const whole = candidates.find(({ position, queue_id }) => `${queue_id}/${position}` === `${entry.queue_id}/${entry.position}`);
      if (!whole) throw new Error(`Entry #${entry.position} is gone. It expired or was erased after it was listed.`);
      savePayload(`${this.#queue.name}-history`, whole);
    } catch (error) {
      notify(errorMessage(error), "bad");
    }
  }
}

/** @param {string} reason */
export const reasonLabel = (reason) => html`<span class="reason-label"><i class="line-${REASONS.find(([name]) => name === reason)?.[1] ?? "muted"}"></i>${reason}</span>`;

/** @param {Entry} entry
 * @returns {[string, unknown][]} */
export function removalFacts({ arrived_at, removed_at, deliveries, user, consumer, host, connection, client_name, operation, dead_letter_exchange, parked }) {
  const names = Object.entries({ Parked: parked, User: user, Consumer: consumer, Host: host, Connection: connection, "Client name": client_name, Operation: operation && String(operation), "Dead letter exchange": dead_letter_exchange === "" ? "(AMQP default)" : dead_letter_exchange });
  return [
    ["Arrived", time(arrived_at)],
    ["Removed", time(removed_at)],
    ["Deliveries", count(deliveries)],
    ...names.flatMap(([label, name]) => (name ? [/** @type {[string, unknown]} */ ([label, html`<span class="user-key">${escapeInvisible(name)}</span>`])] : [])),
  ];
}

/** @param {any} queue */
function turnOnHint(queue) {
  if (queue.name && (!queue.durable || queue.exclusive)) return empty("History is off", "Only durable queues that are not exclusive can keep a history.");
  return empty(
    "History is off",
    html`A history keeps messages after they have left the queue, so that you can inspect and replay them, and undo a purge or a deletion.<br />
      To turn it on, set <code>history-ttl</code> (in milliseconds) in an <a href=${href(["policies"])}><b>operator policy</b></a>, or declare the queue with <code>x-history-ttl</code>.`,
  );
}

/** @param {{ since: number, interval: number, intervals: number, removals: { time: number, reason: string, messages: number }[] }} summary
 * @returns {import("../ui/plot.js").Plot} */
function plot({ since, interval, intervals, removals }) {
  const starts = Array.from({ length: intervals }, (_, index) => since + index * interval);
  const counts = new Map(removals.map(({ time, reason, messages }) => [`${reason}/${time}`, messages]));
  const shown = REASONS.filter(([name]) => removals.some(({ reason }) => reason === name));
  const lines = (shown.length > 0 ? shown : [["Removals", "muted"]]).map(([label = "", colour = ""]) => ({ label, colour }));
  return {
    lines,
    times: starts.map((start) => start / 1000),
    values: lines.map(({ label }) => starts.map((start) => counts.get(`${label}/${start}`) ?? 0)),
    range: (interval * intervals) / 1000,
    format: count,
    interval: interval / 1000,
  };
}
