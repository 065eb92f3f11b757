// @ts-check
// The dialogs that replay and erase history entries. Each counts the entries in a dry run first, and then shows its progress.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { count, escapeInvisible, plural, time } from "../core/format.js";
import { FIELDS, describeLeftOut, erase, queryOf, replay } from "../core/history.js";
import { errorMessage, notify, openDialog } from "../ui/dialog.js";
import { bar } from "../ui/parts.js";

/** @typedef {import("../core/history.js").Filter} Filter */
/** @typedef {import("../core/history.js").Progress} Progress */
/** @typedef {import("../core/history.js").QueueName} QueueName */
/** @typedef {(filter: Filter, options: import("../core/history.js").RunOptions & { to?: string }) => Promise<Progress>} Operation */

/** The pause in typing after which a new destination is counted. */
const TYPING_DELAY_MS = 250;

/** A replay or an erasure in a dialog. */
class Job {
  /** @type {Progress | null} */ #counted = null;
  /** @type {Progress | null} */ #progress = null;
  #failed = "";
  /** @type {{ to: string | undefined, abort: AbortController } | null} */ #current = null;
  #refresh = () => {};
  /** @type {Operation} */ #operation;
  /** @type {Filter} */ #filter;

  /** @param {Operation} operation
   * @param {Filter} filter */
  constructor(operation, filter) {
    [this.#operation, this.#filter] = [operation, filter];
  }

  isReady = () => Boolean(this.#counted?.done);
  isRunning = () => this.#progress !== null;

  /** Renders the count or the progress, and counts again if the destination has changed.
   * @param {string | undefined} to
   * @param {() => void} refresh
   * @param {(counted: Progress) => string} describe */
  view(to, refresh, describe) {
    this.#refresh = refresh;
    if (!this.#current || this.#current.to !== to) void this.#count(to);
    const [counted, progress] = [this.#counted, this.#progress];
    const text = this.#failed || (!counted ? "Counting …" : progress ? `${count(progress.done)} of ${count(counted.done)} done` : describe(counted));
    return html`<p class="effect ${this.#failed ? "failed" : ""}" role="status">${text}</p>
      ${counted && progress ? bar(progress.done, counted.done, { warn: Infinity, label: "progress" }) : nothing}`;
  }

  /** @param {string | undefined} to */
  async #count(to) {
    const delay = this.#current ? TYPING_DELAY_MS : 0;
    this.stop();
    const { signal } = (this.#current = { to, abort: new AbortController() }).abort;
    [this.#counted, this.#failed] = [null, ""];
    await new Promise((done) => setTimeout(done, delay));
    try {
      const counted = await this.#operation(this.#filter, { to, dryRun: true, signal });
      if (!signal.aborted) this.#counted = counted;
    } catch (error) {
      if (!signal.aborted) this.#failed = errorMessage(error);
    }
    this.#refresh();
  }

  /** Processes the entries that were counted. Messages that have left the queue since then are not affected. */
  async run() {
    const onProgress = (/** @type {Progress | null} */ progress) => {
      this.#progress = progress;
      this.#refresh();
    };
    const signal = this.#current?.abort.signal;
    onProgress({ done: 0, skipped: 0, refused: 0 });
    try {
      return await this.#operation({ ...this.#filter, until: this.#counted?.until }, { to: this.#current?.to, signal, onProgress });
    } catch (error) {
      // The dialog is closed, so it cannot show the error.
      if (signal?.aborted) notify(errorMessage(error), "bad");
      throw error;
    } finally {
      onProgress(null);
    }
  }

  /** Stops after the request that is in flight. */
  stop() {
    this.#current?.abort.abort();
  }
}

/** @param {Filter} filter */
function describeFilter({ search, ignore_case, reason, parked, since, until, ...values }) {
  const fields = FIELDS.map(([field, label]) => values[field] && html`${label}: <code class="user-key">${escapeInvisible(String(values[field]))}</code>`);
  const conditions = [parked && "Parked messages", ...fields, reason && `Reason: ${reason}`, since && `Since: ${time(since)}`, until && `Until: ${time(until)}`, search && html`Contains${ignore_case ? ", ignoring case" : ""}: <code class="user-key">${escapeInvisible(search)}</code>`].filter(Boolean);
  return conditions.length === 0 ? html`<p>All entries are selected, parked messages included.</p>` : html`<ul>${conditions.map((condition) => html`<li>${condition}</li>`)}</ul>`;
}

/** @param {QueueName} queue
 * @param {Filter} filter */
export async function replayDialog(queue, filter) {
  const job = new Job((filter, options) => replay(queue, filter, options), filter);
  const describe = (/** @type {Progress} */ { done, skipped, duplicates, operations = 0, completeSince }) =>
    [`${plural(done, "message")} to replay`, operations > 1 && ` from ${count(operations)} purges or deletions`, skipped && `, ${count(skipped)} already replayed to this queue`, describeLeftOut({ refused: 0, duplicates }), completeSince && `. The time range reaches back beyond the history, which begins at ${time(completeSince)}.`].filter(Boolean).join("");
  await openDialog({
    title: `Replay messages from the history of ${queue.name}`,
    body: ({ to }, refresh) => html`
      ${describeFilter(filter)}
      <label>Destination queue <input name="to" autocomplete="off" placeholder=${queue.name} ?readonly=${job.isRunning()} /></label>
      <p class="note">Copies are appended in their original order, with the header <code>x-replayed</code>. Each original message returns once.</p>
      ${job.view(to || undefined, refresh, describe)}
    `,
    action: "Replay",
    isReady: job.isReady,
    run: async () => {
      const { done, skipped, refused, oversized, superseded, duplicates, missing, lost, hasMore } = await job.run();
      const parts = [`${plural(done, "message")} replayed`, skipped && `, ${count(skipped)} already replayed`, describeLeftOut({ refused, oversized, superseded, duplicates }), missing && `, at least ${count(missing)} no longer in the history`, hasMore && ", the rest cancelled"];
      const text = parts.filter(Boolean).join("");
      // The dialog stays open, because a new one would also select the copies that consumers remove meanwhile.
      if (refused) throw new Error(`${text}. Replay again when it has capacity.`);
      if (lost) throw new Error(`${text}.`);
      notify(text, oversized || superseded || missing ? "bad" : "good");
    },
  });
  job.stop();
}

/** Returns parked messages to a queue.
 * @param {QueueName} queue
 * @param {Filter} filter */
export async function returnDialog(queue, filter) {
  const job = new Job((filter, options) => replay(queue, filter, options), filter);
  await openDialog({
    title: `Return the parked messages of ${queue.name}`,
    body: ({ to }, refresh) => html`
      ${describeFilter(filter)}
      <label>Destination queue <input name="to" autocomplete="off" placeholder=${queue.name} ?readonly=${job.isRunning()} /></label>
      <p class="note">The messages are appended in their original order, with a fresh delivery count. Each stays parked until the queue has stored it.</p>
      ${job.view(to || undefined, refresh, ({ done }) => `${plural(done, "message")} to return`)}
    `,
    action: "Return",
    isReady: job.isReady,
    run: async () => {
      const { done, hasMore, ...totals } = await job.run();
      const [text, leftOut] = [`${plural(done, "message")} returned${hasMore ? ", the rest cancelled" : ""}`, describeLeftOut(totals)];
      if (leftOut) throw new Error(`${text}${leftOut}. Those are still parked.`);
      notify(text);
    },
  });
  job.stop();
}

/** @param {QueueName} queue
 * @param {Filter} filter */
export async function eraseDialog(queue, filter) {
  const job = new Job((filter, options) => erase(queue, filter, options), filter);
  await openDialog({
    title: filter.parked ? `Erase the parked messages of ${queue.name}?` : `Erase entries from the history of ${queue.name}?`,
    body: (_, refresh) => html`
      ${describeFilter(filter)}
      <p>The entries are erased permanently, and can no longer be replayed. Messages in the queue are not affected.</p>
      ${job.view(undefined, refresh, ({ done }) => `${plural(done, "entry", "entries")} to erase`)}
    `,
    action: "Erase",
    danger: true,
    confirmation: queryOf({ ...filter, parked: undefined }).size === 0 ? queue.name : "",
    isReady: job.isReady,
    run: async () => {
      const { done, hasMore } = await job.run();
      notify(`${plural(done, "entry", "entries")} erased${hasMore ? ", the rest cancelled" : ""}`);
    },
  });
  job.stop();
}
