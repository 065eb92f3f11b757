// @ts-check
// One exchange: its message rates, its bindings, and a routing test.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ONLY_NEW, send } from "../core/api.js";
import { count, formatValue, rate, plural } from "../core/format.js";
import { exchangeInPath, href, path } from "../core/route.js";
import { Samples } from "../core/samples.js";
import { openDialog, errorMessage, valuesOf } from "../ui/dialog.js";
import { badge, card, empty, head, isAbsent, loaded } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { pager, searchField } from "../ui/table.js";
import { tableField, parseTable } from "./create.js";
import { exchangeFeatures } from "./exchanges.js";
import { publishDialog } from "./publish.js";

/** @typedef {{ source: string, destination: string, destination_type: string, routing_key: string, arguments: Record<string, unknown>, properties_key: string }} Binding */
/** @typedef {{ queues: string[], path: Binding[], unroutable: boolean }} RoutingResult */

/** The maximum number of bound exchanges whose own bindings are also shown. */
const MAX_NESTED_EXCHANGES = 3;
const MAX_BINDINGS = 50;
const RATES = [
  { name: "publish_in", label: "Publish (In)", colour: "in" },
  { name: "publish_out", label: "Publish (Out)", colour: "out" },
];
/** The server keeps no history for exchanges, so the chart starts when the page opens. */
const CHART_SECONDS = 60;

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function exchange(context) {
  const [, vhost = "/", part = ""] = context.route.parts;
  const name = part === "amq.default" ? "" : part;
  const apiPath = path("exchanges", vhost, exchangeInPath(name));
  const param = (/** @type {string} */ key) => context.route.params.get(key) ?? "";
  /** @param {string} of
   * @param {"source" | "destination"} end */
  const bindings = (of, end, page = "", search = "") => {
    const search_fields = `routing_key,${end === "source" ? "destination" : "source"}`;
    const query = new URLSearchParams({ page: page || "1", page_size: String(MAX_BINDINGS), clamp_page: "true", search, search_fields });
    return `${path("exchanges", vhost, exchangeInPath(of))}/bindings/${end}?${query}`;
  };
  /** @type {string[]} */
  let boundExchanges = [];
  /** @type {RoutingResult | null} */
  let routing = null;
  let failed = "";
  const samples = new Samples(apiPath, [], RATES, context.refresh);
  samples.range = CHART_SECONDS;

  /** @param {SubmitEvent} event */
  const route = async (event) => {
    event.preventDefault();
    const { key = "", headers = "" } = valuesOf(/** @type {HTMLFormElement} */ (event.target));
    try {
      [routing, failed] = [await send("POST", "/warren/route", { vhost, exchange: name, routing_key: key, headers: parseTable(headers) }), ""];
    } catch (error) {
      [routing, failed] = [null, errorMessage(error)];
    }
    context.refresh();
  };
  const remove = async () => {
    const succeeded = await openPlanDialog({
      title: `Delete exchange ${name}?`,
      body: html`<label class="check"><input type="checkbox" name="unused" checked /> Only if it has no bindings</label>`,
      action: "Delete",
      danger: true,
      request: ({ unused }) => ["DELETE", `${apiPath}?if-unused=${unused === "on"}`],
      done: "Exchange deleted",
    });
    if (succeeded) location.hash = href(["exchanges"]);
  };
  const bind = async () => {
    const succeeded = await openDialog({
      title: `Add binding from ${name}`,
      body: html`
        <label>Destination <select name="type"><option value="q">queue</option><option value="e">exchange</option></select></label>
        <label>Name <input name="destination" required /></label>
        <label>Routing key <input name="key" /></label>
        ${tableField("Arguments", "arguments", [["x-match", "For headers exchanges: all or any"]])}
      `,
      action: "Bind",
      run: ({ type = "q", destination = "", key, arguments: lines = "" }) => send("POST", path("bindings", vhost, "e", name, type, destination), { routing_key: key, arguments: parseTable(lines) }, ONLY_NEW),
      done: "Binding added",
    });
    if (succeeded) context.reload();
  };
  /** @param {Binding} binding */
  const unbind = async (binding) => {
    const succeeded = await openPlanDialog({
      title: `Unbind ${binding.destination}?`,
      action: "Unbind",
      danger: true,
      request: () => ["DELETE", path("bindings", vhost, "e", exchangeInPath(binding.source), binding.destination_type === "queue" ? "q" : "e", binding.destination, binding.properties_key)],
      done: "Binding removed",
    });
    if (succeeded) context.reload();
  };

  /** Whether the test message is routed through this binding. @param {Binding} item */
  const isOnRoute = (item) =>
    Boolean(routing?.path.some((step) => step.source === item.source && step.destination === item.destination && step.routing_key === item.routing_key && step.destination_type === item.destination_type));

  /** @param {string} of the exchange whose bindings `page` lists
   * @param {any} page
   * @param {any[]} nested the bindings of the exchanges in `boundExchanges`
   * @returns {unknown} */
  const tree = (of, page, nested) => html`<ul class="routes">
    ${page.items.map((/** @type {Binding} */ item) => {
      const index = item.destination_type === "exchange" ? boundExchanges.indexOf(item.destination) : -1;
      const target = item.destination_type === "queue" ? ["queues", vhost, item.destination] : ["exchanges", vhost, item.destination];
      return html`<li class=${isOnRoute(item) ? "taken" : ""}>
        <span class="key">${item.routing_key || (Object.keys(item.arguments).length ? nothing : "(no routing key)")}${Object.keys(item.arguments).length ? html` <small>${formatValue(item.arguments)}</small>` : nothing}</span>
        <a class="target ${item.destination_type}" href=${href(target)}>${item.destination}</a>
        ${item.source === name ? html`<button data-write="read" class="quiet" aria-label="unbind ${item.destination}" @click=${() => unbind(item)}>×</button>` : nothing}
        ${index >= 0 && nested[index]?.items?.length ? tree(item.destination, nested[index], []) : nothing}
      </li>`;
    })}
    ${of !== name && page.total_count > MAX_BINDINGS ? html`<li class="more"><a href=${href(["exchanges", vhost, of], { page: "2" })}>and ${count(page.total_count - MAX_BINDINGS)} more</a></li>` : nothing}
  </ul>`;

  /** The filter and the pagers, for an exchange whose bindings do not fit on one page.
   * @param {any} from
   * @param {any} to */
  const bindingFilters = (from, to) =>
    from.total_count > MAX_BINDINGS || to?.total_count > MAX_BINDINGS || param("search")
      ? html`<div class="filters">
          ${searchField(param("search"), "Filter by name or routing key", (search) => context.set({ search, page: "", sources_page: "" }))}
          ${to?.total_count > 0 ? pager(to, "incoming binding", ({ page = "" }) => context.set({ sources_page: page })) : nothing}
          ${pager(from, "outgoing binding", context.set)}
        </div>`
      : nothing;

  return {
    title: name || "default exchange",
    watches: () => (name === "" ? [apiPath] : [apiPath, bindings(name, "source", param("page"), param("search")), bindings(name, "destination", param("sources_page"), param("search")), ...boundExchanges.map((item) => bindings(item, "source"))]),
    update: ([exchange, from]) => {
      if (exchange?.type) samples.add(exchange);
      /** @type {Binding[]} */
      const list = from?.items ?? [];
      const others = list.filter((item) => item.destination_type === "exchange" && item.destination !== name);
      boundExchanges = [...new Set(others.map((item) => item.destination))].slice(0, MAX_NESTED_EXCHANGES);
    },
    view: ([exchange, from, to, ...nested]) => html`
      ${head(name || "Default exchange", {
        above: html`<a href=${href(["exchanges"])}>Exchanges</a> in ${vhost}`,
        note: exchange?.type ? html`${badge(exchange.type)} ${exchangeFeatures(exchange)}` : nothing,
        tools: name === "" || isAbsent(exchange) ? nothing : html`<button data-write="publish" @click=${() => publishDialog(context, vhost, name)}>Publish message …</button>${name.startsWith("amq.") ? nothing : html`<button data-write="configure" class="danger" @click=${remove}>Delete …</button>`}`,
      })}
      ${loaded(exchange, () => details(exchange, from, to, nested))}
    `,
  };

  /** @param {any} exchange
   * @param {any} from
   * @param {any} to
   * @param {any[]} nested */
  function details(exchange, from, to, nested) {
    return html`
      ${card("Message rates", exchange.message_stats ? html`<warren-plot .plot=${samples.plot(RATES, rate)}></warren-plot>` : empty("Currently idle"))}
      ${card("Test routing", html`
        <form class="route-test" @submit=${route}>
          <label>Routing key <input name="key" autocomplete="off" /></label>
          <label>Headers <textarea name="headers" rows="1" placeholder="name = value" spellcheck="false"></textarea></label>
          <button class="main">Test</button>
        </form>
        <div role="status">
          ${failed ? html`<p class="failed">${failed}</p>` : nothing}
          ${routing === null ? nothing : routing.unroutable ? html`<p class="result">Unroutable. The message would be dropped, or returned if it is mandatory.</p>` : html`<p class="result">Routed to ${plural(routing.queues.length, "queue")}: ${routing.queues.map((queue) => html`<a class="target queue" href=${href(["queues", vhost, queue])}>${queue}</a> `)}</p>`}
        </div>
      `)}
      ${name === ""
        ? card("Bindings", empty("Routes each message to the queue named by its routing key", "The default exchange cannot have explicit bindings."))
        : loaded(from, () => card("Bindings", html`${bindingFilters(from, to)}<div class="diagram">
            ${to?.items?.length ? html`<ul class="sources">${to.items.map((/** @type {Binding} */ item) => html`<li><a class="target exchange" href=${href(["exchanges", vhost, exchangeInPath(item.source)])}>${item.source}</a><span class="key">${item.routing_key}</span></li>`)}</ul>` : nothing}
            <span class="target exchange here">${name}</span>
            ${from.items.length ? tree(name, from, nested) : from.total_count > 0 ? empty("No bindings match the filter") : empty("No bindings", "Messages published to this exchange are unroutable.")}
          </div>`, { tools: html`<button data-write="read" @click=${bind}>Add binding …</button>`, note: exchange?.arguments?.["alternate-exchange"] ? `alternate exchange: ${exchange.arguments["alternate-exchange"]}` : nothing }))}
    `;
  }
}
