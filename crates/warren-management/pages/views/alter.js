// @ts-check
// The dialog that alters a queue, and the list of its old declarations.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ARGUMENTS } from "../core/arguments.js";
import { time } from "../core/format.js";
import { stringify } from "../core/json.js";
import { path } from "../core/route.js";
import { card, pairs } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { formatTable, parseTable, tableField } from "./create.js";

/** @typedef {import("../app.js").Context} Context */

/** @param {any} queue */
const alterPath = ({ vhost, name }) => `${path("warren", "queues", vhost, name)}/alter`;

/** @param {Record<string, unknown>} table */
const withoutType = (table) => Object.fromEntries(Object.entries(table).filter(([name]) => name !== "x-queue-type"));

/** Returns the request for what the user has changed in the form, so that it reverts no other user's change.
 * @param {any} queue
 * @param {import("../ui/dialog.js").Values} values
 * @returns {import("../ui/plan.js").Request | null} */
function alteration(queue, { type, arguments: lines = "" }) {
  const [current, wanted] = [withoutType(queue.arguments), parseTable(lines)];
  const changed = Object.entries(wanted).filter(([name, value]) => !Object.hasOwn(current, name) || stringify(current[name]) !== stringify(value));
  const unset = Object.keys(current).filter((name) => !Object.hasOwn(wanted, name));
  if (type === queue.type && !changed.length && !unset.length) return null;
  return ["POST", alterPath(queue), { ...(type === queue.type ? {} : { type }), set: Object.fromEntries(changed), unset }];
}

/** @param {Context} context
 * @param {any} queue */
async function alterQueue(context, queue) {
  const current = withoutType(queue.arguments);
  const canConvert = queue.type !== "stream" && queue.durable && !queue.auto_delete;
  const alterable = ARGUMENTS.filter(({ argument, key }) => argument && key);
  const succeeded = await openPlanDialog({
    title: `Alter queue ${queue.name}`,
    body: html`
      <p>The queue keeps its messages, bindings and consumers. Clients can use the current declaration until you retire it.</p>
      ${canConvert
        ? html`<label>Type <select name="type">${["classic", "quorum"].map((type) => html`<option ?selected=${type === queue.type}>${type}</option>`)}</select></label>`
        : html`<input type="hidden" name="type" value=${queue.type} />`}
      ${tableField("Arguments", "arguments", alterable.map(({ argument, help }) => [argument.replace(/^x-/, ""), help]), "x-", formatTable(current))}
    `,
    action: "Alter queue",
    request: (values) => alteration(queue, values),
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
  const succeeded = await openPlanDialog({
    title: `Retire the old declarations of ${queue.name}?`,
    body: html`<p>A client that still uses one of them gets 406 PRECONDITION_FAILED at its next declaration.</p>`,
    action: "Retire",
    danger: true,
    request: () => ["POST", alterPath(queue), { finish: true }],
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
