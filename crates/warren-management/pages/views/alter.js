// @ts-check
// The dialog that alters a queue, and the list of its old declarations.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { send } from "../core/api.js";
import { ARGUMENTS } from "../core/arguments.js";
import { time } from "../core/format.js";
import { stringify } from "../core/json.js";
import { path } from "../core/route.js";
import { openDialog } from "../ui/dialog.js";
import { card, pairs } from "../ui/parts.js";
import { formatTable, parseTable, tableField } from "./create.js";
import { LivePreview } from "./preview.js";

/** @typedef {import("../app.js").Context} Context */

/** @param {any} queue */
const alterPath = ({ vhost, name }) => `${path("warren", "queues", vhost, name)}/alter`;

/** @param {Record<string, unknown>} table */
const withoutType = (table) => Object.fromEntries(Object.entries(table).filter(([name]) => name !== "x-queue-type"));

/** Returns the request that turns the `current` arguments into the form's.
 * @param {Record<string, unknown>} current
 * @param {import("../ui/dialog.js").Values} values */
function alteration(current, { type, arguments: lines = "" }) {
  const wanted = parseTable(lines);
  const changed = Object.entries(wanted).filter(([name, value]) => !Object.hasOwn(current, name) || stringify(current[name]) !== stringify(value));
  return { type, set: Object.fromEntries(changed), unset: Object.keys(current).filter((name) => !Object.hasOwn(wanted, name)) };
}

/** @param {Context} context
 * @param {any} queue */
async function alterQueue(context, queue) {
  const current = withoutType(queue.arguments);
  const canConvert = queue.type !== "stream" && queue.durable && !queue.auto_delete;
  const alterable = ARGUMENTS.filter(({ argument, key }) => argument && key);
  const effect = new LivePreview();
  /** @param {import("../ui/dialog.js").Values} values
   * @returns {import("./preview.js").Request | null} */
  const previewed = (values) => {
    try {
      return values.type ? ["POST", `${path("queues", queue.vhost, queue.name)}/alter`, alteration(current, values)] : null;
    } catch {
      // Submitting the form reports the invalid value.
      return null;
    }
  };
  const succeeded = await openDialog({
    title: `Alter queue ${queue.name}`,
    body: (values, refresh) => html`
      <p>The queue keeps its messages, bindings and consumers. Clients can use the current declaration until you retire it.</p>
      ${canConvert
        ? html`<label>Type <select name="type">${["classic", "quorum"].map((type) => html`<option ?selected=${type === queue.type}>${type}</option>`)}</select></label>`
        : html`<input type="hidden" name="type" value=${queue.type} />`}
      ${tableField("Arguments", "arguments", alterable.map(({ argument, help }) => [argument.replace(/^x-/, ""), help]), "x-", formatTable(current))}
      ${effect.show(previewed(values), refresh)}
      ${effect.removesData ? html`<label class="check"><input type="checkbox" name="force" required /> Accept the loss of data</label>` : nothing}
    `,
    action: "Alter queue",
    isReady: effect.isReady,
    run: (values) => send("POST", `${alterPath(queue)}${values.force ? "?force=true" : ""}`, alteration(current, values)),
    done: "Queue altered",
  });
  if (succeeded) context.reload();
}

/** @param {any[]} declarations */
const declarationTable = (declarations) => html`<table class="plain">
  <thead><tr><th scope="col">Type</th><th scope="col">Arguments</th><th scope="col">Replaced</th><th scope="col">Last used</th></tr></thead>
  <tbody>${declarations.map((old) => html`<tr><td>${old.type}</td><td>${pairs(withoutType(old.arguments))}</td><td>${time(old.replaced_at)}</td><td>${old.last_used_at ? time(old.last_used_at) : "not since then"}</td></tr>`)}</tbody>
</table>`;

/** @param {Context} context
 * @param {any} queue */
async function retire(context, queue) {
  const succeeded = await openDialog({
    title: `Retire the old declarations of ${queue.name}?`,
    body: html`<p>A client that still uses one of them gets 406 PRECONDITION_FAILED at its next declaration.</p>`,
    action: "Retire",
    danger: true,
    run: () => send("POST", alterPath(queue), { finish: true }),
    done: "Old declarations retired",
  });
  if (succeeded) context.reload();
}

/** @param {Context} context
 * @param {any} queue */
export const alterButton = (context, queue) => (queue?.name && !queue.exclusive && !queue.internal ? html`<button data-write="configure" @click=${() => alterQueue(context, queue)}>Alter …</button>` : nothing);

/** @param {Context} context
 * @param {any} queue */
export const oldDeclarations = (context, queue) =>
  queue.old_declarations
    ? card("Old declarations", declarationTable(queue.old_declarations), { tools: html`<button data-write="configure" class="quiet" @click=${() => retire(context, queue)}>Retire …</button>` })
    : nothing;
