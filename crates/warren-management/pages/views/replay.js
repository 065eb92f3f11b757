// @ts-check
// The dialogs that replay and erase history entries.

import { html } from "../vendor/lit-html/lit-html.js";
import { count, escapeInvisible, plural, time } from "../core/format.js";
import { FIELDS, describeLeftOut, erase, eraseRequest, queryOf, replay, replayRequest } from "../core/history.js";
import { notify } from "../ui/dialog.js";
import { openJobDialog } from "../ui/job.js";

/** @typedef {import("../core/history.js").Filter} Filter */
/** @typedef {import("../core/history.js").QueueName} QueueName */

/** @param {QueueName} queue */
const destinationField = (queue) => html`<label>Destination queue <input name="to" autocomplete="off" placeholder=${queue.name} /></label>`;

/** @param {Filter} filter */
function describeFilter({ search, ignore_case, reason, parked, since, until, ...values }) {
  const fields = FIELDS.map(([field, label]) => values[field] && html`${label}: <code class="user-key">${escapeInvisible(String(values[field]))}</code>`);
  const conditions = [parked && "Parked messages", ...fields, reason && `Reason: ${reason}`, since && `Since: ${time(since)}`, until && `Until: ${time(until)}`, search && html`Contains${ignore_case ? ", ignoring case" : ""}: <code class="user-key">${escapeInvisible(search)}</code>`].filter(Boolean);
  return conditions.length === 0 ? html`<p>All entries are selected, parked messages included.</p>` : html`<ul>${conditions.map((condition) => html`<li>${condition}</li>`)}</ul>`;
}

/** @param {QueueName} queue
 * @param {Filter} filter */
export const replayDialog = (queue, filter) =>
  openJobDialog({
    title: `Replay messages from the history of ${queue.name}`,
    body: html`
      ${describeFilter(filter)}
      ${destinationField(queue)}
      <p class="note">Copies are appended in their original order, with the header <code>x-replayed</code>. Each original message returns once.</p>
    `,
    action: "Replay",
    verb: "replayed",
    request: ({ to }) => replayRequest(queue, { ...filter, to: to || undefined }),
    run: async (job, { to }) => {
      const { done, skipped, refused, oversized, superseded, duplicates, repeated, missing, lost, hasMore } = await replay(queue, filter, { ...job, to: to || undefined });
      const parts = [`${plural(done, "message")} replayed`, repeated && ` (${count(repeated)} not for the first time)`, skipped && `, ${count(skipped)} already replayed`, describeLeftOut({ refused, oversized, superseded, duplicates }), missing && `, at least ${count(missing)} no longer in the history`, hasMore && ", the rest cancelled"];
      const text = parts.filter(Boolean).join("");
      // The dialog stays open, because a new one would also select the copies that consumers remove meanwhile.
      if (refused) throw new Error(`${text}. Replay again when it has capacity.`);
      if (lost) throw new Error(`${text}.`);
      notify(text, oversized || superseded || missing || hasMore ? "bad" : "good");
    },
  });

/** Returns parked messages to a queue.
 * @param {QueueName} queue
 * @param {Filter} filter */
export const returnDialog = (queue, filter) =>
  openJobDialog({
    title: `Return the parked messages of ${queue.name}`,
    body: html`
      ${describeFilter(filter)}
      ${destinationField(queue)}
      <p class="note">The messages are appended in their original order, with a fresh delivery count. Each stays parked until the queue has stored it.</p>
    `,
    action: "Return",
    verb: "returned",
    request: ({ to }) => replayRequest(queue, { ...filter, to: to || undefined }),
    run: async (job, { to }) => {
      const { done, hasMore, ...totals } = await replay(queue, filter, { ...job, to: to || undefined });
      const [text, leftOut] = [`${plural(done, "message")} returned${hasMore ? ", the rest cancelled" : ""}`, describeLeftOut(totals)];
      if (leftOut) throw new Error(`${text}${leftOut}. Those are still parked.`);
      notify(text, hasMore ? "bad" : "good");
    },
  });

/** @param {QueueName} queue
 * @param {Filter} filter */
export const eraseDialog = (queue, filter) =>
  openJobDialog({
    title: filter.parked ? `Erase the parked messages of ${queue.name}?` : `Erase entries from the history of ${queue.name}?`,
    body: html`${describeFilter(filter)}<p>The entries are erased permanently. Messages in the queue are not affected.</p>`,
    action: "Erase",
    verb: "erased",
    danger: true,
    confirmation: queryOf({ ...filter, parked: undefined }).size === 0 ? queue.name : "",
    request: () => eraseRequest(queue, filter),
    run: async (job) => {
      const { done, hasMore } = await erase(queue, filter, job);
      notify(`${plural(done, "entry", "entries")} erased${hasMore ? ", the rest cancelled" : ""}`, hasMore ? "bad" : "good");
    },
  });
