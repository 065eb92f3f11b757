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
const NUMERIC_PROPERTIES = ["delivery_mode", "priority", "timestamp"];
const KNOWN_PROPERTIES = [...PROPERTIES.map(([name]) => name), "content_encoding", "delivery_mode", "timestamp", "user_id", "app_id", "cluster_id"];

/** Parses the lines of properties. The API would drop an unknown one, as RabbitMQ's does.
 * @param {string} text */
function parseProperties(text) {
  const canonical = (/** @type {string} */ name) => name.toLowerCase().replaceAll("-", "_");
  const properties = Object.entries(parseTable(text, (name) => !NUMERIC_PROPERTIES.includes(canonical(name))));
  const [unknown] = properties.find(([name]) => !KNOWN_PROPERTIES.includes(canonical(name))) ?? [];
  if (unknown) throw new Error(`${unknown} is not a property. Put it under Headers, or use one of ${KNOWN_PROPERTIES.join(", ")}.`);
  return Object.fromEntries(properties.map(([name, value]) => [canonical(name), value]));
}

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
      <label>Encoding <select name="encoding"><option value="string">Text (UTF-8)</option><option value="base64">Base64</option></select></label>
      <label class="check"><input type="checkbox" name="persistent" checked /> Persistent</label>
      ${tableField("Headers", "headers", [])}
      ${tableField("Properties", "properties", PROPERTIES)}
    `,
    action: "Publish message",
    run: async ({ key = "", payload = "", encoding, persistent, headers = "", properties = "" }) => {
      const all = { delivery_mode: persistent === "on" ? 2 : 1, ...parseProperties(properties), headers: parseTable(headers) };
      const body = { routing_key: key, payload: encoding === "base64" ? payload.replace(/\s/g, "") : payload, payload_encoding: encoding, properties: all };
      const { routed } = await send("POST", path("exchanges", vhost, exchangeInPath(exchange), "publish"), body);
      if (!routed) throw new Error("Message published, but not routed.");
      notify("Message published");
    },
  });
  if (succeeded) context.reload();
}
