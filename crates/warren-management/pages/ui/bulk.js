// @ts-check
// Actions on selected rows: the selection, and a dialog that names each object and reports what was done.

import { html, nothing, render } from "../vendor/lit-html/lit-html.js";
import { ApiError, needsLogin, send } from "../core/api.js";
import { count, escapeInvisible, plural } from "../core/format.js";
import { errorMessage, notify, openDialog } from "./dialog.js";
import { requestPreview, withPlan } from "./plan.js";

/** @typedef {import("./plan.js").Request} Request */

/**
 * @template T
 * @typedef {object} BulkOptions
 * @property {string} title
 * @property {unknown} [fields]
 * @property {string} action the label of the submit button
 * @property {string} noun
 * @property {string} outcome what has happened to an object afterwards, such as "closed"
 * @property {string} [confirmation]
 * @property {T[]} objects
 * @property {(object: T) => string} label
 * @property {(object: T, values: import("./dialog.js").Values) => Request} request
 * @property {(object: T) => Request} [previewed] the request whose plan is shown, if the action has plans
 * @property {(object: T, execute: (request?: Request) => Promise<any>, signal: AbortSignal) => Promise<unknown>} [run]
 */

const CONCURRENT_PREVIEWS = 4;
const GONE = "it no longer exists";
/** The query parameters that only arrange the rows. All others choose them. */
const ARRANGEMENT = ["page", "sort", "sort_reverse"];

/** The keys of the selected rows.
 * @extends {Set<string>} */
export class Selection extends Set {
  #filter = "";

  /** Clears the selection if the filter has changed, so that an action never covers rows that the filter hides.
   * @param {URLSearchParams} params */
  follow(params) {
    const filter = JSON.stringify([...params].filter(([name, value]) => value !== "" && !ARRANGEMENT.includes(name)).sort());
    if (filter !== this.#filter) this.clear();
    this.#filter = filter;
  }
}

/** @param {unknown} error */
function reasonOf(error) {
  if (!(error instanceof ApiError)) return errorMessage(error);
  if (error.preview) return ["it has changed since the preview", ...error.preview.warnings].join("; ");
  if (error.status === 0) return `${error.message}, so the outcome is unknown`;
  return error.status === 404 ? GONE : error.message;
}

/** Applies an action to one object after another. A failure does not stop the others, and Cancel does.
 * @template T
 * @param {BulkOptions<T>} options
 * @returns {Promise<T[]>} the objects that are done, or no longer exist */
export async function openBulkDialog({ title, fields = nothing, action, noun, outcome, confirmation = "", objects, label, request, previewed, run = (_, execute) => execute() }) {
  const rows = objects.map((object) => ({ object, preview: /** @type {import("./plan.js").Preview | null} */ (null), failure: "", isDone: false }));
  /** @type {Promise<void> | undefined} */
  let work;
  const closed = new AbortController();
  let redraw = () => {};
  const unplanned = previewed ? [...rows] : [];
  const loadPlans = async () => {
    for (let row; !closed.signal.aborted && previewed && (row = unplanned.shift()); redraw()) {
      try {
        row.preview = await requestPreview(...previewed(row.object));
      } catch (error) {
        row.failure = error instanceof ApiError && error.status === 404 ? GONE : errorMessage(error);
      }
    }
  };
  /** @param {import("./dialog.js").Values} values */
  const runAll = async (values) => {
    for (const row of rows.filter(({ failure }) => !failure)) {
      if (closed.signal.aborted) return;
      const execute = ([method, path, body, headers] = request(row.object, values)) => send(method, row.preview ? withPlan(path, row.preview) : path, body, headers);
      try {
        await run(row.object, execute, closed.signal);
        row.isDone = true;
      } catch (error) {
        row.failure = reasonOf(error);
        // The next user to log in must not continue the action.
        if (needsLogin()) return;
      }
      redraw();
    }
  };
  /** @param {(typeof rows)[number]} row */
  const details = ({ preview, failure }) => {
    if (failure) return [`not ${outcome}: ${failure}`];
    if (!preview) return previewed ? ["checking the effect …"] : [];
    if (preview.selected_description) return [`${count(preview.selected_count)} ${preview.selected_description}`, ...preview.warnings];
    return preview.removes_data ? preview.warnings : ["no messages are lost", ...preview.warnings];
  };
  for (let index = 0; index < CONCURRENT_PREVIEWS; index++) void loadPlans();
  await openDialog({
    title,
    body: (_, refresh) => {
      redraw = refresh;
      return html`${list(`selected ${noun}s`, rows.map((row) => [label(row.object), details(row)]))}${fields}
        ${work ? html`<p role="status">${count(rows.filter(({ isDone }) => isDone).length)} of ${plural(rows.length, noun)} ${outcome}</p>` : nothing}`;
    },
    action,
    danger: true,
    confirmation,
    isReady: () => !previewed || rows.every(({ preview, failure }) => preview || failure),
    run: (values) => (work = runAll(values)),
  });
  closed.abort();
  if (!work) return [];
  // The request in flight belongs in the report.
  await work;
  const [done, left] = [rows.filter(({ isDone }) => isDone), rows.filter(({ isDone }) => !isDone)];
  if (left.length === 0) notify(`${plural(done.length, noun)} ${outcome}`);
  else {
    showReport(`${count(done.length)} of ${plural(rows.length, noun)} ${outcome}`, html`
      <h3>Not ${outcome}</h3>
      ${list(`not ${outcome}`, left.map(({ object, failure }) => [label(object), [failure || "the action was cancelled"]]))}
      ${done.length ? html`<h3>Done</h3>${list("done", done.map(({ object }) => [label(object), []]))}` : nothing}
    `);
  }
  return rows.filter(({ isDone, failure }) => isDone || failure === GONE).map(({ object }) => object);
}

/** @param {string} name
 * @param {[label: string, details: string[]][]} items */
const list = (name, items) =>
  html`<ul class="effect objects" tabindex="0" aria-label=${name}>${items.map(([label, details]) => html`<li><b>${escapeInvisible(label)}</b>${details.map((text) => html`<small>${escapeInvisible(text)}</small>`)}</li>`)}</ul>`;

/** @param {string} title
 * @param {unknown} content */
function showReport(title, content) {
  const dialog = document.createElement("dialog");
  document.body.append(dialog);
  render(html`<form method="dialog"><h2>${title}</h2><div class="fields">${content}</div><footer><button type="button" class="main" @click=${() => dialog.close()}>Close</button></footer></form>`, dialog);
  dialog.addEventListener("close", () => dialog.remove());
  dialog.showModal();
}
