// @ts-check
// The global search for queues, exchanges and connections.

import { html, nothing, render } from "../vendor/lit-html/lit-html.js";
import { get } from "../core/api.js";
import { exchangeInPath, href } from "../core/route.js";
import { errorMessage } from "./dialog.js";

/** @typedef {{ kind: string, name: string, note: string, href: string }} SearchResult */
/** @typedef {{ results: SearchResult[], hasMore: boolean, failed: string }} Search */

const PAGE = "page=1&page_size=8";
const DEBOUNCE_MS = 80;

/** Lists the objects whose name contains a text. One whose name is that text is always included.
 * @param {string} list
 * @param {string} text
 * @returns {Promise<{ items: any[], filtered_count: number }>} */
async function byName(list, text) {
  const page = await get(`${list}?${PAGE}&name=${encodeURIComponent(text)}`);
  if (page.filtered_count <= page.items.length) return page;
  const whole = `^${text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")}$`;
  const { items } = await get(`${list}?${PAGE}&use_regex=true&name=${encodeURIComponent(whole)}`);
  return { ...page, items: [...items, ...page.items.filter((/** @type {any} */ { name }) => name.toLowerCase() !== text.toLowerCase())] };
}

/** @param {string} text
 * @returns {Promise<Search>} */
async function find(text) {
  if (text === "") return { results: [], hasMore: false, failed: "" };
  const [queues, exchanges, connections] = await Promise.all([
    byName("/warren/queues", text),
    byName("/exchanges", text),
    get(`/connections?${PAGE}&${new URLSearchParams({ search: text, search_fields: connectionFields(text) })}`),
  ]);
  /** @type {SearchResult[]} */
  const results = [
    ...queues.items.map(({ name, vhost }) => ({ kind: "queue", name, note: vhost, href: href(["queues", vhost, name]) })),
    ...exchanges.items.map(({ name, vhost }) => ({ kind: "exchange", name, note: vhost, href: href(["exchanges", vhost, exchangeInPath(name)]) })),
    ...connections.items.map((/** @type {any} */ { name, user, user_provided_name }) => ({ kind: "connection", name: user_provided_name || name, note: user, href: href(["connections", name]) })),
  ];
  const rank = (/** @type {SearchResult} */ { name }) => (name === text ? 0 : name.toLowerCase() === text.toLowerCase() ? 1 : 2);
  const hasMore = [queues, exchanges, connections].some((page) => page.filtered_count > page.items.length);
  return { results: results.sort((one, other) => rank(one) - rank(other)), hasMore, failed: "" };
}

/** The fields of a connection that a filter searches: those that the list shows, or a whole name from a log line.
 * @param {string} text */
export const connectionFields = (text) => (text.includes("->") ? "name" : "user_provided_name,peer_host:peer_port,user,vhost,protocol,node");

export function openFinder() {
  if (document.querySelector("dialog.finder")) return;
  const dialog = document.createElement("dialog");
  dialog.className = "finder";
  document.body.append(dialog);
  /** The results for the text in the field, or `null` while they are awaited. @type {Search | null} */
  let found = null;
  let index = 0;
  let latestSearch = 0;
  let text = "";
  /** Whether the user pressed Enter before the results arrived. */
  let opensFirst = false;
  const note = () => {
    if (text === "") return "";
    if (!found) return "Searching …";
    if (found.failed) return `Search failed: ${found.failed}`;
    return found.results.length === 0 ? "No results." : found.hasMore ? "There are more results. Type more of the name." : "";
  };
  const draw = () =>
    render(
      html`<input type="search" aria-label="Search queues, exchanges and connections" placeholder="Queue, exchange or connection name" @input=${search} @keydown=${move} />
        <ul>${found?.results.map((item, number) => html`<li><a href=${item.href} title=${item.name} aria-current=${number === index ? "true" : "false"} @click=${() => dialog.close()}><span class="badge">${item.kind}</span><b>${item.name}</b><span>${item.note}</span></a></li>`)}</ul>
        ${note() ? html`<p class="note" role="status">${note()}</p>` : nothing}`,
      dialog,
    );
  const open = () => {
    const result = found?.results[index];
    if (!result) return;
    location.hash = result.href;
    dialog.close();
  };
  /** @param {Event} event */
  const search = async (event) => {
    const thisSearch = ++latestSearch;
    [text, found, index, opensFirst] = [/** @type {HTMLInputElement} */ (event.target).value.trim(), null, 0, false];
    draw();
    await new Promise((done) => setTimeout(done, DEBOUNCE_MS));
    if (thisSearch !== latestSearch) return;
    const response = await find(text).catch((error) => ({ results: [], hasMore: false, failed: errorMessage(error) }));
    if (thisSearch !== latestSearch || !dialog.open) return;
    found = response;
    draw();
    if (opensFirst) open();
  };
  /** @param {KeyboardEvent} event */
  const move = (event) => {
    if (event.key === "ArrowDown") index = Math.max(Math.min(index + 1, (found?.results.length ?? 0) - 1), 0);
    else if (event.key === "ArrowUp") index = Math.max(index - 1, 0);
    else if (event.key !== "Enter") return;
    else if (found) open();
    else opensFirst = true;
    event.preventDefault();
    draw();
    dialog.querySelector('[aria-current="true"]')?.scrollIntoView({ block: "nearest" });
  };
  dialog.addEventListener("close", () => dialog.remove());
  dialog.addEventListener("click", (event) => event.target === dialog && dialog.close());
  draw();
  dialog.showModal();
}
