// @ts-check
// The recently deleted queues, which can be restored while they keep a history.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { UNKNOWN, count, plural, time } from "../core/format.js";
import { describeLeftOut, queryOf, undelete, undeleteRequest } from "../core/history.js";
import { href, path } from "../core/route.js";
import { notify } from "../ui/dialog.js";
import { openJobDialog } from "../ui/job.js";
import { card, pairs } from "../ui/parts.js";
import { pager, table } from "../ui/table.js";

const PAGE_SIZE = 10;

/** Restores queues and reports the result. Throws if messages are left or lost.
 * @param {import("../core/history.js").DeletedQueue[]} queues
 * @param {import("../core/history.js").RunOptions} options */
export async function restore(queues, options) {
  let [messages, refused, oversized, superseded, duplicates, missing] = [0, 0, 0, 0, 0, 0];
  /** @type {Set<string>} */
  const lost = new Set();
  for (const queue of queues) {
    const result = await undelete(queue, { ...options, onProgress: (done) => options.onProgress?.(messages + done) });
    [messages, refused, missing] = [messages + result.done, refused + result.refused, missing + result.missing];
    [oversized, superseded, duplicates] = [oversized + result.oversized, superseded + result.superseded, duplicates + result.duplicates];
    for (const { source } of result.lostBindings) lost.add(source);
    const hasMore = result.hasMore || queue !== queues.at(-1);
    if (hasMore && options.signal?.aborted) throw new Error(`${plural(messages, "message")} restored, the rest cancelled. Restore again to continue.`);
  }
  if (lost.size > 0) notify(`Failed to restore bindings from: ${[...lost].join(", ")}`, "bad");
  const text = `${queues.length === 1 ? "Queue" : plural(queues.length, "queue")} restored with ${plural(messages, "message")}${describeLeftOut({ refused, oversized, superseded, duplicates })}`;
  if (refused > 0) throw new Error(`${text}. Try again when it has capacity.`);
  if (oversized > 0) throw new Error(`${text}. Raise the limit and try again.`);
  if (missing > 0) throw new Error(`${text}, at least ${count(missing)} no longer in the history.`);
  notify(text, superseded > 0 ? "bad" : "good");
}

/** The list follows the name and virtual host filters of the queue list above it. */
export class DeletedQueues {
  #page = 1;
  #filter = "";
  #context;

  /** @param {import("../app.js").Context} context */
  constructor(context) {
    this.#context = context;
  }

  watched() {
    const { parts, params } = this.#context.route;
    const vhost = parts[1] || params.get("vhost");
    const filter = `${path("warren", "deleted-queues", ...(vhost ? [vhost] : []))}?${queryOf({ page_size: PAGE_SIZE, name: params.get("name"), use_regex: params.get("use_regex") })}`;
    if (filter !== this.#filter) [this.#filter, this.#page] = [filter, 1];
    return `${filter}&page=${this.#page}`;
  }

  /** Returns to the first page if the current one no longer exists. @param {any} response */
  update(response) {
    if (response?.status === 400 || response?.items?.length === 0) this.#page = 1;
  }

  /** @param {any} response */
  view(response) {
    if (!response?.items?.length) return nothing;
    const turn = (/** @type {Record<string, string>} */ { page }) => {
      this.#page = Number(page) || 1;
      this.#context.set({});
    };
    const list = table({
      label: "recently deleted queues",
      rows: /** @type {any[]} */ (response.items),
      key: ({ queue_id }) => String(queue_id),
      columns: [
        { key: "name", label: "Name", cell: ({ vhost, name }) => html`<a href=${href(["queues", vhost, name], { tab: "history" })} title=${name}><b>${name}</b></a>${vhost === "/" ? nothing : html`<small>${vhost}</small>`}` },
        { key: "type", label: "Type", wide: true, cell: ({ type }) => type },
        { key: "bindings", label: "Bindings", wide: true, cell: ({ bindings }) => count(bindings) },
        { key: "deleted", label: "Deleted", cell: ({ deleted_at }) => time(deleted_at) },
        { key: "user", label: "Deleted by", cell: ({ deleted_by }) => html`<span class="user-key">${deleted_by ?? UNKNOWN}</span>` },
        { key: "expires", label: "Restorable until", cell: ({ expires_at }) => time(Number(expires_at)) },
        { key: "tools", label: "", cell: (queue) => html`<div class="tools"><button data-write="configure" class="quiet" aria-label="restore queue ${queue.name}" @click=${() => this.#restore(queue)}>Restore …</button></div>` },
      ],
    });
    return card("Recently deleted", html`<div class="labelled">${list}</div>`, { tools: pager(response, "deleted queue", turn) });
  }

  /** @param {any} queue */
  async #restore(queue) {
    await openJobDialog({
      title: `Restore queue ${queue.name}?`,
      body: html`<p>The queue is declared again with its arguments and ${plural(queue.bindings, "binding")}, and the messages that it held are returned. If a queue with this name exists, it receives the bindings and messages.</p>
        ${pairs(queue.arguments)}`,
      action: "Restore",
      verb: "restored",
      request: () => undeleteRequest(queue),
      run: (job) => restore([queue], job),
    });
    this.#context.reload();
  }
}
