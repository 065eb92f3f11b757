// @ts-check
// The first look: does something pile up, is something wrong, and how was it before.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { bytes, change, count, duration, rate, several } from "../core/format.js";
import { href } from "../core/route.js";
import { RANGES, Samples } from "../core/samples.js";
import { exportDefinitions, importDefinitions } from "./definitions.js";
import { bar, card, empty, facts, head, loaded, state } from "../ui/parts.js";

/** @typedef {import("../app.js").Context} Context */

const DEPTH = [
  { name: "messages_ready", label: "Ready", colour: "ready" },
  { name: "messages_unacknowledged", label: "Unacknowledged", colour: "unacked" },
];
const RATES = [
  { name: "publish", label: "Published", colour: "in" },
  { name: "deliver_get", label: "Delivered", colour: "out" },
  { name: "ack", label: "Acknowledged", colour: "ack" },
];
const GROWING = "/warren/queues?only=grows&sort=messages_details.rate&sort_reverse=true&page=1&page_size=5";
const WAITING = "/warren/queues?only=unconsumed&sort=messages_ready&sort_reverse=true&page=1&page_size=5";

/** The ranges as buttons; the address remembers the choice.
 * @param {Context} here
 * @param {Samples} samples */
export function ranges(here, samples) {
  const wanted = Number(here.route.params.get("range")) || 600;
  void samples.show(wanted);
  return html`<div class="choice" role="group" aria-label="time range">
    ${RANGES.map(([label, seconds]) => html`<button aria-pressed=${seconds === wanted} @click=${() => here.set({ range: seconds === 600 ? "" : String(seconds) })}>${label}</button>`)}
  </div>`;
}

/** @param {Context} here
 * @returns {import("../app.js").View} */
export function overview(here) {
  const isMonitor = here.user.tags.some((tag) => tag === "administrator" || tag === "monitoring");
  const isAdministrator = here.user.tags.includes("administrator");
  const samples = new Samples("/overview", DEPTH, RATES, here.refresh);
  /** Which nodes' parts are of interest: of many, only those. @param {any[]} nodes */
  const sorted = (nodes) => [...nodes].sort((one, other) => Number(one.running) - Number(other.running) || one.name.localeCompare(other.name));
  return {
    title: "Overview",
    watches: () => ["/overview", GROWING, WAITING, ...(isMonitor ? ["/nodes"] : [])],
    update: ([all]) => all?.queue_totals && samples.add(all),
    view: ([all, growing, waiting, nodes]) => html`
      ${head("Overview", {
        tools: isAdministrator
          ? html`<button @click=${exportDefinitions}>Export definitions</button><button @click=${() => importDefinitions(here.again)}>Import …</button>`
          : nothing,
      })}
      ${loaded(all, ({ object_totals: total, churn_rates: churn }) => html`
        <nav class="totals" aria-label="everything there is">
          ${[["queues", total.queues], ["exchanges", total.exchanges], ["connections", total.connections], ["channels", total.channels], ["consumers", total.consumers]].map(
            ([name, number]) => html`<a href=${href([name])}><b>${count(number)}</b> ${name}</a>`,
          )}
        </nav>
        <div class="columns">
          ${card("Messages in queues", html`<warren-plot .plot=${samples.plot(DEPTH, count)}></warren-plot>`, { tools: ranges(here, samples) })}
          ${card("Messages on their way", html`<warren-plot .plot=${samples.plot(RATES, rate)}></warren-plot>`)}
        </div>
        <div class="columns">
          ${card("Piling up", queueList(growing, ({ messages, messages_details }) => html`${count(messages)} <span class="grows">${change(messages_details?.rate)}</span>`, "No queue grows"), {
            tools: html`<a href=${href(["queues"], { only: "grows", sort: "messages_details.rate", sort_reverse: "true" })}>All</a>`,
          })}
          ${card("Waiting for a consumer", queueList(waiting, ({ messages_ready }) => html`${several(messages_ready, "message")}`, "Every queue with messages has a consumer"), {
            tools: html`<a href=${href(["queues"], { only: "unconsumed", sort: "messages_ready", sort_reverse: "true" })}>All</a>`,
          })}
        </div>
        ${isMonitor ? loaded(nodes, (list) => html`<div class="nodes">${sorted(list).map(nodeCard)}</div>`) : nothing}
        ${card("Coming and going", facts([
          ["Connections opened", rate(churn.connection_created_details.rate)],
          ["Connections closed", rate(churn.connection_closed_details.rate)],
          ["Channels opened", rate(churn.channel_created_details.rate)],
          ["Queues created", rate(churn.queue_created_details.rate)],
          ["Queues deleted", rate(churn.queue_deleted_details.rate)],
        ]), { note: "many of these mean that a client opens a new one for each message" })}
      `)}
    `,
  };
}

/** @param {any} found
 * @param {(queue: any) => unknown} says
 * @param {string} none */
const queueList = (found, says, none) =>
  loaded(found, ({ items }) =>
    items.length === 0
      ? empty(none)
      : html`<ul class="list">
          ${items.map((/** @type {any} */ queue) => html`<li><a href=${href(["queues", queue.vhost, queue.name])}><b>${queue.name}</b>${queue.vhost === "/" ? nothing : html` <small>${queue.vhost}</small>`}</a><span>${says(queue)}</span></li>`)}
        </ul>`,
  );

/** @type {Record<string, string>} */
const troubleNames = { low_disk: "Low on disk", low_memory: "Low on memory", slow_disk: "Slow disk", slow_node: "Answers late", cut_off: "Cut off", split_cluster: "Split cluster", missing_members: "Members missing" };

/** @param {any} node */
function nodeCard(node) {
  const mood = !node.running ? state("bad", "No answer") : node.troubles.length > 0 ? state("bad", troubleNames[node.troubles[0].kind] ?? "Not well") : node.being_drained ? state("calm", node.duty) : state("good", "Running");
  const known = node.running && node.uptime > 0;
  const used = node.disk_free_limit && node.disk_free ? node.disk_free_limit / node.disk_free : 0;
  return card(node.name, known
    ? html`
        ${node.troubles.map((/** @type {any} */ trouble) => html`<p class="trouble">${trouble.text}</p>`)}
        <div class="gauge"><span>Memory</span><b>${bytes(node.mem_used)}</b>${bar(node.mem_used, node.mem_limit, { label: `memory: ${bytes(node.mem_used)} of ${bytes(node.mem_limit)}` })}<small>limit ${bytes(node.mem_limit)}</small></div>
        <div class="gauge"><span>Disk</span><b>${bytes(node.disk_free)} free</b>${bar(used, 1, { label: `disk: ${bytes(node.disk_free)} free, limit ${bytes(node.disk_free_limit)}` })}<small>limit ${bytes(node.disk_free_limit)}</small></div>
        <div class="gauge"><span>Files and sockets</span><b>${count(node.fd_used)}</b>${bar(node.fd_used, node.fd_total, { label: `files: ${node.fd_used} of ${node.fd_total}` })}<small>${several(node.sockets_used, "connection")}, up for ${duration(node.uptime)}</small></div>
      `
    : empty("Nothing is known of it now", "Its queues are served by the others as long as a majority is there."), { tools: mood, kind: "node" });
}
