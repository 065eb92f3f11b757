// @ts-check
// Virtual host limits and user limits.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ONLY_NEW, get } from "../core/api.js";
import { UNKNOWN, bytes, count } from "../core/format.js";
import { parseNumber } from "../core/json.js";
import { path } from "../core/route.js";
import { bar, card, empty, head, loaded, state } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { table } from "../ui/table.js";

const KINDS = /** @type {const} */ ({
  vhost: { title: "virtual host limits", list: "/vhosts?columns=name", of: "vhost-limits", limits: ["max-queues", "max-connections", "max-bytes", "max-publish-rate"] },
  user: { title: "user limits", list: "/users?columns=name", of: "user-limits", limits: ["max-connections", "max-channels"] },
});

/** The effects of the limits that apply to publishers.
 * @type {Record<string, string>} */
const EFFECTS = {
  "max-bytes": "Publishers are blocked while the queues and streams hold this many bytes. No messages are dropped.",
  "max-publish-rate": "Publishers are slowed to this many messages per second across the cluster.",
};

const USAGE_PATH = "/warren/limit-usage";

/** Returns how many queues, connections or channels an owner has, or `null` if that is not known.
 * @param {any} usage the response of `USAGE_PATH`
 * @param {"vhost" | "user"} kind
 * @param {string} owner
 * @param {string} limit
 * @returns {number | null} */
function counted(usage, kind, owner, limit) {
  const owners = usage?.[`${kind}s`];
  if (!owners || EFFECTS[limit] || (limit !== "max-queues" && !usage.has_connections)) return null;
  return (Object.hasOwn(owners, owner) ? owners[owner][limit] : null) ?? 0;
}

/** @param {{ limit: string, value: number, used: number | null, quota?: { bytes: number, blocked_by?: string, throttled: boolean } }} row */
function usageCell({ limit, value, used, quota }) {
  if (quota?.blocked_by === limit && limit === "max-publish-rate") return state("bad", "Publishers blocked");
  if (limit === "max-publish-rate") return quota?.throttled ? state("warn", "Publishers slowed") : UNKNOWN;
  const [amount, format] = limit === "max-bytes" ? [quota?.bytes ?? null, bytes] : [used, count];
  if (amount === null) return UNKNOWN;
  const text = `${format(amount)} of ${format(value)}`;
  const warning = quota?.blocked_by === limit ? state("bad", "Publishers blocked") : amount >= value ? state("warn", "Limit reached") : nothing;
  return html`<span class="limit">${text}</span> ${warning}${bar(amount, value, { label: text })}`;
}

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function limits(context) {
  const isAdministrator = context.user.tags.includes("administrator");
  /** @param {"vhost" | "user"} kind
   * @param {string} [owner]
   * @param {string} [limit]
   * @param {number} [value] */
  const edit = async (kind, owner, limit, value) => {
    const { list, of, limits: limitNames } = KINDS[kind];
    const owners = (await get(list)).map((/** @type {any} */ { name }) => name);
    const usage = await get(USAGE_PATH).catch(() => null);
    const succeeded = await openPlanDialog({
      title: owner ? `Edit limit for ${owner}` : "Add a limit",
      body: (values) => {
        const effect = EFFECTS[values.limit ?? ""];
        const current = counted(usage, kind, values.owner ?? "", values.limit ?? "");
        return html`
          <label>${kind === "vhost" ? "Virtual host" : "User"} <select name="owner">${owners.map((/** @type {string} */ name) => html`<option value=${name} ?selected=${name === owner} ?disabled=${owner !== undefined && name !== owner}>${name}</option>`)}</select></label>
          <label>Limit <select name="limit">${limitNames.map((name) => html`<option ?selected=${name === limit} ?disabled=${limit !== undefined && name !== limit}>${name}</option>`)}</select></label>
          <label>Value <input name="value" type="number" min="0" required value=${value ?? nothing} /></label>
          ${effect ? html`<p class="effect">${effect}</p>` : nothing}
          ${typeof current === "number" ? html`<p class="effect">Current usage: ${current}. ${values.value && Number(values.value) <= current ? "Existing ones are kept, but new ones will be refused." : ""}</p>` : nothing}
        `;
      },
      action: "Save",
      request: (values) => {
        const headers = owner === undefined ? ONLY_NEW : {};
        return values.value ? ["PUT", path(of, values.owner ?? "", values.limit ?? ""), { value: parseNumber(values.value) }, headers] : null;
      },
      done: "Limit saved",
    });
    if (succeeded) context.reload();
  };
  /** @param {"vhost" | "user"} kind
   * @param {any} found
   * @param {any} usage */
  const list = (kind, found, usage) =>
    loaded(found, (/** @type {any[]} */ all) => {
      const rows = all.flatMap((item) => Object.entries(item.value).map(([limit, value]) => ({ owner: /** @type {string} */ (item[kind]), limit, value: Number(value), used: counted(usage, kind, item[kind], limit), quota: item.usage })));
      return table({
        label: KINDS[kind].title,
        rows,
        key: ({ owner, limit }) => JSON.stringify([owner, limit]),
        empty: empty("No limits"),
        columns: [
          { key: "owner", label: "Name", cell: ({ owner }) => html`<b>${owner}</b>` },
          { key: "limit", label: "Limit", cell: ({ limit }) => limit },
          { key: "value", label: "Value", cell: ({ value }) => count(value) },
          { key: "usage", label: "Usage", cell: usageCell },
          { key: "tools", label: "", cell: ({ owner, limit, value }) => (isAdministrator ? html`<div class="tools"><button data-write class="quiet" @click=${() => edit(kind, owner, limit, value)}>Edit …</button><button data-write class="quiet" @click=${() => clear(kind, owner, limit)}>Clear …</button></div>` : nothing) },
        ],
      });
    });
  /** @param {"vhost" | "user"} kind
   * @param {string} owner
   * @param {string} limit */
  const clear = async (kind, owner, limit) => {
    const succeeded = await openPlanDialog({ title: `Clear ${limit} for ${owner}?`, action: "Clear", request: () => ["DELETE", path(KINDS[kind].of, owner, limit)], done: "Limit cleared" });
    if (succeeded) context.reload();
  };
  return {
    title: "Limits",
    watches: () => [USAGE_PATH, "/vhost-limits", ...(isAdministrator ? ["/user-limits"] : [])],
    view: ([usage, vhosts, users]) => html`
      ${head("Limits")}
      ${card("Virtual host limits", list("vhost", vhosts, usage), { tools: isAdministrator ? html`<button data-write @click=${() => edit("vhost")}>Add …</button>` : nothing })}
      ${isAdministrator ? card("User limits", list("user", users, usage), { tools: html`<button data-write @click=${() => edit("user")}>Add …</button>` }) : nothing}
    `,
  };
}
