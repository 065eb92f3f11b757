// @ts-check
// Federation upstreams.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ONLY_NEW, get, send } from "../core/api.js";
import { maskPasswords } from "../core/passwords.js";
import { href, path } from "../core/route.js";
import { openDialog } from "../ui/dialog.js";
import { empty, head, loaded, pairs } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { parseTable, tableField, vhostField } from "./create.js";
import { parameterTools } from "./parameters.js";

const COMPONENT = "federation-upstream";
const SETTINGS = /** @type {[name: string, description: string][]} */ ([
  ["exchange", "Upstream exchange, if its name differs"],
  ["queue", "Upstream queue, if its name differs"],
  ["prefetch-count", "Maximum number of unacknowledged messages"],
  ["reconnect-delay", "Seconds to wait before reconnecting"],
  ["ack-mode", "on-confirm, on-publish or no-ack"],
  ["max-hops", "Maximum number of links that a message may cross"],
  ["expires", "Milliseconds for which the upstream keeps the queue of a disconnected link"],
  ["message-ttl", "Message TTL in that queue, in milliseconds"],
]);

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function upstreams(context) {
  const create = async () => {
    const vhosts = await get("/vhosts?columns=name");
    const succeeded = await openDialog({
      title: "Add a new upstream",
      body: html`
        ${vhostField(undefined, vhosts)}
        <label>Name <input name="name" required autocomplete="off" /></label>
        <label>URI <input name="uri" required autocomplete="off" spellcheck="false" placeholder="amqp://user:password@host/vhost" /></label>
        ${tableField("Settings", "settings", SETTINGS)}
      `,
      action: "Add upstream",
      run: ({ vhost = "/", name = "", uri, settings = "" }) => send("PUT", path("parameters", COMPONENT, vhost, name), { value: { ...parseTable(settings), uri } }, ONLY_NEW),
      done: "Upstream added",
    });
    if (succeeded) context.reload();
  };
  return {
    title: "Federation upstreams",
    watches: () => [path("parameters", COMPONENT)],
    view: ([found]) => html`
      ${head("Federation upstreams", {
        note: html`A <a href=${href(["policies"])}>policy</a> selects the exchanges and queues that use an upstream.`,
        tools: html`<button data-write class="main" @click=${create}>Add a new upstream</button>`,
      })}
      ${loaded(found, (/** @type {import("./parameters.js").Parameter[]} */ all) => table({
        label: "federation upstreams",
        rows: all.map((parameter) => {
          const { uri, ...settings } = /** @type {any} */ (maskPasswords(parameter.value));
          return { ...parameter, uris: [uri].flat(), settings };
        }),
        key: ({ vhost, name }) => JSON.stringify([vhost, name]),
        empty: empty("No upstreams", "An upstream is a broker from which federated exchanges and queues receive messages."),
        columns: [
          { key: "name", label: "Name", cell: ({ name, vhost }) => html`<b>${name}</b>${vhost === "/" ? nothing : html`<small>${vhost}</small>`}` },
          { key: "uri", label: "URI", cell: ({ uris }) => uris.map((uri) => html`<div><code>${uri}</code></div>`) },
          { key: "settings", label: "Settings", cell: ({ settings }) => pairs(settings) },
          { key: "tools", label: "", cell: (upstream) => parameterTools(context, upstream) },
        ],
      }))}
    `,
  };
}
