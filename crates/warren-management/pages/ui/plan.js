// @ts-check
// The dialog for a change that has a plan: it previews the request, shows the plan, and runs exactly that plan.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ApiError, get, send } from "../core/api.js";
import { count, escapeInvisible, formatValue, plural } from "../core/format.js";
import { stringify } from "../core/json.js";
import { errorMessage, openDialog } from "./dialog.js";
import { notice } from "./parts.js";

/** @typedef {import("./dialog.js").Values} Values */
/** @typedef {{ operator: boolean, before: string | null, after: string | null }} PolicyChange */
/** @typedef {{ name: string, before: unknown, after: unknown }} SettingChange */
/** @typedef {{ vhost: string, action: string, queue_count: number, queues: string[], policies: PolicyChange[], settings: SettingChange[] }} Group */
/** @typedef {{ plan: string, selected_count: number, selected: string[], selected_description?: string, overwrites: string[], losses: string[], queue_count: number, groups: Group[], removes_data: boolean, warnings: string[] }} Preview */
/** @typedef {[method: string, path: string, body?: unknown, headers?: Record<string, string>]} Request */

/**
 * @typedef {object} PlanOptions
 * @property {(values: Values) => Request | null} request the change, or `null` while the form is incomplete
 * @property {boolean} [isEdit] whether the request's path must still exist, because a PUT would create a deleted object again
 * @property {(refresh: () => void) => unknown} [progress] replaces the plan unless it returns `null`
 * @property {boolean} [requested] whether the loss is the purpose of the action, so that it needs no checkbox; by default, `danger`
 * @property {(execute: (request?: Request) => Promise<any>, values: Values, preview: Preview) => Promise<unknown>} [run] `execute` sends a request with the plan's token
 */

const ACTIONS = /** @type {Record<string, string>} */ ({ create: "Creates", change: "Changes", delete: "Deletes", limit_history: "Limits the history of" });
const NAMES_MAX = 5;
const DEBOUNCE_MS = 250;

/** Asks what a request would do, without making it.
 * @param {Request} request
 * @returns {Promise<Preview>} */
export const requestPreview = (...[method, path, body, headers]) => send(method, `/warren/preview${path.replace(/^\/warren\//, "/")}`, body, headers);

/** Adds a plan's token to the path of its request.
 * @param {string} path
 * @param {Preview} preview */
export const withPlan = (path, { plan }) => `${path}${path.includes("?") ? "&" : "?"}plan=${plan}`;

/** Shows a dialog whose action can be submitted only while its current plan is shown.
 * @param {Omit<import("./dialog.js").DialogOptions, "run"> & PlanOptions} options
 * @returns {Promise<boolean>} whether the action succeeded */
export function openPlanDialog(options) {
  const { request, danger = false, requested = danger, isReady = () => true, run = (execute) => execute() } = options;
  const live = new LivePlan();
  const hasLoss = () => Boolean(live.preview?.removes_data || live.preview?.losses?.length);
  return openDialog({
    ...options,
    summary: (values, refresh) => html`${options.progress?.(refresh) ?? live.show(() => request(values), refresh)}
      ${hasLoss() && !requested ? html`<label class="check"><input type="checkbox" name="force" required /> Accept the loss of data</label>` : nothing}`,
    isReady: () => !live.isLoading && isReady(),
    ignoresEnter: hasLoss,
    run: async (values) => {
      const [current, preview] = [request(values), live.preview];
      if (!current) throw new Error("There is nothing to submit yet.");
      if (!preview) throw live.retry();
      const execute = ([method, path, body, headers] = current) => send(method, withPlan(path, preview), body, headers);
      try {
        // The token covers a deletion after this check.
        if (options.isEdit) await get(current[1]);
        return await run(execute, values, preview);
      } catch (error) {
        if (error instanceof ApiError && error.preview) live.replace(error.preview);
        throw error;
      }
    },
  });
}

/** Renders a plan, most serious part first.
 * @param {Preview} preview */
export function renderPlan({ selected_count = 0, selected = [], selected_description, overwrites = [], losses = [], queue_count, groups, removes_data, warnings }) {
  const unlisted = queue_count - groups.reduce((sum, group) => sum + group.queue_count, 0);
  const others = warnings.filter((warning) => !losses.includes(warning));
  /** @param {"bad" | "warn"} severity
   * @param {string} title
   * @param {string[]} sentences */
  const list = (severity, title, sentences) => (sentences.length ? html`<div class="warnings">${notice(severity, title, sentences.map((sentence) => html`<span>${escapeInvisible(sentence)}</span>`))}</div>` : nothing);
  return html`<section class="preview" aria-label="Plan and effect on queues">
    ${selected_description ? html`<p class="selected" role="status"><b>${count(selected_count)}</b> ${escapeInvisible(selected_description)}</p>` : nothing}
    ${removes_data && !losses.length ? list("bad", "Data can be lost", others) : [list("bad", removes_data ? "Data can be lost" : "Losses", losses), list("warn", "Check before you continue", others)]}
    ${list("warn", "Overwrites", overwrites)}
    ${!selected_description && (selected_count || selected.length) ? html`<p class="selected"><b>${count(selected_count)} selected</b>${selected.length ? `: ${names(selected, selected_count, selected.length)}` : ""}</p>` : nothing}
    ${groups.map(renderGroup)}
    ${groups.length || selected_count || selected_description || warnings.length || overwrites.length ? nothing : html`<p class="note">No queue is affected.</p>`}
    ${unlisted > 0 ? html`<p class="note">Other changes affect ${plural(unlisted, "more queue")}.</p>` : nothing}
  </section>`;
}

/** @param {string[]} first
 * @param {number} total
 * @param {number} shown */
const names = (first, total, shown) => first.slice(0, shown).map(escapeInvisible).join(", ") + (total > shown ? ` and ${count(total - shown)} more` : "");

/** @param {Group} group */
function renderGroup({ vhost, action, queue_count, queues, policies, settings }) {
  const value = (/** @type {unknown} */ value) => (value === null ? "none" : html`<code>${value === "" ? '""' : formatValue(value)}</code>`);
  const changes = [...policies.map(({ operator, before, after }) => ({ name: operator ? "operator policy" : "policy", before, after })), ...settings];
  return html`<div class="effect">
    <p><b>${ACTIONS[action] ?? action} ${plural(queue_count, action === "limit_history" ? "deleted queue" : "queue")}</b> in ${vhost}: ${names(queues, queue_count, NAMES_MAX)}</p>
    <ul>${changes.map(({ name, before, after }) => html`<li>${name}: ${action === "create" ? nothing : html`${value(before)} → `}${value(after)}</li>`)}</ul>
  </div>`;
}

/** Keeps the plan of a form's request up to date while the user types. */
class LivePlan {
  /** @type {string | null} The request that is shown or awaited. */
  #key = null;
  /** @type {unknown} Why the current request has no plan. */
  #error = null;
  #loads = 0;
  /** @type {Preview | null} */
  preview = null;
  isLoading = false;

  /** @param {() => Request | null} build
   * @param {() => void} refresh */
  show(build, refresh) {
    /** @type {Request | null} */
    let request = null;
    try {
      request = build();
    } catch {
      // Submitting the form reports the invalid value.
    }
    const key = request ? stringify(request.map((part) => (part instanceof File ? [part.name, part.size, part.lastModified] : (part ?? null)))) : "";
    if (key !== this.#key) {
      [this.#key, this.#error, this.preview, this.isLoading] = [key, null, null, request !== null];
      const [load, wanted] = [++this.#loads, request];
      if (wanted) setTimeout(() => this.#load(load, wanted, refresh), load === 1 ? 0 : DEBOUNCE_MS);
    }
    if (this.preview) return renderPlan(this.preview);
    if (this.isLoading) return html`<p class="note">Checking the effect …</p>`;
    return this.#error ? html`<p class="note">No preview: ${errorMessage(this.#error)}</p>` : nothing;
  }

  /** Requests the plan again at the next rendering, and returns why it has failed. */
  retry() {
    this.#key = null;
    return this.#error ?? new Error("The plan is not ready yet.");
  }

  /** Shows the plan that the server has sent instead of running the previous one. Its losses need new consent.
   * @param {Preview} preview */
  replace(preview) {
    this.preview = preview;
    for (const box of document.querySelectorAll("dialog input[name=force]")) /** @type {HTMLInputElement} */ (box).checked = false;
  }

  /** @param {number} load
   * @param {Request} request
   * @param {() => void} refresh */
  async #load(load, request, refresh) {
    if (load !== this.#loads) return;
    const { preview, error } = await requestPreview(...request).then(
      (preview) => ({ preview, error: null }),
      (error) => ({ preview: null, error }),
    );
    if (load !== this.#loads) return;
    [this.preview, this.#error, this.isLoading] = [preview, error, false];
    refresh();
  }
}
