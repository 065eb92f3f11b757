// @ts-check
// The search for a message in all queues and histories of a virtual host.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { sendText } from "../core/api.js";
import { count, escapeInvisible, plural, time } from "../core/format.js";
import { parseExact } from "../core/json.js";
import { href, parse, path } from "../core/route.js";
import { errorMessage, valuesOf } from "../ui/dialog.js";
import { empty, facts, head, notice, state } from "../ui/parts.js";
import { reasonLabel, removalFacts } from "./history.js";
import { MAX_PAYLOAD_BYTES, messageContent, messageSummary } from "./messages.js";

/** The number of matches after which a search pauses. */
const PAGE_SIZE = 50;
/** The maximum number of queues that a notice names. */
const NAMES_MAX = 50;
/** @type {Record<string, import("../ui/parts.js").Severity>} */
const SEVERITIES = { ready: "good", stored: "good", unacked: "calm", dead_lettering: "warn" };

/** One search and its results so far. */
class Search {
  /** @type {any[]} */ matches = [];
  /** @type {string[]} */ withoutHistory = [];
  /** @type {string[]} */ exclusive = [];
  /** @type {{ queue: string, reason: string }[]} */ failed = [];
  unreadable = 0;
  searched = 0;
  queuesLeft = 0;
  /** Undefined before the first response, and null after the last.
   * @type {string | null | undefined} */
  next;
  error = "";
  isRunning = false;
  /** Whether to send no further request. */
  isStopped = false;

  /** @param {URLSearchParams} params
   * @param {string} vhost */
  constructor(params, vhost) {
    this.vhost = vhost;
    this.request = { [params.has("id") ? "id" : "search"]: params.get("text"), ignore_case: params.has("ignore_case"), truncate: MAX_PAYLOAD_BYTES };
  }

  /** @param {() => void} refresh */
  async run(refresh) {
    const limit = this.matches.length + PAGE_SIZE;
    [this.isRunning, this.isStopped, this.error] = [true, false, ""];
    try {
      while (this.next !== null && this.matches.length < limit && !this.isStopped && parse(location.hash).parts[0] === "find") {
        refresh();
        this.#add(parseExact(await sendText("POST", path("warren", "find", this.vhost), { ...this.request, from: this.next, count: limit - this.matches.length })));
      }
    } catch (error) {
      this.error = errorMessage(error);
    }
    this.isRunning = false;
    refresh();
  }

  /** @param {any} page */
  #add(page) {
    // A message that was removed during the search is found in its queue, and again in the history.
    const removed = new Set(page.removed.map((/** @type {any} */ { queue_id, original_position }) => `${queue_id}/${original_position}`));
    const kept = [...this.matches, ...page.queued].filter((match) => match.state === "removed" || !removed.has(`${match.queue_id}/${match.position}`));
    // A dead letter can arrive in the same millisecond as its original.
    this.matches = [...kept, ...page.removed].sort((one, other) => one.arrived_at - other.arrived_at || Number(Boolean(lastDeath(one))) - Number(Boolean(lastDeath(other))));
    this.withoutHistory = this.withoutHistory.concat(page.without_history);
    this.exclusive = this.exclusive.concat(page.exclusive);
    this.failed = this.failed.concat(page.failed);
    this.unreadable += page.unreadable;
    this.searched += page.searched;
    [this.queuesLeft, this.next] = [page.queues_left, page.next];
  }
}

/** The page's latest search. Only one runs at a time.
 * @type {Search | null} */
let search = null;

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function find(context) {
  /** The query string for which the search was started.
   * @type {string | null} */
  let started = null;
  /** @param {string} vhost */
  const start = (vhost) => {
    const { params } = context.route;
    if (search) search.isStopped = true;
    started = params.toString();
    search = params.get("text") ? new Search(params, vhost) : null;
    void search?.run(context.refresh);
  };
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const { text = "", vhost = "", id = "", ignore_case = "" } = valuesOf(/** @type {HTMLFormElement} */ (event.target));
    started = null;
    context.set({ text, vhost, id, ignore_case });
  };
  return {
    title: "Find messages",
    watches: () => ["/vhosts?columns=name"],
    view: ([response]) => {
      const { params } = context.route;
      /** @type {string[]} */
      const vhosts = Array.isArray(response) ? response.map(({ name }) => name) : [];
      const vhost = params.get("vhost") ?? vhosts[0];
      if (vhost !== undefined && started !== params.toString()) start(vhost);
      return html`
        ${head("Find messages", { note: "Searches the queues and histories of a virtual host. Consumers are not affected." })}
        <form class="filters" @submit=${submit}>
          <input class="search" name="text" type="search" required data-search placeholder="Text in headers or payloads  ( / )" aria-label="Text to find" .value=${params.get("text") ?? ""} />
          <select name="vhost" aria-label="virtual host">
            ${vhosts.map((name) => html`<option value=${name} ?selected=${name === vhost}>${name}</option>`)}
          </select>
          <label class="check"><input type="checkbox" name="id" .checked=${params.has("id")} /> Exact message or correlation ID</label>
          <label class="check"><input type="checkbox" name="ignore_case" .checked=${params.has("ignore_case")} /> Ignore case</label>
          <button class="main">Find</button>
        </form>
        ${search && started !== null ? results(search, context.refresh) : nothing}
      `;
    },
  };
}

/** @param {Search} search
 * @param {() => void} refresh */
function results(search, refresh) {
  const { vhost, matches, withoutHistory, exclusive, failed, unreadable, searched, queuesLeft, next, error, isRunning } = search;
  const reasons = [...new Set(failed.map(({ reason }) => reason))];
  const progress = `${count(matches.length)} found, ${plural(searched, "message")} searched${next ? `, ${plural(queuesLeft, "queue")} left` : ""}`;
  return html`
    ${error ? html`<p class="failed" role="alert">${error}</p>` : nothing}
    ${reasons.map((reason) => notice("bad", "Search incomplete", html`Failed to search ${queueLinks(vhost, failed.flatMap((one) => (one.reason === reason ? [one.queue] : [])))}: ${reason}`))}
    <div class="under">
      <span class="note" role="status">${isRunning ? "Searching: " : next === null ? "" : "Paused: "}${progress}</span>
      ${isRunning ? html`<button @click=${() => (search.isStopped = true)}>Pause</button>` : next === null ? nothing : html`<button @click=${() => search.run(refresh)}>Continue</button>`}
    </div>
    ${matches.length > 0 ? html`<ol class="message-list">${matches.map((match) => item(vhost, match))}</ol>` : next === null ? empty("No message found") : nothing}
    ${withoutHistory.length > 0 ? notice("calm", "No history", html`Messages that have left these queues cannot be found: ${queueLinks(vhost, withoutHistory)}`) : nothing}
    ${exclusive.length > 0 ? notice("calm", "Exclusive queues", html`These queues are not searched: ${queueLinks(vhost, exclusive)}`) : nothing}
    ${unreadable > 0 ? notice("calm", "No permission", `Skipped ${plural(unreadable, "queue")} that you may not read.`) : nothing}
  `;
}

/** @param {string} vhost
 * @param {string[]} names */
function queueLinks(vhost, names) {
  const links = names.map((name, index) => html`${index > 0 ? ", " : ""}<a class="user-key" href=${href(["queues", vhost, name])}><b>${escapeInvisible(name)}</b></a>`);
  const rest = links.splice(NAMES_MAX);
  return [links, rest.length > 0 ? html` <details class="rest"><summary>and ${count(rest.length)} more</summary>${rest}</details>` : nothing];
}

/** @param {any} match */
const lastDeath = (match) => match.properties.headers?.["x-death"]?.[0];

/** @param {string} vhost
 * @param {any} match */
function item(vhost, match) {
  const { queue, dead_letter_queues: targets } = match;
  const [isRemoved, death] = [match.state === "removed", lastDeath(match)];
  const details = isRemoved ? removalFacts(match) : queuedFacts(match);
  if (targets) details.push(["Routed to", targets.length > 0 ? queueLinks(vhost, targets) : "no queue"]);
  if (typeof death?.queue === "string") details.push(["Dead letter from", html`${queueLinks(vhost, [death.queue])} (${String(death.reason)})`]);
  return html`<li>
    <header>
      <a class="user-key" href=${href(["queues", vhost, queue], isRemoved ? { tab: "history", entry: String(match.position) } : { tab: "messages", position: String(match.position) })}><b>${escapeInvisible(queue)}</b></a>
      <span>#${isRemoved ? match.original_position : match.position}</span>
      ${isRemoved ? [match.parked ? state("warn", "parked") : nothing, reasonLabel(match.reason)] : state(SEVERITIES[match.state] ?? "idle", match.state.replace("_", "-"))}
      ${messageSummary(match)}
    </header>
    ${facts(details)}
    ${messageContent(match)}
  </li>`;
}

/** @param {any} match
 * @returns {[string, unknown][]} */
function queuedFacts({ arrived_at, due_at, holder, reason, dead_letter_exchange }) {
  const name = (/** @type {string | null | undefined} */ text) => text && html`<span class="user-key">${escapeInvisible(text)}</span>`;
  return Object.entries({
    Arrived: time(arrived_at),
    Due: due_at && time(due_at),
    User: name(holder?.user),
    Consumer: holder?.fetched ? "basic.get" : name(holder?.consumer),
    Connection: holder?.connection && html`<a href=${href(["connections", holder.connection])}>${name(holder.user_provided_name ?? holder.connection)}</a>`,
    Host: name(holder?.peer_host),
    Reason: reason,
    "Dead letter exchange": dead_letter_exchange === "" ? "(AMQP default)" : name(dead_letter_exchange),
  }).filter(([, value]) => value);
}
