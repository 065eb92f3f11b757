// @ts-check
// The list of queues. The server filters, sorts and paginates it.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { bytes, change, count, duration, rate, plural } from "../core/format.js";
import { purgeInBatches, trackDeletion, trackPurge } from "../core/history.js";
import { isReadOnly } from "../core/role.js";
import { href, path } from "../core/route.js";
import { Selection, openBulkDialog } from "../ui/bulk.js";
import { badge, empty, head, isAbsent, loaded, state } from "../ui/parts.js";
import { chooseColumns, pager, searchField, table } from "../ui/table.js";
import { createQueue } from "./create.js";
import { DeletedQueues } from "./deleted.js";
import { UndoBanner, undoDeletion, undoPurge } from "./undo.js";

/** @typedef {import("../app.js").Context} Context */
/** @typedef {import("../core/history.js").QueueName} QueueName */

/** Proxies commonly limit a request line to 8 KiB. */
const QUERY_MAX_BYTES = 6000;
const FILTERS = /** @type {[name: string, label: string][]} */ ([
  ["grows", "Growing"],
  ["unconsumed", "Backlog without consumers"],
  ["no_consumer", "No consumers"],
  ["dead_letters", "Has DLX"],
  ["paused", "Paused"],
  ["unknown", "Unavailable"],
]);

/** Whether the backlog is growing. Streams and internal queues keep their messages, so they have no backlog.
 * @param {any} queue */
const isGrowing = ({ type, internal, messages_ready, messages_details, message_stats }) =>
  type !== "stream" && !internal && messages_ready > 0 && messages_details?.rate > Math.max(0.05, 0.1 * (message_stats?.publish_details.rate ?? 0));

/** @param {any} queue */
export function queueState(queue) {
  if (isReadOnly()) return state("idle", "Not serving");
  if (queue.messages === undefined) return state("bad", "Unavailable");
  if (queue.paused) return state("warn", "Paused");
  if (queue.online < queue.replicas) return state("warn", `${queue.online} of ${queue.replicas} replicas`);
  if (isGrowing(queue)) return state("warn", "Growing");
  const isActive = queue.message_stats?.publish_details.rate > 0.05 || queue.message_stats?.deliver_get_details.rate > 0.05;
  return isActive ? state("good", "Running") : state("idle", "Idle");
}

/** Badges for a queue's declared properties, and for its scheduled and held messages. @param {any} queue */
export const features = (queue) => html`
  ${queue.durable ? nothing : badge("transient", "Not durable: lost when its node stops")}
  ${queue.auto_delete ? badge("auto-delete", "Deleted when its last consumer is cancelled") : nothing}
  ${queue.exclusive ? badge("exclusive", "Owned by one connection") : nothing}
  ${queue.internal ? badge("internal", "Holds MQTT's retained messages, wills or session state") : nothing}
  ${queue.dead_letters ? badge("DLX", "Has a dead letter exchange") : nothing}
  ${queue.group_by ? badge("grouped", `Grouped by ${queue.group_by}`) : nothing}
  ${queue.messages_scheduled ? badge(`${count(queue.messages_scheduled)} scheduled`, "Messages that are not due yet") : nothing}
  ${queue.messages_held ? badge(`${count(queue.messages_held)} held`, "Messages in groups that a failure has stopped") : nothing}
  ${queue.messages_parked ? badge(`${count(queue.messages_parked)} parked`, "Messages that could not be delivered or forwarded") : nothing}
  ${queue.policy ? badge(queue.policy, "Policy") : nothing}
  ${queue.policy_conflict ? html`<span title=${queue.policy_conflict}>${state("warn", "Policy conflict")}</span>` : nothing}
`;

/** @type {import("../ui/table.js").Column<any>[]} */
const COLUMNS = [
  { key: "name", label: "Name", sort: "name", cell: (queue) => html`<a href=${href(["queues", queue.vhost, queue.name])} title=${queue.name}><b>${queue.name}</b></a>${queue.vhost === "/" ? nothing : html`<small>${queue.vhost}</small>`}${queue.paused ? html`<div class="narrow">${state("warn", "Paused")}</div>` : nothing}` },
  { key: "type", label: "Type", sort: "type", wide: true, cell: (queue) => queue.type },
  { key: "features", label: "Features", wide: true, cell: features },
  { key: "state", label: "State", wide: true, cell: queueState },
  { key: "messages", label: "Total", number: true, sort: "messages", cell: (queue) => count(queue.messages) },
  { key: "ready", label: "Ready", number: true, wide: true, hidden: true, sort: "messages_ready", cell: (queue) => count(queue.messages_ready) },
  { key: "unacked", label: "Unacked", number: true, wide: true, sort: "messages_unacknowledged", cell: (queue) => count(queue.messages_unacknowledged) },
  { key: "age", label: "Oldest", number: true, wide: true, sort: "oldest_message_age_ms", cell: (queue) => duration(queue.oldest_message_age_ms) },
  { key: "growth", label: "Growth", number: true, sort: "messages_details.rate", cell: (queue) => html`<span class=${isGrowing(queue) ? "grows" : "steady"}>${change(queue.messages_details?.rate)}</span>` },
  { key: "in", label: "Incoming", number: true, wide: true, sort: "message_stats.publish_details.rate", cell: (queue) => rate(queue.message_stats?.publish_details.rate) },
  { key: "out", label: "Deliver / get", number: true, wide: true, sort: "message_stats.deliver_get_details.rate", cell: (queue) => rate(queue.message_stats?.deliver_get_details.rate) },
  { key: "consumers", label: "Consumers", number: true, wide: true, sort: "consumers", cell: (queue) => count(queue.consumers) },
  { key: "bytes", label: "Message bytes", number: true, wide: true, hidden: true, sort: "message_bytes", cell: (queue) => bytes(queue.message_bytes) },
  { key: "leader", label: "Leader", wide: true, hidden: true, cell: (queue) => queue.leader ?? "–" },
  { key: "shard", label: "Shard", number: true, wide: true, cell: (queue) => queue.shard ?? "–" },
];

/** The key of a row. Names may contain any separator, so the pair is encoded as JSON.
 * @param {any} queue */
const keyOf = (queue) => JSON.stringify([queue.vhost, queue.name]);

/** Names the queues that are deleted with a queue, so that its plan finds the routes that only they serve.
 * @param {QueueName} queue
 * @param {QueueName[]} queues */
function companions(queue, queues) {
  const names = queues.filter(({ vhost }) => vhost === queue.vhost).map(({ name }) => `with=${encodeURIComponent(name)}`);
  let length = 0;
  return names.filter((name) => (length += name.length + 1) <= QUERY_MAX_BYTES).join("&");
}

/** @param {Context} context
 * @returns {import("../app.js").View} */
export function queues(context) {
  // RabbitMQ's management UI also accepts `#/queues/VHOST`.
  const [, vhost] = context.route.parts;
  const params = () => context.route.params;
  const selected = new Selection();
  const deleted = new DeletedQueues(context);
  const undo = new UndoBanner(context);
  const watched = () => {
    const query = new URLSearchParams({ page: "1", page_size: "100", sort: "vhost" });
    for (const [key, value] of params()) if (key !== "only") query.set(key, value);
    for (const only of params().get("only")?.split(",") ?? []) query.append("only", only);
    if (vhost) query.set("vhost", vhost);
    return `/warren/queues?${query}`;
  };
  /** @param {string} name */
  const toggleFilter = (name) => {
    const only = new Set(params().get("only")?.split(",") ?? []);
    if (!only.delete(name)) only.add(name);
    context.set({ only: [...only].join(","), page: "" });
  };
  /** @param {QueueName[]} queues */
  const bulkOptions = (queues) => ({ noun: "queue", objects: queues, label: (/** @type {QueueName} */ { vhost, name }) => `${name} in ${vhost}`, confirmation: queues.length > 3 ? String(queues.length) : "" });
  /** @param {QueueName[]} queues */
  const purgeAll = (queues) => {
    /** @type {Parameters<typeof undoPurge>[0]} */
    const purges = [];
    /** @param {QueueName} queue
     * @returns {import("../ui/plan.js").Request} */
    const request = ({ vhost, name }) => ["POST", path("warren", "queues", vhost, name, "purge"), {}];
    return openBulkDialog({
      ...bulkOptions(queues),
      title: `Purge all ready messages from ${plural(queues.length, "queue")}?`,
      action: "Purge",
      outcome: "purged",
      request,
      previewed: request,
      run: async (queue, execute, signal) => {
        const { result, filter } = await trackPurge(queue, () => purgeInBatches(request(queue), { execute, signal }));
        if (filter) purges.push({ queue, filter });
        undo.show(undoPurge([...purges]));
        if (result.next) throw new Error(`cancelled after ${plural(result.purged, "message")}`);
      },
    });
  };
  /** @param {QueueName[]} queues */
  const deleteAll = async (queues) => {
    /** @type {QueueName[]} */
    let gone = [];
    const restorable = await trackDeletion(queues, async () => {
      gone = await openBulkDialog({
        ...bulkOptions(queues),
        title: `Delete ${plural(queues.length, "queue")}?`,
        action: "Delete",
        outcome: "deleted",
        request: ({ vhost, name }) => ["DELETE", path("queues", vhost, name)],
        previewed: (queue) => ["DELETE", `${path("queues", queue.vhost, queue.name)}?${companions(queue, queues)}`],
      });
    });
    if (gone.length > 0) undo.show(undoDeletion(restorable));
    return gone;
  };
  /** @param {(queues: QueueName[]) => Promise<QueueName[]>} apply */
  const applyToSelected = async (apply) => {
    const names = [...selected].map((key) => /** @type {[string, string]} */ (JSON.parse(key)));
    for (const queue of await apply(names.map(([vhost, name]) => ({ vhost, name })))) selected.delete(keyOf(queue));
    context.reload();
    context.refresh();
  };
  return {
    title: "Queues",
    watches: () => [watched(), deleted.watched(), ...(vhost ? [`${path("vhosts", vhost)}?columns=name`] : [])],
    update: ([, recentlyDeleted]) => deleted.update(recentlyDeleted),
    view: ([found, recentlyDeleted, ownVhost]) => {
      if (isAbsent(ownVhost)) return html`${head("Queues", { above: vhost })}${loaded(ownVhost, () => nothing)}`;
      /** @type {string[]} */
      const vhosts = found?.vhosts ?? [];
      selected.follow(params());
      const { columns, chooser } = chooseColumns("queues", COLUMNS, context.refresh);
      const only = params().get("only")?.split(",") ?? [];
      const select = (/** @type {string} */ name) => (/** @type {Event} */ event) => context.set({ [name]: /** @type {HTMLSelectElement} */ (event.target).value, page: "" });
      return html`
        ${head("Queues", { above: vhost, tools: html`<button data-write="configure" class="main" @click=${() => createQueue(context, vhost)}>Add a new queue</button>` })}
        ${undo.view()}
        <div class="filters">
          ${searchField(params().get("name") ?? "", "Filter by name", (name) => context.set({ name, page: "" }))}
          <label class="check"><input type="checkbox" .checked=${params().get("use_regex") === "true"} @change=${(/** @type {Event} */ event) => context.set({ use_regex: /** @type {HTMLInputElement} */ (event.target).checked ? "true" : "", page: "" })} /> Regex</label>
          <select aria-label="type" @change=${select("type")}>
            <option value="">All types</option>
            ${["classic", "quorum", "stream"].map((type) => html`<option value=${type} ?selected=${params().get("type") === type}>${type}</option>`)}
          </select>
          ${!vhost && vhosts.length > 1
            ? html`<select aria-label="virtual host" @change=${select("vhost")}>
                <option value="">All virtual hosts</option>
                ${vhosts.map((name) => html`<option value=${name} ?selected=${params().get("vhost") === name}>${name}</option>`)}
              </select>`
            : nothing}
          ${FILTERS.map(([name, label]) => html`<button class="chip" aria-pressed=${only.includes(name)} @click=${() => toggleFilter(name)}>${label}</button>`)}
          ${params().get("shard") ? html`<button class="chip" aria-pressed="true" @click=${() => context.set({ shard: "", page: "" })}>Shard ${params().get("shard")}</button>` : nothing}
          ${chooser}
        </div>
        ${selected.size > 0
          ? html`<div class="selection-bar" role="status"><b>${plural(selected.size, "queue")} selected</b><button data-write="read" @click=${() => applyToSelected(purgeAll)}>Purge …</button><button data-write="configure" class="danger" @click=${() => applyToSelected(deleteAll)}>Delete …</button><button class="quiet" @click=${() => (selected.clear(), context.refresh())}>Clear selection</button></div>`
          : nothing}
        ${loaded(found, (page) => html`
          ${table({
            label: "queues",
            columns,
            rows: page.items,
            key: keyOf,
            params: params(),
            set: context.set,
            selected: isReadOnly() ? undefined : selected,
            onSelect: context.refresh,
            empty: page.total_count === 0 ? empty("No queues", "Declare a queue from a client, or add one here.") : empty("No queues match the filter"),
          })}
          <div class="under">${pager(page, "queue", context.set)}<span class="note">${plural(page.messages, "message")} in total</span></div>
        `)}
        ${deleted.view(recentlyDeleted)}
      `;
    },
  };
}
