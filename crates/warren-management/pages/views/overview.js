// @ts-check
// The overview page: queued messages, message rates, backlogs and node health.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { bytes, change, count, duration, rate, plural } from "../core/format.js";
import { isMajorityLost } from "../core/majority.js";
import { isReadOnly } from "../core/role.js";
import { href } from "../core/route.js";
import { RANGES, Samples } from "../core/samples.js";
import { exportDefinitions, importDefinitions } from "./definitions.js";
import { problemsCard } from "./problems.js";
import { standbyCard } from "./standby.js";
import { bar, card, empty, facts, head, loaded, state } from "../ui/parts.js";

/** @typedef {import("../app.js").Context} Context */

const DEPTH = [
  { name: "messages_ready", label: "Ready", colour: "ready" },
  { name: "messages_unacknowledged", label: "Unacked", colour: "unacked" },
];
const RATES = [
  { name: "publish", label: "Publish", colour: "in" },
  { name: "deliver_get", label: "Deliver / get", colour: "out" },
  { name: "ack", label: "Consumer ack", colour: "ack" },
];
const GROWING = "/warren/queues?only=grows&sort=messages_details.rate&sort_reverse=true&page=1&page_size=5";
const WAITING = "/warren/queues?only=unconsumed&sort=messages_ready&sort_reverse=true&page=1&page_size=5";

/** The time range selector. The choice is stored in the URL.
 * @param {Context} context
 * @param {Samples} samples
 * @param {number} retention the seconds of history that the server keeps. Longer ranges are not offered. */
export function ranges(context, samples, retention = Infinity) {
  const requested = Math.min(Number(context.route.params.get("range")) || 600, retention);
  void samples.show(requested);
  return html`<div class="choice" role="group" aria-label="time range">
    ${RANGES.filter(([, seconds]) => seconds <= retention).map(([label, seconds]) => html`<button aria-pressed=${seconds === requested} @click=${() => context.set({ range: seconds === 600 ? "" : String(seconds) })}>${label}</button>`)}
  </div>`;
}

/** @param {Context} context
 * @returns {import("../app.js").View} */
export function overview(context) {
  const isMonitor = context.user.tags.some((tag) => tag === "administrator" || tag === "monitoring");
  const isAdministrator = context.user.tags.includes("administrator");
  const samples = new Samples("/overview", DEPTH, RATES, context.refresh);
  /** Sorts nodes by name, with unreachable nodes first. @param {any[]} nodes */
  const sorted = (nodes) => [...nodes].sort((item, other) => Number(item.running) - Number(other.running) || item.name.localeCompare(other.name));
  return {
    title: "Overview",
    watches: () => ["/overview", GROWING, WAITING, ...(isMonitor ? ["/nodes", "/standby"] : [])],
    update: ([all]) => all?.backlog && samples.add(all),
    view: ([all, growing, waiting, nodes, standby]) => html`
      ${head("Overview", {
        tools: isAdministrator
          ? html`<button @click=${exportDefinitions}>Export definitions</button><button data-write @click=${() => importDefinitions(context.reload)}>Import definitions …</button>`
          : nothing,
      })}
      ${problemsCard(context.health()?.problems)}
      ${standbyCard(standby)}
      ${loaded(all, ({ object_totals: total, churn_rates: churn, backlog, queue_totals: stored }) => html`
        <nav class="totals" aria-label="global counts">
          ${[["queues", total.queues], ["exchanges", total.exchanges], ["connections", total.connections], ["channels", total.channels], ["consumers", total.consumers]].map(
            ([name, number]) => html`<a href=${href([name])}><b>${count(number)}</b> ${name}</a>`,
          )}
        </nav>
        <div class="columns">
          ${card("Queued messages", html`<warren-plot .plot=${samples.plot(DEPTH, count)}></warren-plot>${backlogNote(backlog, stored)}`, { tools: ranges(context, samples) })}
          ${card("Message rates", html`<warren-plot .plot=${samples.plot(RATES, rate)}></warren-plot>`)}
        </div>
        ${isReadOnly() ? nothing : html`<div class="columns">
          ${card("Growing queues", queueList(growing, ({ messages, messages_details }) => html`${count(messages)} <span class="grows">${change(messages_details?.rate)}</span>`, noneOrUnknown(backlog, "No queues are growing")), {
            tools: html`<a href=${href(["queues"], { only: "grows", sort: "messages_details.rate", sort_reverse: "true" })}>View all</a>`,
          })}
          ${card("Backlogs without consumers", queueList(waiting, ({ messages_ready }) => html`${plural(messages_ready, "message")}`, noneOrUnknown(backlog, "All queues with messages have consumers")), {
            tools: html`<a href=${href(["queues"], { only: "unconsumed", sort: "messages_ready", sort_reverse: "true" })}>View all</a>`,
          })}
        </div>`}
        ${isMonitor ? loaded(nodes, (list) => html`<div class="nodes">${sorted(list).map((node) => nodeCard(node, list))}</div>`) : nothing}
        ${card("Churn statistics", facts([
          ["Connections created", rate(churn?.connection_created_details.rate)],
          ["Connections closed", rate(churn?.connection_closed_details.rate)],
          ["Channels created", rate(churn?.channel_created_details.rate)],
          ["Queues created", rate(churn?.queue_created_details.rate)],
          ["Queues deleted", rate(churn?.queue_deleted_details.rate)],
        ]), { note: "high churn often means that a client opens a connection or channel for each message" })}
      `)}
    `,
  };
}

/** Relates the chart to the total in the sidebar, and to the sum over all queues.
 * @param {any} backlog absent if a node of an older release responded
 * @param {any} stored */
function backlogNote(backlog, stored) {
  if (!backlog) return nothing;
  if (backlog.messages === undefined) return html`<p class="note">The totals are unknown, because some queues do not respond.</p>`;
  const retrying = backlog.messages - backlog.messages_ready - backlog.messages_unacknowledged;
  const retained = stored.messages - backlog.messages;
  return html`${retrying > 0 ? html`<p class="note">Also queued: ${plural(retrying, "message")} waiting for a retry.</p>` : nothing}
    ${retained > 0 ? html`<p class="note">Not counted: ${plural(retained, "message")} kept in streams.</p>` : nothing}`;
}

/** An empty list of queues is good news only if all queues have responded.
 * @param {any} backlog
 * @param {string} none */
const noneOrUnknown = (backlog, none) => (backlog?.messages === undefined ? "Unknown: some queues do not respond" : none);

/** @param {any} found
 * @param {(queue: any) => unknown} describe
 * @param {string} none */
const queueList = (found, describe, none) =>
  loaded(found, ({ items }) =>
    items.length === 0
      ? empty(none)
      : html`<ul class="list">
          ${items.map((/** @type {any} */ queue) => html`<li><a href=${href(["queues", queue.vhost, queue.name])}><b>${queue.name}</b>${queue.vhost === "/" ? nothing : html` <small>${queue.vhost}</small>`}</a><span>${describe(queue)}</span></li>`)}
        </ul>`,
  );

/** @type {Record<string, string>} */
const HEALTH_ISSUE_LABELS = { low_disk: "Low disk space", low_memory: "Low memory", slow_disk: "Slow disk", slow_node: "Slow to respond", cut_off: "Partitioned", halted_shard: "Halted shard", reverted_disk: "Reverted disk", diverged: "Diverged", corrupt_store: "Corrupt store", clock_skew: "Clock skew", split_cluster: "Split cluster", missing_members: "Members missing" };

/** The state of a reachable node that must not look healthy, or `null`.
 * @param {any} node
 * @param {any[]} nodes */
export function unhealthyState(node, nodes) {
  if (isMajorityLost(nodes)) return state("bad", "No majority");
  if (node.troubles.length > 0) return state("bad", HEALTH_ISSUE_LABELS[node.troubles[0].kind] ?? "Unhealthy");
  return node.uptime > 0 ? null : state("warn", "Not responding");
}

/** @param {any} node
 * @param {any[]} nodes */
function nodeCard(node, nodes) {
  const severity = !node.running ? state("bad", "Unreachable") : (unhealthyState(node, nodes) ?? (node.being_drained ? state("calm", node.duty) : state("good", "Running")));
  const known = node.running && node.uptime > 0;
  const used = node.disk_free_limit && node.disk_free ? node.disk_free_limit / node.disk_free : 0;
  return card(node.name, known
    ? html`
        ${node.troubles.map((/** @type {any} */ issue) => html`<p class="issue">${issue.text}</p>`)}
        <div class="gauge"><span>Memory</span><b>${bytes(node.mem_used)}</b>${bar(node.mem_used, node.mem_limit, { label: `memory: ${bytes(node.mem_used)} of ${bytes(node.mem_limit)}` })}<small>${bytes(node.mem_limit)} high watermark</small></div>
        <div class="gauge"><span>Disk space</span><b>${bytes(node.disk_free)} free</b>${bar(used, 1, { label: `disk: ${bytes(node.disk_free)} free, limit ${bytes(node.disk_free_limit)}` })}<small>${bytes(node.disk_free_limit)} low watermark</small></div>
        <div class="gauge"><span>File descriptors</span><b>${count(node.fd_used)}</b>${bar(node.fd_used, node.fd_total, { label: `file descriptors: ${node.fd_used} of ${node.fd_total}` })}<small>${plural(node.sockets_used, "connection")}, uptime ${duration(node.uptime)}</small></div>
      `
    : empty("No statistics available", "Its queues stay available while a majority of their replicas is online."), { tools: severity, kind: "node" });
}
