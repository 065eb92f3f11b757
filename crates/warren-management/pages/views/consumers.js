// @ts-check
// The list of consumers.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { count, duration, peerAddress } from "../core/format.js";
import { href } from "../core/route.js";
import { badge, empty, head, loaded, state } from "../ui/parts.js";
import { pager, searchField, table } from "../ui/table.js";
import { listPath } from "./exchanges.js";

const SEARCH_FIELDS = "queue.name,queue.vhost,consumer_tag,channel_details.user_provided_name,channel_details.peer_host:channel_details.peer_port,channel_details.user";

/** Stream protocol consumers have no channel. @param {any} consumer */
const isStreamConsumer = ({ channel_details }) => channel_details.name === "";

/** @param {any} consumer */
export const consumerKey = ({ channel_details: { connection_name, number }, consumer_tag }) => `${connection_name} ${number} ${consumer_tag}`;

/** @param {any} consumer */
export const activity = ({ active, activity_status }) => (active ? state("good", activity_status === "single_active" ? "Single active" : "Active") : state("idle", "Waiting"));

/** @param {any} consumer */
function mode(consumer) {
  if (isStreamConsumer(consumer)) return "stream protocol";
  return html`${consumer.ack_required ? "manual ack" : badge("auto ack", "Messages are removed as soon as they are sent")} ${consumer.exclusive ? badge("exclusive") : ""}`;
}

/** @param {any} consumer */
function connection({ channel_details: { connection_name, user_provided_name, peer_host, peer_port, user } }) {
  const address = peerAddress({ peer_host, peer_port });
  return html`<a href=${href(["connections", connection_name])}>${user_provided_name || address}</a><small>${user_provided_name && peer_port ? `${address}, ` : ""}user ${user}</small>`;
}

/** @param {any} consumer */
const queueLink = ({ queue }) => html`<a href=${href(["queues", queue.vhost, queue.name])}><b>${queue.name}</b></a>${queue.vhost === "/" ? nothing : html`<small>${queue.vhost}</small>`}`;

/** @type {import("../ui/table.js").Column<any>[]} */
export const consumerColumns = [
  { key: "queue", label: "Queue", sort: "queue.name", wide: true, cell: queueLink },
  { key: "tag", label: "Consumer tag", sort: "consumer_tag", cell: (consumer) => html`<div class="narrow">${queueLink(consumer)}</div><code>${consumer.consumer_tag}</code><div class="narrow">${connection(consumer)}</div>` },
  { key: "connection", label: "Connection", sort: "channel_details.user_provided_name|channel_details.connection_name", wide: true, cell: connection },
  { key: "activity", label: "Activity status", sort: "activity_status", wide: true, cell: activity },
  { key: "mode", label: "Mode", wide: true, cell: mode },
  { key: "prefetch", label: "Prefetch count", sort: "prefetch_count", number: true, wide: true, cell: (consumer) => (isStreamConsumer(consumer) ? "–" : consumer.prefetch_count || "unlimited") },
  { key: "unacked", label: "Unacked", sort: "messages_unacknowledged", number: true, cell: (consumer) => count(consumer.messages_unacknowledged) },
  { key: "oldest", label: "Oldest delivery", sort: "oldest_delivery_age_ms", number: true, cell: (consumer) => duration(consumer.oldest_delivery_age_ms) },
];

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function consumers(context) {
  return {
    title: "Consumers",
    watches: () => [listPath("/consumers", context.route.params, { search_fields: SEARCH_FIELDS })],
    view: ([found]) => html`
      ${head("Consumers")}
      <div class="filters">${searchField(context.route.params.get("search") ?? "", "Filter by queue, tag or connection", (search) => context.set({ search, page: "" }))}</div>
      ${loaded(found, (page) => html`
        ${table({ label: "consumers", columns: consumerColumns, rows: page.items, key: consumerKey, params: context.route.params, set: context.set, empty: page.total_count === 0 ? empty(page.unresponsive_nodes ? "No consumers on the nodes that responded" : "No consumers") : empty("No consumers match the filter") })}
        <div class="under">${pager(page, "consumer", context.set)}</div>
      `)}
    `,
  };
}
