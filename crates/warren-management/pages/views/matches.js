// @ts-check
// The line below a pattern's field: the queues and exchanges that the broker would match.

import { html } from "../vendor/lit-html/lit-html.js";
import { send } from "../core/api.js";
import { plural } from "../core/format.js";
import { stringify } from "../core/json.js";
import { path } from "../core/route.js";
import { errorMessage } from "../ui/dialog.js";

/** @typedef {{ pattern: string, "apply-to"?: string, definition?: unknown, operator?: boolean }} MatchRequest without `apply-to` for a permission */

const DEBOUNCE_MS = 250;

/** @param {{ queues: number, total_queues: number, exchanges: number, names: string[] }} result */
function describe({ queues, total_queues, exchanges, names }) {
  if (queues + exchanges === 0) return "matches no queue or exchange";
  const listed = names.map((name) => name || "(AMQP default)").join(", ") + (queues + exchanges > names.length ? ", …" : "");
  return `matches ${plural(queues, "queue")}${queues === total_queues && queues > 0 ? " (all)" : ""}, ${plural(exchanges, "exchange")}: ${listed}`;
}

/** Keeps the lines of a form's pattern fields up to date while the user types. */
export class PatternPreview {
  /** The latest request of each field, and its result. @type {Map<string, { key: string, text: string, hasFailed: boolean }>} */
  #fields = new Map();

  /** @param {string} field
   * @param {string} vhost
   * @param {MatchRequest} request
   * @param {() => void} refresh */
  show(field, vhost, request, refresh) {
    const key = stringify([vhost, request]);
    if (this.#fields.get(field)?.key !== key) {
      const line = { key, text: "…", hasFailed: false };
      this.#fields.set(field, line);
      setTimeout(async () => {
        if (this.#fields.get(field) !== line) return;
        try {
          line.text = describe(await send("POST", path("warren", "matches", vhost), request));
        } catch (error) {
          [line.text, line.hasFailed] = [errorMessage(error), true];
        }
        refresh();
      }, DEBOUNCE_MS);
    }
    const shown = this.#fields.get(field);
    return html`<small class="matches ${shown?.hasFailed ? "failed" : ""}">${shown?.text}</small>`;
  }
}
