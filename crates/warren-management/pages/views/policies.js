// @ts-check
// Policies and operator policies, with a preview of their effect.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ONLY_NEW, get } from "../core/api.js";
import { ARGUMENTS } from "../core/arguments.js";
import { formatValue } from "../core/format.js";
import { parseNumber } from "../core/json.js";
import { path } from "../core/route.js";
import { card, empty, head, loaded } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { sortRows, searchField, table } from "../ui/table.js";
import { formatTable, tableField, parseTable, vhostField } from "./create.js";
import { PatternPreview } from "./matches.js";

/** @typedef {{ name: string, vhost: string, pattern: string, "apply-to": string, priority: number, definition: Record<string, unknown> }} Policy */

const APPLY_TO = ["all", "queues", "exchanges", "classic_queues", "quorum_queues", "streams"];

/** Returns the policies that may compete with this one. Different patterns can match the same name, and only one
 * policy applies to each object.
 * @param {Policy} policy
 * @param {Policy[]} all */
export const competingPolicies = (policy, all) =>
  all.filter((item) => item.vhost === policy.vhost && item.name !== policy.name && (item["apply-to"] === policy["apply-to"] || item["apply-to"] === "all" || policy["apply-to"] === "all"));

/** The part of a form that decides which objects its policy matches.
 * @param {import("../ui/dialog.js").Values} values
 * @param {boolean} operator */
function scope({ pattern = "", apply = "all", definition = "" }, operator) {
  try {
    return { pattern, "apply-to": apply, operator, definition: parseTable(definition) };
  } catch {
    return { pattern, "apply-to": apply, operator };
  }
}

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function policies(context) {
  const isAdministrator = context.user.tags.includes("administrator");
  /** @param {boolean} isOperatorPolicy
   * @param {Policy[]} all
   * @param {Policy} [policy] */
  const edit = async (isOperatorPolicy, all, policy) => {
    const [vhosts, preview] = [await get("/vhosts?columns=name"), new PatternPreview()];
    const kind = isOperatorPolicy ? "operator-policies" : "policies";
    /** @param {import("../ui/dialog.js").Values} values
     * @returns {import("../ui/plan.js").Request} */
    const request = ({ vhost = "/", name = "", pattern, apply, priority, definition = "" }) =>
      ["PUT", path(kind, vhost, policy?.name ?? name), { pattern, "apply-to": apply, priority: parseNumber(priority), definition: parseTable(definition) }, policy ? {} : ONLY_NEW];
    const succeeded = await openPlanDialog({
      title: policy ? `Edit ${policy.name}` : isOperatorPolicy ? "Add an operator policy" : "Add a policy",
      body: (values, refresh) => {
        const draft = /** @type {Policy} */ ({ vhost: values.vhost ?? "/", name: policy?.name ?? values.name ?? "", "apply-to": values.apply ?? "all", pattern: values.pattern ?? "", priority: Number(values.priority ?? 0), definition: {} });
        const others = values.vhost === undefined ? [] : competingPolicies(draft, all);
        const higher = others.filter((item) => item.priority > draft.priority);
        return html`
          ${policy ? html`<input type="hidden" name="vhost" value=${policy.vhost} />` : vhostField(undefined, vhosts)}
          ${policy ? nothing : html`<label>Name <input name="name" required autocomplete="off" /></label>`}
          <label>Pattern <input name="pattern" required spellcheck="false" value=${policy?.pattern ?? ""} placeholder="^orders\\." />
            ${values.pattern && values.vhost !== undefined ? preview.show("pattern", values.vhost, scope(values, isOperatorPolicy), refresh) : nothing}</label>
          <div class="two">
            <label>Apply to <select name="apply">${(isOperatorPolicy ? APPLY_TO.filter((item) => item !== "exchanges" && item !== "all") : APPLY_TO).map((item) => html`<option value=${item} ?selected=${policy?.["apply-to"] === item}>${item.replace("_", " ")}</option>`)}</select></label>
            <label>Priority <input name="priority" type="number" value=${String(policy?.priority ?? 0)} /></label>
          </div>
          ${tableField("Definition", "definition", ARGUMENTS.filter(({ key, operator }) => key && (operator || !isOperatorPolicy)).map(({ key = "", help }) => [key, help]), "", formatTable(policy?.definition ?? {}))}
          ${others.length ? html`<p class="effect">Only the matching policy with the highest priority applies. ${higher.length ? html`Policies with a higher priority: <b>${higher.map(({ name }) => name).join(", ")}</b>.` : html`This policy takes precedence over ${others.map(({ name }) => name).join(", ")}${others.some((item) => item.priority === draft.priority) ? ", except possibly where priorities are equal" : ""}.`}</p>` : nothing}
        `;
      },
      action: policy ? "Save" : "Add policy",
      request: (values) => ((policy || values.name) && values.pattern && values.definition ? request(values) : null),
      isEdit: Boolean(policy),
      done: "Policy saved",
    });
    if (succeeded) context.reload();
  };
  /** @param {boolean} isOperatorPolicy
   * @param {Policy} policy */
  const remove = async (isOperatorPolicy, { vhost, name }) => {
    const succeeded = await openPlanDialog({
      title: `Delete policy ${name}?`,
      body: html`<p>Its settings stop applying immediately.</p>`,
      action: "Delete",
      danger: true,
      // The user asks to delete settings, not messages.
      requested: false,
      request: () => ["DELETE", path(isOperatorPolicy ? "operator-policies" : "policies", vhost, name)],
      done: "Policy deleted",
    });
    if (succeeded) context.reload();
  };
  /** @param {any} found
   * @param {boolean} isOperatorPolicy */
  const list = (found, isOperatorPolicy) =>
    loaded(found, (/** @type {Policy[]} */ all) => table({
      label: isOperatorPolicy ? "operator policies" : "policies",
      rows: sortRows(all.filter(({ name }) => name.toLowerCase().includes((context.route.params.get("name") ?? "").toLowerCase())), context.route.params, { name: ({ name }) => name, priority: ({ priority }) => priority }),
      key: ({ vhost, name }) => JSON.stringify([vhost, name]),
      params: context.route.params,
      set: context.set,
      empty: all.length ? empty("No policies match the filter") : empty(isOperatorPolicy ? "No operator policies" : "No policies", isOperatorPolicy ? "Operator policies set limits that user policies cannot override." : "A policy sets length limits, TTLs or dead-lettering for many queues at once."),
      columns: [
        { key: "name", label: "Name", sort: "name", cell: ({ name, vhost }) => html`<b>${name}</b>${vhost === "/" ? nothing : html`<small>${vhost}</small>`}` },
        { key: "pattern", label: "Pattern", cell: (policy) => html`<code>${policy.pattern}</code> <small>${policy["apply-to"].replace("_", " ")}</small>` },
        { key: "definition", label: "Definition", cell: ({ definition }) => html`<ul class="pairs">${Object.entries(definition).map(([name, value]) => html`<li><span>${name}</span> <code>${formatValue(value)}</code></li>`)}</ul>` },
        { key: "priority", label: "Priority", sort: "priority", number: true, cell: ({ priority }) => priority },
        { key: "tools", label: "", cell: (policy) => (isOperatorPolicy && !isAdministrator ? nothing : html`<div class="tools"><button data-write="policymaker" class="quiet" @click=${() => edit(isOperatorPolicy, all, policy)}>Edit …</button><button data-write="policymaker" class="quiet" @click=${() => remove(isOperatorPolicy, policy)}>Delete …</button></div>`) },
      ],
    }));
  return {
    title: "Policies",
    watches: () => ["/policies", "/operator-policies"],
    view: ([users, operators]) => html`
      ${head("Policies", { tools: html`<button data-write="policymaker" class="main" @click=${() => edit(false, Array.isArray(users) ? users : [])}>Add a policy</button>` })}
      <div class="filters">${searchField(context.route.params.get("name") ?? "", "Filter by name", (name) => context.set({ name }))}</div>
      ${list(users, false)}
      ${card("Operator policies", list(operators, true), { note: "limits that user policies cannot override", tools: isAdministrator ? html`<button data-write="policymaker" @click=${() => edit(true, Array.isArray(operators) ? operators : [])}>Add …</button>` : nothing })}
    `,
  };
}
