// @ts-check
// Global parameters and runtime parameters.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ONLY_NEW, getText } from "../core/api.js";
import { indent, parseExact, stringify } from "../core/json.js";
import { maskPasswords, restorePasswords } from "../core/passwords.js";
import { path } from "../core/route.js";
import { reportResult } from "../ui/dialog.js";
import { card, empty, head, loaded } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { table } from "../ui/table.js";
import { checkIntegers, parseValue } from "./create.js";

/** @typedef {import("../app.js").Context} Context */
/** @typedef {{ name: string, value: unknown, vhost?: string, component?: string }} Parameter */

/** @param {Parameter} item */
const address = ({ name, vhost, component }) => (component ? path("parameters", component, vhost ?? "/", name) : path("global-parameters", name));

/** @param {Context} context
 * @param {Parameter} [item] */
async function edit(context, item) {
  // The listing does not distinguish 1.0 from 1.
  const stored = item && parseExact(await getText(address(item))).value;
  const text = item ? indent(stringify(maskPasswords(stored))) : "";
  /** @param {import("../ui/dialog.js").Values} values
   * @returns {import("../ui/plan.js").Request | null} */
  const request = ({ name = "", value: typed = "" }) => {
    const value = restorePasswords(parseValue(typed), stored);
    checkIntegers(value);
    return typed && (item || name) ? ["PUT", address(item ?? { name, value }), { value }, item ? {} : ONLY_NEW] : null;
  };
  const succeeded = await openPlanDialog({
    title: item ? `Edit ${item.name}` : "Add a global parameter",
    body: (values) => html`
      ${item ? nothing : html`<label>Name <input name="name" required autocomplete="off" /></label>`}
      <label>Value (JSON) <textarea name="value" rows="8" required spellcheck="false" .defaultValue=${text}></textarea></label>
      ${values.value ? html`<p class="effect">The value will be saved as ${typeof parseValue(values.value) === "string" ? "a string" : "JSON"}.</p>` : nothing}
      ${item?.component ? html`<p class="note">A masked password is kept unless you change its URI.</p>` : nothing}
    `,
    action: "Save",
    request,
    isEdit: Boolean(item),
    done: "Parameter saved",
  });
  if (succeeded) context.reload();
}

/** @param {Context} context
 * @param {Parameter} item */
async function remove(context, item) {
  const succeeded = await openPlanDialog({ title: `Delete ${item.name}?`, action: "Delete", danger: true, request: () => ["DELETE", address(item)], done: "Parameter deleted" });
  if (succeeded) context.reload();
}

/** @param {Context} context
 * @param {Parameter} item */
export const parameterTools = (context, item) =>
  html`<div class="tools"><button data-write class="quiet" @click=${() => reportResult(edit(context, item))}>Edit …</button><button data-write class="quiet" @click=${() => remove(context, item)}>Delete …</button></div>`;

/** @param {Context} context
 * @returns {import("../app.js").View} */
export function parameters(context) {
  /** @param {any} found
   * @param {string} label */
  const list = (found, label) =>
    loaded(found, (/** @type {Parameter[]} */ all) => table({
      label,
      // Operator policies and limits are also parameters, but they have their own pages.
      rows: all.filter(({ component }) => component !== "operator_policy" && component !== "vhost-limits"),
      key: ({ name, vhost, component }) => JSON.stringify([component, vhost, name]),
      empty: empty("No parameters"),
      columns: [
        { key: "name", label: "Name", cell: ({ name, vhost, component }) => html`<b>${name}</b>${component ? html`<small>${component} in ${vhost}</small>` : nothing}` },
        { key: "value", label: "Value", cell: ({ value }) => html`<code>${stringify(maskPasswords(value))}</code>` },
        { key: "tools", label: "", cell: (item) => parameterTools(context, item) },
      ],
    }));
  return {
    title: "Parameters",
    watches: () => ["/global-parameters", "/parameters"],
    view: ([global, components]) => html`
      ${head("Parameters")}
      ${card("Global parameters", list(global, "global parameters"), { tools: html`<button data-write @click=${() => edit(context)}>Add …</button>` })}
      ${card("Runtime parameters", list(components, "runtime parameters"), { note: "shovels and federation upstreams" })}
    `,
  };
}
