// @ts-check
// The channels of all connections.

import { html } from "../vendor/lit-html/lit-html.js";
import { count, peerAddress } from "../core/format.js";
import { href } from "../core/route.js";
import { badge, empty, head, loaded } from "../ui/parts.js";
import { pager, searchField, table } from "../ui/table.js";
import { listPath } from "./exchanges.js";

/** @type {import("../ui/table.js").Column<any>[]} */
export const channelColumns = [
  { key: "connection", label: "Connection", sort: "name", cell: ({ connection_details: peer }) => html`<a href=${href(["connections", peer.name])} title=${peer.name}><b>${peerAddress(peer)}</b></a>` },
  { key: "number", label: "Channel", sort: "number", number: true, cell: ({ number }) => number },
  { key: "user", label: "User name", sort: "user", wide: true, cell: ({ user }) => user },
  { key: "mode", label: "Mode", wide: true, cell: ({ confirm, transactional }) => (confirm ? badge("confirm") : transactional ? badge("transactional") : "–") },
  { key: "consumers", label: "Consumers", sort: "consumer_count", number: true, wide: true, cell: ({ consumer_count }) => count(consumer_count) },
  { key: "prefetch", label: "Prefetch", sort: "prefetch_count", number: true, wide: true, cell: ({ prefetch_count, global_prefetch_count }) => prefetch_count || global_prefetch_count || "unlimited" },
  { key: "unacked", label: "Unacked", sort: "messages_unacknowledged", number: true, cell: ({ messages_unacknowledged }) => count(messages_unacknowledged) },
  { key: "unconfirmed", label: "Unconfirmed", sort: "messages_unconfirmed", number: true, wide: true, cell: ({ messages_unconfirmed }) => count(messages_unconfirmed) },
];

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function channels(context) {
  return {
    title: "Channels",
    watches: () => [listPath("/channels", context.route.params, { search_fields: "connection_details.peer_host:connection_details.peer_port,user" })],
    view: ([found]) => html`
      ${head("Channels")}
      <div class="filters">${searchField(context.route.params.get("search") ?? "", "Filter by address or user", (search) => context.set({ search, page: "" }))}</div>
      ${loaded(found, (page) => html`
        ${table({ label: "channels", columns: channelColumns, rows: page.items, key: ({ name }) => name, params: context.route.params, set: context.set, empty: page.total_count === 0 ? empty(page.unresponsive_nodes ? "No channels on the nodes that responded" : "No channels") : empty("No channels match the filter") })}
        <div class="under">${pager(page, "channel", context.set)}</div>
      `)}
    `,
  };
}
