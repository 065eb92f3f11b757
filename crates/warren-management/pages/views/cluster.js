// @ts-check
// The Cluster page: the nodes, their shards, and the failures that the cluster tolerates.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { send } from "../core/api.js";
import { bytes, count, duration, plural } from "../core/format.js";
import { path } from "../core/route.js";
import { openDialog } from "../ui/dialog.js";
import { bar, card, empty, facts, head, loaded, state } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { unhealthyState } from "./overview.js";
import { byZone, movesCard, shardsCard } from "./shards.js";

/** @typedef {import("./shards.js").Shard} Shard */

const ACTIONS = /** @type {const} */ ({
  drain: ["Drain", "The node transfers its leaderships, and any replicas that other nodes can take. Its clients stay connected. Drain a node before maintenance."],
  undrain: ["Undrain", "The node receives replicas and leaderships again."],
  remove: ["Remove", "The node leaves the cluster permanently. Other nodes take over its replicas if they can."],
  replace: ["Replace", "The node is removed, but only if another node can take over its replicas. Start the new node first."],
});

/** @param {any} node */
const drainState = (node) =>
  node.moving
    ? `Draining: ${plural(node.moving, "replica")} left`
    : node.shards_led
      ? `Draining: ${plural(node.shards_led, "leadership")} left`
      : "Drained";

/** @param {any} node
 * @param {any[]} nodes */
const nodeState = (node, nodes) =>
  !node.running
    ? state("bad", "Unreachable")
    : node.duty === "leaving"
      ? state("warn", `Leaving: ${plural(node.replicas, "replica")} left`)
      : node.duty === "drained"
        ? state("calm", drainState(node))
        : node.moving
          ? state("calm", `${plural(node.moving, "replica")} moving`)
          : (unhealthyState(node, nodes) ?? state("good", "Running"));

/** The progress of a drain or a removal. A replica that no other node can take stays, and is no work left to do.
 * @param {any} node
 * @param {number} total */
function moveProgress({ moving, replicas, duty }, total) {
  if (moving === 0) return duty === "drained" && replicas > 0 ? html`<p class="note">It keeps ${plural(replicas, "replica")}, which no other node can take.</p>` : nothing;
  return html`<div class="gauge"><span>Replicas moved</span><b>${count(total - moving)} of ${count(total)}</b>${bar(total - moving, total, { warn: 2, label: "replicas moved" })}</div>`;
}

/** A long host name may wrap, but the port stays on one line. @param {string} text */
function address(text) {
  const colon = text.lastIndexOf(":");
  return colon < 0 ? text : html`<span class="address">${text.slice(0, colon)}<span class="port">${text.slice(colon)}</span></span>`;
}

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function cluster(context) {
  const [, requested] = context.route.parts;
  const isAdministrator = context.user.tags.includes("administrator");
  /** The most replicas that each drained node has had left to move, for the progress bar. @type {Map<string, number>} */
  const before = new Map();
  /** @param {any} node
   * @param {keyof typeof ACTIONS} change */
  const confirmAction = async (node, change) => {
    const [action, description] = ACTIONS[change];
    const isFinal = change === "remove" || change === "replace";
    const options = { title: `${action} ${node.name}?`, body: html`<p>${description}</p>`, action, danger: isFinal, confirmation: isFinal ? node.name : "", done: `${action} started for ${node.name}` };
    const address = path("warren", "nodes", node.name, change);
    const succeeded = await (change === "undrain" ? openDialog({ ...options, run: () => send("POST", address) }) : openPlanDialog({ ...options, request: () => ["POST", address] }));
    if (succeeded) context.reload();
  };
  return {
    title: "Cluster",
    watches: () => ["/nodes", "/warren/shards", "/warren/redundancy"],
    update: ([nodes]) => {
      for (const { name, duty, moving } of Array.isArray(nodes) ? nodes : []) before.set(name, duty === "full" ? 0 : Math.max(before.get(name) ?? 0, moving));
    },
    view: ([nodes, shards, redundancy]) => html`
      ${head("Cluster", { note: Array.isArray(shards) && Array.isArray(nodes) ? html`<span class="verdicts">${summary(shards, nodes)} ${tolerance(redundancy)}</span>` : nothing })}
      ${loaded(nodes, (/** @type {any[]} */ list) => requested && !list.some(({ name }) => name === requested) ? empty("Not found", `The cluster has no node ${requested}.`) : html`<div class="nodes">${(requested ? list.filter(({ name }) => name === requested) : [...list].sort(byZone)).map((node) => card(node.name, html`
        ${node.duty === "full" ? nothing : moveProgress(node, before.get(node.name) ?? 0)}
        ${facts([
          ["Shard leaders", count(node.shards_led)],
          ["Replicas", count(node.replicas)],
          ["Metadata role", node.metadata_leader ? "leader" : node.metadata_voter ? "voter" : "learner"],
          ...(node.zone ? [/** @type {[string, string]} */ (["Zone", node.zone])] : []),
          ["Address", address(node.address)],
          ...(node.uptime ? [/** @type {[string, string]} */ (["Uptime", duration(node.uptime)]), /** @type {[string, string]} */ (["Memory", bytes(node.mem_used)]), /** @type {[string, string]} */ (["Disk space", `${bytes(node.disk_free)} free`])] : []),
        ])}
        ${isAdministrator
          ? html`<div class="tools">${(node.duty === "full" ? /** @type {const} */ (["drain", "replace", "remove"]) : /** @type {const} */ (["undrain", "remove"])).map((change) => html`<button class=${change === "remove" ? "danger" : ""} @click=${() => confirmAction(node, change)}>${ACTIONS[change][0]} …</button>`)}</div>`
          : nothing}
      `, { tools: nodeState(node, list), kind: "node" }))}</div>`)}
      ${loaded(shards, (/** @type {Shard[]} */ list) => html`${movesCard(list)}${shardsCard(list, Array.isArray(nodes) ? nodes : [], context)}`)}
    `,
  };
}

/** @param {Shard[]} shards
 * @param {any[]} nodes */
function summary(shards, nodes) {
  // A failed leader stays listed until its successor is elected.
  const leaderless = shards.filter(({ leader }) => !nodes.some(({ name, running }) => running && name === leader)).length;
  const moving = shards.filter(({ settled }) => !settled).length;
  if (leaderless) return state("bad", `${plural(leaderless, "shard")} without a leader: an election is in progress, or a majority of replicas is unavailable`);
  if (moving) return state("calm", `${plural(moving, "shard")} moving`);
  return state("good", "All shards have a leader");
}

/** @param {any} redundancy the response to `/warren/redundancy` */
function tolerance(redundancy) {
  if (!redundancy?.limited_by) return nothing;
  const { tolerated_failures: failures, text } = redundancy;
  return state(failures === null ? "bad" : failures === 0 ? "warn" : "good", text);
}
