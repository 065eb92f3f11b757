// @ts-check
// The list of exchanges.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { rate } from "../core/format.js";
import { exchangeInPath, href, path } from "../core/route.js";
import { badge, empty, head, isAbsent, loaded } from "../ui/parts.js";
import { pager, searchField, table } from "../ui/table.js";
import { createExchange } from "./create.js";

/** Builds the API path for one page of a list that the server filters and sorts.
 * @param {string} path
 * @param {URLSearchParams} params
 * @param {Record<string, string>} [others] */
export function listPath(path, params, others = {}) {
  const query = new URLSearchParams({ page: "1", page_size: "100", clamp_page: "true", ...others });
  for (const key of ["page", "name", "search", "sort", "sort_reverse"]) {
    const value = params.get(key);
    if (value) query.set(key, value);
  }
  return `${path}?${query}`;
}

/** @param {any} exchange */
export const exchangeFeatures = (exchange) => html`
  ${exchange.durable ? nothing : badge("transient", "Not durable")}
  ${exchange.auto_delete ? badge("auto-delete", "Deleted when its last binding is removed") : nothing}
  ${exchange.internal ? badge("internal", "Clients cannot publish to it") : nothing}
  ${exchange.arguments["alternate-exchange"] ? badge(html`AE: ${exchange.arguments["alternate-exchange"]}`, "Alternate exchange") : nothing}
  ${exchange.policy ? badge(exchange.policy, "Policy") : nothing}
`;

/** @type {import("../ui/table.js").Column<any>[]} */
const COLUMNS = [
  { key: "name", label: "Name", sort: "name", cell: ({ name, vhost }) => html`<a href=${href(["exchanges", vhost, exchangeInPath(name)])} title=${name}><b>${name || "(AMQP default)"}</b></a>${vhost === "/" ? nothing : html`<small>${vhost}</small>`}` },
  { key: "type", label: "Type", sort: "type", cell: ({ type }) => type },
  { key: "features", label: "Features", wide: true, cell: exchangeFeatures },
];
const RATES = /** @type {typeof COLUMNS} */ ([
  { key: "in", label: "Message rate in", number: true, wide: true, sort: "message_stats.publish_in_details.rate", cell: ({ message_stats }) => rate(message_stats?.publish_in_details?.rate) },
  { key: "out", label: "Message rate out", number: true, wide: true, sort: "message_stats.publish_out_details.rate", cell: ({ message_stats }) => rate(message_stats?.publish_out_details?.rate) },
]);

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function exchanges(context) {
  const [, vhost] = context.route.parts;
  return {
    title: "Exchanges",
    watches: () => [listPath(vhost ? path("exchanges", vhost) : "/exchanges", context.route.params)],
    view: ([found]) => html`
      ${head("Exchanges", { above: vhost, tools: isAbsent(found) ? nothing : html`<button data-write="configure" class="main" @click=${() => createExchange(context, vhost)}>Add a new exchange</button>` })}
      <div class="filters">${searchField(context.route.params.get("name") ?? "", "Filter by name", (name) => context.set({ name, page: "" }))}</div>
      ${loaded(found, (page) => html`
        ${table({
          label: "exchanges",
          columns: page.items.some((/** @type {any} */ item) => item.message_stats) ? [...COLUMNS, ...RATES] : COLUMNS,
          rows: page.items,
          key: ({ vhost, name }) => JSON.stringify([vhost, name]),
          params: context.route.params,
          set: context.set,
          empty: empty("No exchanges match the filter"),
        })}
        <div class="under">${pager(page, "exchange", context.set)}</div>
      `)}
    `,
  };
}
