// @ts-check
// The dialog that publishes a message.

import { html } from "../vendor/lit-html/lit-html.js";
import { send } from "../core/api.js";
import { exchangeInPath, path } from "../core/route.js";
import { openDialog, notify } from "../ui/dialog.js";
import { tableField, parseTable } from "./create.js";

const PROPERTIES = /** @type {[name: string, description: string][]} */ ([
  ["content_type", "MIME type, such as application/json"],
  ["priority", "0 to 255"],
  ["expiration", "Message TTL, in milliseconds"],
  ["correlation_id", "Matches a reply to its request"],
  ["reply_to", "Queue for the reply"],
  ["message_id", "Application-defined message ID"],
  ["type", "Application-defined message type"],
]);

/** @param {import("../app.js").Context} context
 * @param {string} vhost
 * @param {string} exchange
 * @param {string} [key] */
export async function publishDialog(context, vhost, exchange, key = "") {
  const succeeded = await openDialog({
    title: exchange === "" ? `Publish to ${key}` : `Publish to ${exchange}`,
    body: html`
      ${exchange === "" ? html`<input type="hidden" name="key" value=${key} />` : html`<label>Routing key <input name="key" value=${key} /></label>`}
      <label>Payload <textarea name="payload" rows="6" spellcheck="false"></textarea></label>
      <label class="check"><input type="checkbox" name="persistent" checked /> Persistent</label>
      ${tableField("Headers", "headers", [])}
      ${tableField("Properties", "properties", PROPERTIES)}
    `,
    action: "Publish message",
    run: async ({ key = "", payload, persistent, headers = "", properties = "" }) => {
      const all = { ...parseTable(properties), headers: parseTable(headers), delivery_mode: persistent === "on" ? 2 : 1 };
      // These properties are strings, even if they look like numbers.
      for (const name of ["expiration", "correlation_id", "message_id", "type", "reply_to", "content_type"]) if (name in all) Object.assign(all, { [name]: String(/** @type {any} */ (all)[name]) });
      const body = { routing_key: key, payload, payload_encoding: "string", properties: all };
      const { routed } = await send("POST", path("exchanges", vhost, exchangeInPath(exchange), "publish"), body);
      if (!routed) throw new Error("Message published, but not routed.");
      notify("Message published");
    },
  });
  if (succeeded) context.reload();
}
