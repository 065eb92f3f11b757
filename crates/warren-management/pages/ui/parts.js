// @ts-check
// Small components that all pages share.

import { html, nothing, svg } from "../vendor/lit-html/lit-html.js";
import { ApiError } from "../core/api.js";
import { formatValue } from "../core/format.js";

/** @typedef {"good" | "warn" | "bad" | "calm" | "idle"} Severity */

/** A status indicator. It has text as well as a colour, so that it does not depend on colour vision.
 * @param {Severity} severity
 * @param {unknown} text */
export const state = (severity, text) => html`<span class="state ${severity}"><i></i>${text}</span>`;

/** @param {unknown} text
 * @param {string} [title] */
export const badge = (text, title = "") => html`<span class="badge" title=${title}>${text}</span>`;

/** A usage bar. It changes colour when the fraction reaches `warn`.
 * @param {number} part
 * @param {number} whole
 * @param {{ warn?: number, label: string }} options */
export function bar(part, whole, { warn = 0.8, label }) {
  const share = whole > 0 ? Math.min(Math.max(part / whole, 0), 1) : 0;
  return html`<svg class="bar ${share >= warn ? "high" : ""}" viewBox="0 0 100 4" preserveAspectRatio="none" role="img" aria-label=${label}>
    ${svg`<rect class="rest" width="100" height="4" /><rect width=${(share * 100).toFixed(1)} height="4" />`}
  </svg>`;
}

/** A banner for a condition that affects the whole page.
 * @param {Severity} severity
 * @param {string} title
 * @param {unknown} text */
export const notice = (severity, title, text) => html`<div class="notice ${severity}" role="status">${state(severity, title)}<p>${text}</p></div>`;

/** The placeholder for an empty list.
 * @param {unknown} title
 * @param {unknown} [hint]
 * @param {unknown} [action] */
export const empty = (title, hint = nothing, action = nothing) => html`<div class="empty">
  <strong>${title}</strong>
  <p>${hint}</p>
  ${action}
</div>`;

/** A list of labelled values.
 * @param {[label: unknown, value: unknown][]} pairs */
export const facts = (pairs) => html`<dl class="facts">
  ${pairs.map(([label, value]) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`)}
</dl>`;

/** A titled section of a page.
 * @param {unknown} title
 * @param {unknown} content
 * @param {{ tools?: unknown, note?: unknown, kind?: string }} [options] */
export const card = (title, content, { tools = nothing, note = nothing, kind = "" } = {}) => html`<section class="card ${kind}">
  <header>
    <h2>${title}</h2>
    <span class="note">${note}</span>
    <div class="tools">${tools}</div>
  </header>
  ${content}
</section>`;

/** The page header.
 * @param {unknown} title
 * @param {{ above?: unknown, tools?: unknown, note?: unknown }} [options] */
export const head = (title, { above = nothing, tools = nothing, note = nothing } = {}) => html`<div class="head">
  <div>
    <span class="above">${above}</span>
    <h1>${title}</h1>
    <p class="note">${note}</p>
  </div>
  <div class="tools">${tools}</div>
</div>`;

/** Renders a response, a loading indicator or an error.
 * @template T
 * @param {T | ApiError | undefined} response
 * @param {(response: T) => unknown} view */
export function loaded(response, view) {
  if (response === undefined) return html`<div class="loading" role="status" aria-label="loading"></div>`;
  if (response instanceof ApiError) {
    return empty(response.status === 404 ? "Not found" : "Request failed", response.message);
  }
  return html`${missingNodes(response)}${view(response)}`;
}

/** A warning that a list of clients is incomplete. @param {any} response */
function missingNodes(response) {
  const nodes = response?.unresponsive_nodes;
  return nodes ? notice("warn", "Incomplete", `No response from ${nodes.join(", ")}. Any clients there are not listed.`) : nothing;
}

/** Whether a response shows that its object does not exist, or that the user may not see it.
 * @param {unknown} response */
export const isAbsent = (response) => response instanceof ApiError && (response.status === 404 || response.status === 401);

/** A table of arguments, properties or headers.
 * @param {Record<string, unknown>} table */
export function pairs(table) {
  const entries = Object.entries(table ?? {});
  if (entries.length === 0) return nothing;
  return html`<ul class="pairs">
    ${entries.map(([key, value]) => html`<li><span>${key}</span> <code>${formatValue(value)}</code></li>`)}
  </ul>`;
}

/** A tab bar. The tabs are links, so each has its own URL.
 * @param {{ name: string, label: unknown, href: string }[]} tabs
 * @param {string} open */
export const tabs = (tabs, open) => html`<nav class="tabs" aria-label="page sections">
  ${tabs.map(({ name, label, href }) => html`<a href=${href} aria-current=${name === open ? "page" : "false"}>${label}</a>`)}
</nav>`;
