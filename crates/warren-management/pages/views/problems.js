// @ts-check
// The cluster's list of problems, as the nodes compute it.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { card, state } from "../ui/parts.js";

/** @param {any} problems */
export function problemsCard(problems) {
  if (!Array.isArray(problems) || problems.length === 0) return nothing;
  const row = (/** @type {any} */ problem) => html`<li>${label(problem)}<div><p>${problem.summary}</p><p class="remedy">${withCommands(problem.remedy)}.</p></div></li>`;
  return card("Problems", html`<ul class="problems">${problems.map(row)}</ul>`);
}

/** @param {any} problem */
function label(problem) {
  if (problem.in_progress) return state("calm", "In progress");
  if (problem.severity === "failing") return state("bad", "Failing");
  return problem.severity === "degraded" ? state("warn", "Degraded") : state("idle", "Warning");
}

/** Shows the parts in backticks as code. @param {string} text */
const withCommands = (text) => text.split("`").map((part, index) => (index % 2 === 1 ? html`<code>${part}</code>` : part));
