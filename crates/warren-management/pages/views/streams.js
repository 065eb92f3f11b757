// @ts-check
// The stream sections of the queue and connection pages: offsets, publishers and consumers.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ApiError } from "../core/api.js";
import { UNKNOWN, bytes, count } from "../core/format.js";
import { href, path } from "../core/route.js";
import { card, empty, facts, loaded, pairs } from "../ui/parts.js";
import { pager, table } from "../ui/table.js";
import { activity } from "./consumers.js";

/** @typedef {import("../ui/table.js").Column<any>} Column */
/** @typedef {"stream" | "connection"} Subject what the page is about; its column is omitted */

const MAX_ROWS = 500;
const FIRST_PAGE = `?page=1&page_size=${MAX_ROWS}`;
const BY_LAG = `${FIRST_PAGE}&sort=offset_lag&sort_reverse=true`;

/** The API paths of a stream's status, publishers, consumers and stored offsets.
 * @param {string} vhost
 * @param {string} name */
export const streamPaths = (vhost, name) => [
  path("stream", vhost, name, "status"),
  path("stream", "publishers", vhost, name) + FIRST_PAGE,
  path("stream", "consumers", vhost, name) + BY_LAG,
  `${path("stream", vhost, name, "tracking")}?type=offset`,
];

/** The API paths of a stream connection's publishers and consumers.
 * @param {string} vhost
 * @param {string} name */
export const streamConnectionPaths = (vhost, name) => [
  path("stream", "connections", vhost, name, "publishers") + FIRST_PAGE,
  path("stream", "connections", vhost, name, "consumers") + BY_LAG,
];

/** Offsets identify messages, so they are never abbreviated. @param {number | null} value */
const offset = (value) => value?.toLocaleString("en") ?? UNKNOWN;

/** @type {Column[]} */
const ENDPOINT_COLUMNS = [
  { key: "stream", label: "Stream", cell: ({ queue }) => html`<a href=${href(["queues", queue.vhost, queue.name])}><b>${queue.name}</b></a>` },
  { key: "connection", label: "Connection", cell: ({ connection_details: { name, user_provided_name, peer_host, peer_port } }) => html`<a href=${href(["connections", name])} title=${name}><b>${user_provided_name || `${peer_host}:${peer_port}`}</b></a>` },
];

/** @type {Column[]} */
const PUBLISHER_COLUMNS = [
  ...ENDPOINT_COLUMNS,
  { key: "id", label: "ID", wide: true, cell: ({ publisher_id }) => publisher_id },
  { key: "reference", label: "Reference", cell: ({ reference }) => (reference ? html`<code>${reference}</code>` : UNKNOWN) },
  { key: "published", label: "Published", number: true, cell: ({ published }) => count(published) },
  { key: "confirmed", label: "Confirmed", number: true, wide: true, cell: ({ confirmed }) => count(confirmed) },
  { key: "errored", label: "Errors", number: true, wide: true, cell: ({ errored }) => count(errored) },
];

/** @type {Column[]} */
const CONSUMER_COLUMNS = [
  ...ENDPOINT_COLUMNS,
  { key: "id", label: "ID", wide: true, cell: ({ subscription_id }) => subscription_id },
  { key: "activity", label: "Activity status", wide: true, cell: activity },
  { key: "properties", label: "Properties", wide: true, cell: ({ properties }) => pairs(properties) },
  { key: "credits", label: "Credits", number: true, wide: true, cell: ({ credits }) => count(credits) },
  { key: "consumed", label: "Consumed", number: true, wide: true, cell: ({ consumed }) => count(consumed) },
  { key: "offset", label: "Offset", number: true, cell: (consumer) => offset(consumer.consumed === 0 ? null : consumer.offset) },
  { key: "lag", label: "Lag", number: true, cell: ({ active, offset_lag }) => count(active ? offset_lag : null) },
];

/** The number of messages after an offset. Those that retention has removed can no longer be consumed, so they do not count.
 * @param {number | undefined} reached
 * @param {any} status */
const lagAfter = (reached, status) => (reached !== undefined && typeof status?.last_offset === "number" ? Math.max(status.last_offset - Math.max(reached, status.first_offset - 1), 0) : null);

/** Adds the consumers of other protocols to a page of stream protocol consumers.
 * @param {any} page
 * @param {any} queue
 * @param {any} status */
function withOtherProtocols(page, queue, status) {
  if (!page?.items) return page;
  const others = /** @type {any[]} */ (queue.consumer_details ?? [])
    .filter(({ consumer_tag, messages_unacknowledged }) => messages_unacknowledged !== undefined || !consumer_tag.startsWith("stream.subid-"))
    .map(({ channel_details: channel, consumer_tag, arguments: properties, ...consumer }) => ({
      ...consumer,
      connection_details: { ...channel, name: channel.connection_name },
      subscription_id: channel.number ? `${consumer_tag} (${channel.number})` : consumer_tag,
      properties,
      offset_lag: lagAfter(consumer.offset, status),
    }));
  const items = [...page.items, ...others].sort((one, other) => (other.offset_lag ?? 0) - (one.offset_lag ?? 0));
  return { ...page, items: items.slice(0, MAX_ROWS), total_count: page.total_count + others.length };
}

/** @param {import("../app.js").Context} context
 * @param {any} queue
 * @param {any[]} responses to `streamPaths` */
export const streamTab = (context, queue, [status, publishers, consumers, tracking]) => html`
  ${loaded(status, () => facts([
    ["First offset", offset(status.first_offset)],
    ["Last offset", offset(status.last_offset)],
    ["Last chunk offset", offset(status.last_chunk_offset)],
    ["Size", bytes(status.bytes)],
    ["Segment files", count(status.segments)],
  ]))}
  ${consumersCard(withOtherProtocols(consumers, queue, status), "stream")}
  ${storedOffsetsCard(context, tracking, status)}
  ${publishersCard(publishers, "stream")}
`;

/** @param {any} response
 * @param {Subject} subject */
export const publishersCard = (response, subject) => clientsCard("publishers", PUBLISHER_COLUMNS, "publisher_id", response, subject);

/** @param {any} response
 * @param {Subject} subject */
export const consumersCard = (response, subject) => clientsCard("consumers", CONSUMER_COLUMNS, "subscription_id", response, subject);

/** @param {string} kind
 * @param {Column[]} columns
 * @param {string} id the field that identifies a client within its connection
 * @param {any} response
 * @param {Subject} subject */
function clientsCard(kind, columns, id, response, subject) {
  const content = loaded(response, ({ items }) => table({
    label: `stream ${kind}`,
    columns: columns.filter(({ key }) => key !== subject),
    rows: items,
    key: (item) => `${item.connection_details.name} ${item[id]}`,
    empty: empty(kind === "consumers" ? "No consumers" : "No stream protocol publishers"),
  }));
  const [list, which] = kind === "consumers" ? ["consumers", "with the greatest lag"] : ["connections", "listed first"];
  const note = response?.total_count > MAX_ROWS ? html`${count(MAX_ROWS)} of ${count(response.total_count)}, those ${which}. <a href=${href([list], list === "connections" ? { search: "stream" } : {})}><b>List all ${list}</b></a>` : nothing;
  return card(`Stream ${kind}`, content, { note });
}

/** @param {import("../app.js").Context} context
 * @param {any} tracking
 * @param {any} status */
function storedOffsetsCard(context, tracking, status) {
  if (tracking instanceof ApiError && tracking.status === 401) return card("Stored offsets", empty("No access", "Stored offsets require read permission on the stream."));
  /** @type {Column[]} */
  const columns = [
    { key: "consumer", label: "Consumer name", cell: ([name]) => html`<code>${name}</code>` },
    { key: "offset", label: "Offset", number: true, cell: ([, stored]) => offset(stored) },
    { key: "lag", label: "Lag", number: true, cell: ([, stored]) => count(lagAfter(stored, status)) },
  ];
  return card("Stored offsets", loaded(tracking, ({ offsets }) => {
    const rows = Object.entries(offsets);
    const page_count = Math.ceil(rows.length / MAX_ROWS);
    const page = Math.max(Math.min(Number(context.route.params.get("page") ?? 1), page_count), 1);
    const position = { page, page_count, page_size: MAX_ROWS, filtered_count: rows.length, total_count: rows.length };
    return html`${page_count > 1 ? pager(position, "stored offset", context.set) : nothing}
      ${table({ label: "stored offsets", columns, rows: rows.slice((page - 1) * MAX_ROWS, page * MAX_ROWS), key: ([name]) => name, empty: empty("No stored offsets") })}`;
  }));
}
