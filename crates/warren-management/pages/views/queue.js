// @ts-check
// One queue: its charts, effective settings, bindings, consumers and messages.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ApiError, ONLY_NEW, send } from "../core/api.js";
import { bytes, change, count, duration, formatValue, latency, plural, rate } from "../core/format.js";
import { historyTtl, purgeInBatches, trackDeletion, trackPurge } from "../core/history.js";
import { canBrowse, isReadOnly } from "../core/role.js";
import { exchangeInPath, href, path } from "../core/route.js";
import { Samples } from "../core/samples.js";
import { notify, openDialog, reportResult } from "../ui/dialog.js";
import { openJobDialog } from "../ui/job.js";
import { badge, card, empty, facts, head, isAbsent, loaded, notice, state, tabs } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { pager, table } from "../ui/table.js";
import { alterButton, oldDeclarations } from "./alter.js";
import { consumerColumns, consumerKey } from "./consumers.js";
import { listPath } from "./exchanges.js";
import { Groups } from "./groups.js";
import { QueueHistory } from "./history.js";
import { Messages } from "./messages.js";
import { ranges } from "./overview.js";
import { parkedNotice } from "./parked.js";
import { publishDialog } from "./publish.js";
import { features } from "./queues.js";
import { Scheduled } from "./scheduled.js";
import { renderSettings } from "./settings.js";
import { streamPaths, streamTab } from "./streams.js";
import { UndoBanner, offerOnNextPage, undoDeletion, undoPurge } from "./undo.js";

/** @typedef {import("../app.js").Context} Context */

/** How long the server keeps a queue's samples: `QUEUE_RETENTION` in `stats/samples.rs`. */
const RETENTION_SECONDS = 3_600;
const DEPTH = [
  { name: "messages_ready", label: "Ready", colour: "ready" },
  { name: "messages_unacknowledged", label: "Unacked", colour: "unacked" },
];
const RATES = [
  { name: "publish", label: "Publish", colour: "in" },
  { name: "deliver_get", label: "Deliver / get", colour: "out" },
  { name: "ack", label: "Consumer ack", colour: "ack" },
  { name: "redeliver", label: "Redelivered", colour: "ready" },
];

/** @param {Context} context
 * @returns {import("../app.js").View} */
export function queue(context) {
  const [, vhost = "/", name = ""] = context.route.parts;
  const apiPath = path("queues", vhost, name);
  const samples = new Samples(apiPath, DEPTH, RATES, context.refresh);
  const messages = new Messages(context, vhost, name);
  const groups = new Groups(context, apiPath);
  const scheduled = new Scheduled(context, apiPath);
  const queueName = { vhost, name };
  const history = new QueueHistory(context, queueName);
  const invalidateLists = () => [messages, scheduled, history].forEach((list) => list.invalidate());
  const undo = new UndoBanner(context, invalidateLists);
  const tab = () => context.route.params.get("tab") ?? "overview";
  /** @param {number} ttl the queue's `history-ttl` */
  const remove = async (ttl) => {
    /** @type {import("../core/history.js").DeletedQueue[]} */
    let deleted = [];
    const succeeded = await openPlanDialog({
      title: `Delete queue ${name}?`,
      body: html`<p>${ttl ? `The queue keeps a history, so you can restore it for ${duration(ttl)}. Messages that exceed the history's size limit are lost.` : "Its messages are deleted permanently."}</p><label class="check"><input type="checkbox" name="empty" checked /> Only if it is empty</label><label class="check"><input type="checkbox" name="unused" checked /> Only if it has no consumers</label>`,
      action: "Delete",
      danger: true,
      request: ({ empty, unused }) => ["DELETE", `${apiPath}?if-empty=${empty === "on"}&if-unused=${unused === "on"}`],
      run: async (execute) => (deleted = await trackDeletion([queueName], execute)),
      done: "Queue deleted",
    });
    if (!succeeded) return;
    offerOnNextPage(undoDeletion(deleted));
    location.hash = href(["queues"]);
  };
  /** @param {number} ttl the queue's `history-ttl` */
  const purge = async (ttl) => {
    /** @param {Record<string, string>} values
     * @returns {import("../ui/plan.js").Request} */
    const request = ({ delayed }) => ["POST", `${path("warren", "queues", vhost, name)}/purge`, { include_delayed: delayed === "on" }];
    const hasRun = await openJobDialog({
      title: `Purge all ready messages from ${name}?`,
      body: html`<p>Messages that wait for a retry are purged too.${ttl ? ` The queue keeps a history, so you can restore the messages for ${duration(ttl)}, up to the history's size limit.` : ""}</p><label class="check"><input type="checkbox" name="delayed" /> Include scheduled messages</label>`,
      action: "Purge",
      danger: true,
      verb: "purged",
      request,
      run: async (job, values) => {
        const { result: { purged, delayed_left, next }, filter } = await trackPurge(queueName, () => purgeInBatches(request(values), job));
        if (filter) undo.show(undoPurge([{ queue: queueName, filter }], purged));
        notify(`${plural(purged, "message")} purged${next ? ", the rest cancelled" : ""}${delayed_left ? `, ${count(delayed_left)} scheduled left` : ""}`, next ? "bad" : "good");
      },
    });
    if (!hasRun) return;
    invalidateLists();
    context.reload();
  };
  const pause = async () => {
    const succeeded = await openDialog({
      title: `Pause queue ${name}?`,
      body: html`<p>Consumers receive no messages until the queue is resumed. The queue still accepts messages and acknowledgements.</p>`,
      action: "Pause",
      run: () => send("PUT", `${apiPath}/pause`, {}),
      done: "Queue paused",
    });
    if (succeeded) context.reload();
  };
  const resume = async () => {
    if (await reportResult(send("PUT", `${apiPath}/resume`, {}), "Queue resumed")) context.reload();
  };
  /** @param {any} queue */
  const pauseButton = (queue) => {
    if (!queue?.name || queue.type === "stream") return nothing;
    return queue.state === "paused" ? html`<button data-write="configure" class="main" @click=${resume}>Resume</button>` : html`<button data-write="configure" @click=${pause}>Pause …</button>`;
  };
  /** @param {any} queue */
  const tabBar = (queue) => {
    const all = /** @type {[name: string, label: string, isShown: boolean][]} */ ([
      ["overview", "Overview", true],
      ["stream", "Offsets and lag", queue?.type === "stream"],
      ["groups", "Groups", Boolean(queue?.group_by || queue?.groups_held)],
      ["messages", "Messages", true],
      ["scheduled", "Scheduled", true],
      ["history", "History", Boolean(queue?.name) && queue.type !== "stream" && !queue.internal],
    ]);
    const shown = all.filter(([name, , isShown]) => isShown || name === tab());
    return tabs(shown.map(([name, label]) => ({ name, label, href: href(context.route.parts, name === "overview" ? {} : { tab: name }) })), tab());
  };
  /** @param {any} queue
   * @param {any[]} responses */
  const content = (queue, responses) => {
    if (tab() !== "history") history.invalidate();
    if (tab() === "messages" && canBrowse()) return messages.view(queue);
    if (tab() === "history" && canBrowse()) return history.view(queue, responses[0]);
    if (isReadOnly() && tab() !== "overview") return empty("Available on the primary", "Queues do not run on a cluster that refuses clients.");
    if (tab() === "scheduled") return scheduled.view(queue);
    scheduled.invalidate();
    if (tab() === "groups") return groups.view(queue, responses[0]);
    return tab() === "stream" ? streamTab(context, queue, responses) : overview(queue, responses);
  };
  /** A history outlasts its queue. @param {unknown} queue */
  const showsDeletedQueue = (queue) => tab() === "history" && queue instanceof ApiError && queue.status === 404;
  const tabPaths = () => {
    if (tab() === "overview") return [listPath(`${apiPath}/bindings`, context.route.params), `${path("warren", "queues", vhost, name)}/explain`];
    if (tab() === "history") return [history.watched()];
    if (tab() === "groups") return [groups.watched()];
    return tab() === "stream" ? streamPaths(vhost, name) : [];
  };
  return {
    title: name,
    watches: () => [apiPath, ...tabPaths()],
    update: ([queue]) => queue?.name && samples.add(queue),
    view: ([queue, ...others]) => html`
      ${head(name, {
        above: html`<a href=${href(["queues"])}>Queues</a> in ${vhost} · <a href=${href(["timeline"], { vhost, queue: name })}>Recent events</a>`,
        note: queue?.name ? html`${badge(queue.type)} ${features({ ...queue, dead_letters: false, policy_conflict: null })} ${members(queue)}${queue.shard ? html`, in <a href=${href(["queues"], { shard: queue.shard })}>shard ${queue.shard}</a>` : nothing}` : nothing,
        tools: isAbsent(queue) ? nothing : html`<button data-write="publish" @click=${() => publishDialog(context, vhost, "", name)}>Publish message …</button>${alterButton(context, queue)}${pauseButton(queue)}<button data-write="read" @click=${() => purge(historyTtl(queue))}>Purge …</button><button data-write="configure" class="danger" @click=${() => remove(historyTtl(queue))}>Delete …</button>`,
      })}
      ${undo.view()}
      ${queue?.name ? notices(queue) : nothing}
      ${queue?.name ? parkedNotice(queue, () => (invalidateLists(), context.reload())) : nothing}
      ${isAbsent(queue) && !showsDeletedQueue(queue) ? nothing : tabBar(queue)}
      ${loaded(showsDeletedQueue(queue) ? {} : queue, (queue) => content(queue, others))}
    `,
  };

  /** @param {any} queue
   * @param {any[]} responses */
  function overview(queue, [bindings, explanation]) {
    return html`
      ${facts([
        ["Total", html`${count(queue.messages)} <span class=${queue.messages_details?.rate > 0.05 ? "grows" : "steady"}>${change(queue.messages_details?.rate)}</span>`],
        ["Ready", count(queue.messages_ready)],
        ["Unacked", count(queue.messages_unacknowledged)],
        ...waitingFacts(queue),
        ["Oldest ready message", duration(queue.oldest_message_age_ms)],
        ...deliveryWaitFacts(queue.delivery_wait),
        ...(queue.group_by ? [/** @type {[string, string]} */ (["Groups", count(queue.groups)])] : []),
        ["Message bytes", bytes(queue.message_bytes)],
        ["Consumers", count(queue.consumers)],
      ])}
      <div class="columns">
        ${card("Queued messages", html`<warren-plot .plot=${samples.plot(DEPTH, count)}></warren-plot>`, { tools: ranges(context, samples, RETENTION_SECONDS) })}
        ${card("Message rates", html`<warren-plot .plot=${samples.plot(RATES, rate)}></warren-plot>`)}
      </div>
      <div class="columns">
        ${card("Effective settings", loaded(explanation, renderSettings))}
        ${card("Bindings", loaded(bindings, (page) => html`${bindingList(page.items)}${page.page_count > 1 ? pager(page, "binding", context.set) : nothing}`), { tools: html`<button data-write="write" class="quiet" @click=${bind}>Add binding …</button>` })}
      </div>
      ${oldDeclarations(context, queue)}
      ${card("Consumers", table({
        label: "consumers",
        columns: consumerColumns.filter(({ key }) => key !== "queue"),
        rows: queue.consumer_details ?? [],
        key: consumerKey,
        empty: empty(queue.unresponsive_nodes ? "Consumers unknown" : "No consumers"),
      }))}
    `;
  }

  /** @param {any[]} list */
  function bindingList(list) {
    const others = list.filter(({ source }) => source !== "");
    return html`<ul class="list">
      <li><span>(Default exchange binding)</span><code>${name}</code></li>
      ${others.map((item) => html`<li><a href=${href(["exchanges", vhost, exchangeInPath(item.source)])}><b>${item.source}</b></a><span><code>${item.routing_key || "(no routing key)"}</code> ${Object.keys(item.arguments).length ? html`<small>${formatValue(item.arguments)}</small>` : nothing}<button data-write="write" class="quiet" aria-label="unbind ${item.source}" @click=${() => unbind(item)}>×</button></span></li>`)}
    </ul>`;
  }

  async function bind() {
    const succeeded = await openDialog({
      title: `Add binding to ${name}`,
      body: html`<label>From exchange <input name="source" required /></label><label>Routing key <input name="key" /></label>`,
      action: "Bind",
      run: ({ source = "", key }) => send("POST", path("bindings", vhost, "e", source, "q", name), { routing_key: key, arguments: {} }, ONLY_NEW),
      done: "Binding added",
    });
    if (succeeded) context.reload();
  }

  /** @param {any} binding */
  async function unbind({ source, properties_key }) {
    const succeeded = await openPlanDialog({
      title: `Unbind ${name} from ${source}?`,
      action: "Unbind",
      danger: true,
      request: () => ["DELETE", path("bindings", vhost, "e", source, "q", name, properties_key)],
      done: "Binding removed",
    });
    if (succeeded) context.reload();
  }
}

/** The non-zero counts of messages that consumers cannot receive yet. @param {any} queue */
const waitingFacts = ({ messages_delayed, messages_scheduled, messages_held }) =>
  Object.entries({ Retrying: messages_delayed - messages_scheduled, Scheduled: messages_scheduled, Held: messages_held })
    .filter(([, messages]) => messages > 0)
    .map(([label, messages]) => /** @type {[string, string]} */ ([label, count(messages)]));

/** Banners that explain why the queue is not delivering, or is ignoring a policy. @param {any} queue */
const notices = ({ state, messages_ungrouped, policy_conflict }) => html`
  ${state === "paused" ? notice("warn", "Paused", "Consumers receive no messages until the queue is resumed. It still accepts new messages.") : nothing}
  ${policy_conflict ? notice("warn", "Policy conflict", policy_conflict) : nothing}
  ${messages_ungrouped > 0 ? notice("calm", "Regrouping", `${plural(messages_ungrouped, "message")} left to assign to groups. Deliveries resume automatically, and group counts are incomplete until then.`) : nothing}
`;

/** The queue's leader and replica count. @param {any} queue */
const members = ({ leader, members, online }) =>
  members.length > 1
    ? html`${leader ? html`leader <b>${leader}</b>` : state("bad", "no leader")}, ${online.length < members.length ? state("warn", `${online.length} of ${members.length} replicas online`) : `${members.length} replicas`}`
    : html`on ${leader ?? members[0]}`;

/** @param {{ deliveries: number, p50_ms: number, p95_ms: number, p99_ms: number } | undefined} wait
 * @returns {[string, unknown][]} */
function deliveryWaitFacts(wait) {
  if (!wait) return [];
  const help = `Time from arrival to first delivery, for ${plural(wait.deliveries, "message")} in the last one to two minutes`;
  return [["Delivery wait (median)", html`<span title=${help}>${latency(wait.p50_ms)} <span class="steady">p95 ${latency(wait.p95_ms)} · p99 ${latency(wait.p99_ms)}</span></span>`]];
}
