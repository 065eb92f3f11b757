// @ts-check
// The banner that offers to undo a purge or a deletion. Unlike a notification, it stays until it is used or dismissed.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ApiError } from "../core/api.js";
import { count, plural } from "../core/format.js";
import { describeLeftOut, replay } from "../core/history.js";
import { errorMessage, notify } from "../ui/dialog.js";
import { state } from "../ui/parts.js";
import { restore } from "./deleted.js";

/** @typedef {{ title: string, text: string, run: (onProgress: (messages: number) => void, signal: AbortSignal) => Promise<void> }} Offer `run` throws unless it is complete */
/** @typedef {{ queue: import("../core/history.js").QueueName, filter: import("../core/history.js").Filter }} Purge */

/** The offer for the page that opens next. @type {Offer | null} */
let pending = null;

/** @param {import("../core/history.js").QueueName[]} queues */
const describe = (queues) => (queues.length === 1 ? `queue ${queues[0]?.name}` : plural(queues.length, "queue"));

/** @param {Purge[]} purges
 * @param {number} [purged] the number of purged messages, if it is known
 * @returns {Offer | null} */
export function undoPurge(purges, purged = 0) {
  if (purges.length === 0) return null;
  return {
    title: "Purged",
    text: `You can restore the messages of ${describe(purges.map(({ queue }) => queue))}.`,
    run: async (onProgress, signal) => {
      let [restored, refused, oversized, superseded, duplicates, lost] = [0, 0, 0, 0, 0, 0];
      for (const { queue, filter } of purges) {
        const result = await replay(queue, filter, { signal, onProgress: (done) => onProgress(restored + done) });
        [restored, refused] = [restored + result.done + result.skipped, refused + result.refused];
        [oversized, superseded] = [oversized + (result.oversized ?? 0), superseded + (result.superseded ?? 0)];
        [duplicates, lost] = [duplicates + (result.duplicates ?? 0), lost + (result.missing ?? 0)];
        if (result.hasMore ?? true) throw new Error(`${plural(restored, "message")} restored, the rest cancelled. Undo again to continue.`);
      }
      const text = `${plural(restored, "message")} restored${describeLeftOut({ refused, oversized, superseded, duplicates })}`;
      if (refused > 0) throw new Error(`${text}. Undo again when it has capacity.`);
      if (oversized > 0) throw new Error(`${text}. Raise the limit and undo again.`);
      const missing = Math.max(lost, purged - restored - superseded - duplicates);
      if (missing > 0) throw new Error(`${text}, ${count(missing)} no longer in the history.`);
      notify(text, superseded > 0 ? "bad" : "good");
    },
  };
}

/** @param {import("../core/history.js").DeletedQueue[]} queues
 * @returns {Offer | null} */
export const undoDeletion = (queues) =>
  queues.length === 0 ? null : { title: "Deleted", text: `You can restore ${describe(queues)}, including bindings and messages.`, run: (onProgress, signal) => restore(queues, { onProgress, signal }) };

/** @param {Offer | null} offer */
export function offerOnNextPage(offer) {
  pending = offer;
}

export class UndoBanner {
  #offer = pending;
  /** The number of messages restored so far, or null if the undo is not running. @type {number | null} */
  #restored = null;
  #failed = "";
  #abort = new AbortController();
  /** @type {import("../app.js").Context} */ #context;
  /** @type {() => void} */ #onChange;

  /** @param {import("../app.js").Context} context
   * @param {() => void} [onChange] called after an undo, even if it has failed halfway */
  constructor(context, onChange = () => {}) {
    [this.#context, this.#onChange, pending] = [context, onChange, null];
  }

  /** @param {Offer | null} offer */
  show(offer) {
    if (offer) [this.#offer, this.#restored, this.#failed] = [offer, null, ""];
    this.#context.refresh();
  }

  view() {
    const offer = this.#offer;
    if (!offer) return nothing;
    // A disabled button would lose the focus.
    return html`<div class="notice undo" data-write>
      ${state("calm", offer.title)}
      <p role="status">${this.#restored === null ? offer.text : `Restoring: ${plural(this.#restored, "message")} so far`}</p>
      <div class="tools">
        <button aria-disabled=${this.#restored !== null} @click=${() => this.#restored === null && this.#run(offer)}>Undo</button>
        <button class="quiet" @click=${() => (this.#restored === null ? this.#dismiss() : this.#abort.abort())}>${this.#restored === null ? "Dismiss" : "Cancel"}</button>
      </div>
      <p class="failed" role="alert">${this.#failed}</p>
    </div>`;
  }

  /** @param {Offer} offer */
  async #run(offer) {
    /** @param {number | null} restored */
    const update = (restored, failed = "") => {
      if (offer === this.#offer) [this.#restored, this.#failed] = [restored, failed];
      else if (failed) notify(failed, "bad");
      this.#context.refresh();
    };
    update(0);
    this.#abort = new AbortController();
    try {
      await offer.run(update, this.#abort.signal);
      if (offer === this.#offer) this.#dismiss();
    } catch (error) {
      update(null, error instanceof ApiError && this.#restored ? `${plural(this.#restored, "message")} restored before the error: ${error.message}` : errorMessage(error));
    }
    this.#onChange();
    this.#context.reload();
  }

  #dismiss() {
    if (document.activeElement?.closest(".undo")) document.querySelector("main")?.focus({ preventScroll: true });
    this.#offer = null;
    this.#context.refresh();
  }
}
