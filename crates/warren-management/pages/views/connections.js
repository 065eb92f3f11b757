// @ts-check
// The list of client connections.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { hasTag } from "../core/access.js";
import { UNKNOWN, bytes, count, peerAddress, plural, time } from "../core/format.js";
import { href, path } from "../core/route.js";
import { Selection, openBulkDialog } from "../ui/bulk.js";
import { connectionFields } from "../ui/finder.js";
import { badge, empty, head, loaded, state } from "../ui/parts.js";
import { chooseColumns, pager, searchField, table } from "../ui/table.js";
import { listPath } from "./exchanges.js";

/** @param {{ rate: number } | undefined} details */
export const dataRate = (details) => (details ? `${bytes(details.rate)}/s` : UNKNOWN);

/** Only administrators may close the connections of other users.
 * @param {import("../core/api.js").User} user
 * @param {any} connection */
export const mayClose = (user, connection) => hasTag(user, "administrator") || connection.user === user.name;

/** A connection's state, with the reason if it is blocked or slow. @param {any} connection */
export const connectionState = ({ state: status, send_pend }) =>
  status === "blocked" ? state("bad", "Blocked by a resource alarm") : send_pend > 1_000_000 ? state("warn", `Slow reader: ${bytes(send_pend)} pending`) : state("good", "Running");

/** Closes connections, and sends the reason to their clients. Returns the names of those that are gone.
 * @param {string[]} names
 * @param {string} [title]
 * @param {Map<string, string>} [labels] by connection name */
export const closeConnections = (names, title = `Close ${plural(names.length, "connection")}?`, labels = new Map()) =>
  openBulkDialog({
    title,
    fields: html`<label>Reason (sent to the client) <input name="reason" maxlength="200" value="closed by an operator" /></label><p class="note">Most clients reconnect automatically.</p>`,
    action: "Force close",
    noun: "connection",
    outcome: "closed",
    objects: names,
    label: (name) => labels.get(name) ?? name,
    // HTTP header values must be ASCII.
    request: (name, { reason = "" }) => ["DELETE", path("connections", name), undefined, { "x-reason": reason.replace(/[^ -~]/g, "?") }],
  });

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function connections(context) {
  const selected = new Selection();
  /** The selected connections may be on other pages. @type {Map<string, string>} */
  const labels = new Map();
  /** @param {any[]} rows */
  const onSelect = (rows) => {
    for (const { name, user, user_provided_name } of rows) labels.set(name, `${user_provided_name ? `${user_provided_name}: ` : ""}${name} (${user})`);
    context.refresh();
  };
  /** @type {import("../ui/table.js").Column<any>[]} */
  const all = [
    { key: "name", label: "Name", sort: "user_provided_name|name", cell: ({ name, user_provided_name, peer_host, peer_port }) => html`<a href=${href(["connections", name])} title=${name}><b>${user_provided_name || peerAddress({ peer_host, peer_port })}</b></a>${user_provided_name && peer_port ? html`<small>${peer_host}:${peer_port}</small>` : nothing}` },
    { key: "user", label: "User name", sort: "user", cell: ({ user, vhost }) => html`${user}${vhost === "/" ? nothing : html` <small>${vhost}</small>`}` },
    { key: "state", label: "State", sort: "state", wide: true, cell: connectionState },
    { key: "protocol", label: "Protocol", wide: true, cell: ({ protocol }) => protocol },
    { key: "tls", label: "TLS", wide: true, cell: ({ ssl, ssl_protocol }) => (ssl ? badge(ssl_protocol) : "no") },
    { key: "node", label: "Node", sort: "node", wide: true, cell: ({ node }) => node },
    { key: "channels", label: "Channels", number: true, wide: true, sort: "channels", cell: ({ channels }) => count(channels) },
    { key: "in", label: "From client", number: true, sort: "recv_oct_details.rate", cell: ({ recv_oct_details }) => dataRate(recv_oct_details) },
    { key: "out", label: "To client", number: true, wide: true, sort: "send_oct_details.rate", cell: ({ send_oct_details }) => dataRate(send_oct_details) },
    { key: "since", label: "Connected at", number: true, wide: true, hidden: true, sort: "connected_at", cell: ({ connected_at }) => time(connected_at) },
  ];
  const close = async () => {
    for (const name of await closeConnections([...selected], undefined, labels)) selected.delete(name);
    context.reload();
  };
  return {
    title: "Connections",
    watches: () => [listPath("/connections", context.route.params, { search_fields: connectionFields(context.route.params.get("search") ?? "") })],
    view: ([found]) => {
      selected.follow(context.route.params);
      const { columns, chooser } = chooseColumns("connections", all, context.refresh);
      return html`
        ${head("Connections")}
        <div class="filters">${searchField(context.route.params.get("search") ?? "", "Filter by name, user or address", (search) => context.set({ search, page: "" }))}${chooser}</div>
        ${selected.size > 0 ? html`<div class="selection-bar" role="status"><b>${plural(selected.size, "connection")} selected</b><button data-write class="danger" @click=${close}>Force close …</button></div>` : nothing}
        ${loaded(found, (page) => html`
          ${table({ label: "connections", columns, rows: page.items, key: ({ name }) => name, params: context.route.params, set: context.set, selected: page.items.every((/** @type {any} */ item) => mayClose(context.user, item)) ? selected : undefined, onSelect: () => onSelect(page.items), empty: page.total_count === 0 ? empty(page.unresponsive_nodes ? "No connections on the nodes that responded" : "No connections", "Clients can connect to any node of the cluster.") : empty("No connections match the filter") })}
          <div class="under">${pager(page, "connection", context.set)}</div>
        `)}
      `;
    },
  };
}
