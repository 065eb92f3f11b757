// @ts-check
// The status of shovels and federation links.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { hasTag } from "../core/access.js";
import { ONLY_NEW, get, send } from "../core/api.js";
import { UNKNOWN, plural } from "../core/format.js";
import { maskPasswords } from "../core/passwords.js";
import { path } from "../core/route.js";
import { openDialog } from "../ui/dialog.js";
import { card, empty, head, loaded, state } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { table } from "../ui/table.js";
import { vhostField } from "./create.js";

/** @typedef {{ name: string, vhost: string, node?: string, state: string, reason?: string, blocked_status?: string, forwarded?: number, remaining?: number | string, src_uri?: string, src_vhost?: string, dest_vhost?: string, src_queue?: string, src_exchange?: string, src_address?: string, dest_uri?: string, dest_queue?: string, dest_exchange?: string, dest_address?: string }} Shovel */
/** @typedef {{ id: string, type: "exchange" | "queue", vhost: string, node?: string, status: string, error?: string, uri?: string, upstream: string, exchange?: string, queue?: string, upstream_exchange?: string, upstream_queue?: string }} Link */

/** @param {string} status
 * @param {string | undefined} reason
 * @param {string} [blocked] */
const linkState = (status, reason, blocked) => html`${
  status === "unknown" ? state("idle", "unknown") : blocked === "blocked" ? state("warn", "blocked") : status === "running" ? state("good", "running") : status === "starting" ? state("calm", "starting") : state("bad", "not running")
}${reason ? html`<small>${reason}</small>` : nothing}`;

/** One endpoint of a link. Its URI is known only while the link is running.
 * @param {unknown} what
 * @param {string | undefined} uri
 * @param {string | undefined} vhost */
const end = (what, uri, vhost) => html`<b>${what}</b>${vhost === undefined ? nothing : html`<small>in ${vhost}</small>`}${uri === undefined ? nothing : html`<small>${uri.startsWith("amqp:///") || uri === "amqp://" ? "this cluster" : uri}</small>`}`;

/** Describes a shovel by its definition, for a policymaker who may not see its state.
 * @param {any} parameter
 * @returns {Shovel} */
function withoutStatus({ name, vhost, value }) {
  const fields = Object.entries(/** @type {object} */ (maskPasswords(value))).map(([key, item]) => [key.replaceAll("-", "_"), [item].flat().join(", ")]);
  return { ...Object.fromEntries(fields), name, vhost, state: "unknown" };
}

/** A URI without a path means the virtual host `/`, whichever one the shovel belongs to.
 * @param {string} vhost */
const localUri = (vhost) => `amqp:///${encodeURIComponent(vhost)}`;

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function links(context) {
  const [mayChange, seesStatus] = [hasTag(context.user, "policymaker"), hasTag(context.user, "monitoring")];
  const create = async () => {
    const vhosts = await get("/vhosts?columns=name");
    const succeeded = await openDialog({
      title: "Add a new shovel",
      body: ({ vhost = "/" }) => html`
        ${vhostField(undefined, vhosts)}
        <label>Name <input name="name" required autocomplete="off" /></label>
        <div class="two">
          <label>Source URI <input name="source" required spellcheck="false" value=${localUri(vhost)} /></label>
          <label>Source queue <input name="from" required autocomplete="off" /></label>
        </div>
        <div class="two">
          <label>Destination URI <input name="destination" required spellcheck="false" value=${localUri(vhost)} /></label>
          <label>Destination queue <input name="to" required autocomplete="off" /></label>
        </div>
        <label>Auto-delete <select name="end"><option value="never">Never</option><option value="queue-length">After initial length transferred</option></select></label>
        <p class="effect"><code>${localUri(vhost)}</code> means the virtual host <b>${vhost}</b> of this cluster. For another broker, use <code>amqp://user:password@host/vhost</code>. A URI without a path means the virtual host <b>/</b>.</p>
      `,
      action: "Add shovel",
      run: ({ vhost = "/", name = "", source, from, destination, to, end }) =>
        send("PUT", path("parameters", "shovel", vhost, name), {
          value: { "src-uri": source, "src-queue": from, "dest-uri": destination, "dest-queue": to, "src-delete-after": end },
        }, ONLY_NEW),
      done: "Shovel added",
    });
    if (succeeded) context.reload();
  };
  /** @param {string} title
   * @param {string} address */
  const restart = async (title, address) => {
    if (await openDialog({ title, action: "Restart", run: () => send("DELETE", address), done: "Restarting" })) context.reload();
  };
  /** @param {string} vhost
   * @param {string} name */
  const remove = async (vhost, name) => {
    const succeeded = await openPlanDialog({ title: `Delete shovel ${name}?`, action: "Delete", danger: true, request: () => ["DELETE", path("shovels", "vhost", vhost, name)], done: "Shovel deleted" });
    if (succeeded) context.reload();
  };
  return {
    title: "Shovels and federation",
    watches: () => (seesStatus ? ["/shovels", "/federation-links"] : ["/parameters/shovel"]),
    view: ([shovels, federation]) => html`
      ${head("Shovels and federation", { tools: mayChange ? html`<button data-write class="main" @click=${create}>Add a new shovel</button>` : nothing })}
      ${card("Shovels", loaded(shovels, (/** @type {Shovel[]} */ all) => table({
        label: "shovels",
        rows: seesStatus ? all : all.map(withoutStatus),
        key: ({ vhost, name }) => JSON.stringify([vhost, name]),
        empty: empty("No shovels", "A shovel moves messages between queues, in this cluster or on other brokers."),
        columns: [
          { key: "name", label: "Name", cell: ({ name, vhost }) => html`<b>${name}</b>${vhost === "/" ? nothing : html`<small>${vhost}</small>`}` },
          { key: "state", label: "State", cell: (item) => linkState(item.state, item.reason, item.blocked_status) },
          { key: "from", label: "Source", cell: (item) => end(item.src_queue ?? item.src_exchange ?? item.src_address, item.src_uri, item.src_vhost) },
          { key: "to", label: "Destination", cell: (item) => end(item.dest_queue ?? item.dest_exchange ?? item.dest_address ?? "original exchange", item.dest_uri, item.dest_vhost) },
          { key: "moved", label: "Forwarded", number: true, cell: ({ forwarded = 0, remaining }) => html`${seesStatus ? forwarded.toLocaleString() : UNKNOWN}${typeof remaining === "number" ? html`<small>${plural(remaining, "message")} remaining</small>` : nothing}` },
          { key: "node", label: "Node", wide: true, cell: ({ node }) => node ?? nothing },
          { key: "tools", label: "", cell: ({ vhost, name }) => (mayChange ? html`<div class="tools"><button data-write class="quiet" @click=${() => restart(`Restart ${name}?`, path("shovels", "vhost", vhost, name, "restart"))}>Restart …</button><button data-write class="quiet" @click=${() => remove(vhost, name)}>Delete …</button></div>` : nothing) },
        ],
      })))}
      ${card("Federation links", !seesStatus ? empty("The state of links needs the monitoring tag") : loaded(federation, (/** @type {Link[]} */ all) => table({
        label: "federation links",
        rows: all,
        key: ({ id, vhost }) => JSON.stringify([vhost, id]),
        empty: empty("No federation links", "To federate an exchange or a queue, define an upstream and a policy that uses it."),
        columns: [
          { key: "name", label: "Exchange / queue", cell: ({ type, exchange, queue, vhost }) => html`<b>${exchange ?? queue}</b><small>${type}${vhost === "/" ? "" : ` in ${vhost}`}</small>` },
          { key: "state", label: "State", cell: ({ status, error }) => linkState(status, error) },
          { key: "upstream", label: "Upstream", cell: (item) => html`<b>${item.upstream}</b><small>${item.upstream_exchange ?? item.upstream_queue} at ${item.uri}</small>` },
          { key: "node", label: "Node", wide: true, cell: ({ node }) => node ?? nothing },
          { key: "tools", label: "", cell: ({ vhost, id, node = "any", upstream }) => (mayChange ? html`<div class="tools"><button data-write class="quiet" @click=${() => restart(`Restart the link to ${upstream}?`, path("federation-links", "vhost", vhost, id, node, "restart"))}>Restart …</button></div>` : nothing) },
        ],
      })))}
    `,
  };
}
