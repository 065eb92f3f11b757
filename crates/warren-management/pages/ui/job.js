// @ts-check
// The dialog for a plan on messages that takes many requests. It shows the progress, and Cancel stops the work.

import { html } from "../vendor/lit-html/lit-html.js";
import { ApiError } from "../core/api.js";
import { count } from "../core/format.js";
import { errorMessage, notify } from "./dialog.js";
import { bar } from "./parts.js";
import { openPlanDialog } from "./plan.js";

/**
 * @typedef {object} Job
 * @property {(request?: import("./plan.js").Request) => Promise<any>} execute sends a request with the plan's token
 * @property {AbortSignal} signal aborted when the user closes the dialog
 * @property {(done: number) => void} onProgress
 * @property {number} planned the number of selected messages that no earlier run has processed
 */

/**
 * @typedef {object} JobOptions
 * @property {string} verb what has happened to the messages that are done, such as "moved"
 * @property {(job: Job, values: import("./dialog.js").Values) => Promise<unknown>} run reports its own result
 */

/** Resolves once the dialog is closed and its last request has ended.
 * @param {Omit<Parameters<typeof openPlanDialog>[0], "run"> & JobOptions} options
 * @returns {Promise<boolean>} whether the action was started, so that messages may have changed */
export async function openJobDialog({ verb, run, ...options }) {
  const abort = new AbortController();
  /** @type {{ done: number, planned: number } | null} */
  let progress = null;
  /** @type {Promise<unknown>[]} */
  const runs = [];
  /** @type {Map<string, number>} */
  const doneByPlan = new Map();
  let redraw = () => {};
  await openPlanDialog({
    ...options,
    progress: (refresh) => {
      redraw = refresh;
      return progress && html`<p class="effect" role="status">${count(progress.done)} of ${count(Math.max(progress.planned, progress.done))} done</p>${bar(progress.done, progress.planned, { warn: Infinity, label: "progress" })}`;
    },
    run: async (execute, values, { plan, selected_count }) => {
      // A run after a failure has the same plan, of which a part is done.
      const earlier = doneByPlan.get(plan) ?? 0;
      const planned = Math.max(selected_count - earlier, 0);
      const current = (progress = { done: 0, planned });
      const onProgress = (/** @type {number} */ done) => {
        current.done = done;
        redraw();
      };
      redraw();
      const work = run({ execute, signal: abort.signal, onProgress, planned }, values);
      runs.push(work);
      try {
        await work;
      } catch (error) {
        const failure = error instanceof ApiError ? withProgress(error, current, verb) : error;
        // The dialog is closed, so it cannot show the error.
        if (abort.signal.aborted) notify(errorMessage(failure), "bad");
        throw failure;
      } finally {
        progress = null;
        doneByPlan.set(plan, earlier + current.done);
      }
    },
  });
  abort.abort();
  await Promise.allSettled(runs);
  return runs.length > 0;
}

/** Adds to a failed request's error what the job had done by then.
 * @param {ApiError} error
 * @param {{ done: number, planned: number }} progress
 * @param {string} verb */
function withProgress(error, { done, planned }, verb) {
  const isUncertain = error.status === 0 || error.status >= 500;
  if (done === 0 && !isUncertain) return error;
  const report = `${count(done)} of ${count(Math.max(planned, done))} messages were ${verb} before the error${isUncertain ? `, and the failed request may have ${verb} more` : ""}`;
  return new ApiError(error.status, `${report}: ${error.message}`, error.preview);
}
