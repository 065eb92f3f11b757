// @ts-check
// One connection with its channels, or with its stream publishers and consumers.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { bytes, time } from "../core/format.js";
import { href, path } from "../core/route.js";
import { card, empty, facts, head, loaded, pairs } from "../ui/parts.js";
import { pager, table } from "../ui/table.js";
import { channelColumns } from "./channels.js";
import { closeConnections, connectionState, dataRate, mayClose } from "./connections.js";
import { listPath } from "./exchanges.js";
import { consumersCard, publishersCard, streamConnectionPaths } from "./streams.js";

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function connection(context) {
  const [, name = ""] = context.route.parts;
  const apiPath = path("connections", name);
  /** The paths of a stream connection's publishers and consumers. @type {string[]} */
  let streamPaths = [];
  const close = async () => {
    if ((await closeConnections([name], "Close this connection?")).length > 0) location.hash = href(["connections"]);
  };
  return {
    title: name,
    watches: () => [apiPath, listPath(`${apiPath}/channels`, context.route.params), ...streamPaths],
    update: ([item]) => {
      if (!item?.name) return;
      streamPaths = item.protocol === "stream" ? streamConnectionPaths(item.vhost, name) : [];
    },
    view: ([item, channels, publishers, consumers]) => html`
      ${head(item?.user_provided_name || name, { above: html`<a href=${href(["connections"])}>Connections</a>`, note: item?.user_provided_name ? name : nothing, tools: item?.name && mayClose(context.user, item) ? html`<button data-write class="danger" @click=${close}>Force close …</button>` : nothing })}
      ${loaded(item, (details) => html`
        ${facts([
          ["State", connectionState(details)],
          ["Protocol", details.protocol],
          ["User name", details.user],
          ["Virtual host", details.vhost],
          ["Node", details.node],
          ["Connected at", time(details.connected_at)],
          ["From client", html`${dataRate(details.recv_oct_details)} <small>${bytes(details.recv_oct)} total</small>`],
          ["To client", html`${dataRate(details.send_oct_details)} <small>${bytes(details.send_oct)} total</small>`],
          ["TLS", details.ssl ? `${details.ssl_protocol}, ${details.ssl_cipher}` : "no"],
          ["Heartbeat", `${details.timeout} s`],
          ["Frame max", bytes(details.frame_max)],
          ...(details.peer_cert_subject ? [/** @type {[string, string]} */ (["Peer certificate subject", details.peer_cert_subject])] : []),
        ])}
        ${details.protocol === "stream" ? html`${publishersCard(publishers, "connection")}${consumersCard(consumers, "connection")}` : card("Channels", loaded(channels, (page) => table({ label: "channels", columns: channelColumns.filter(({ key }) => key !== "connection"), rows: page.items, params: context.route.params, set: context.set, key: (/** @type {any} */ channel) => channel.name, empty: empty("No channels") })), { tools: channels?.page_count > 1 ? pager(channels, "channel", context.set) : nothing })}
        ${card("Client properties", pairs(details.client_properties))}
      `)}
    `,
  };
}
