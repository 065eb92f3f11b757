// @ts-check
// The shards on the Cluster page: their replicas by zone and node, and the moves in progress.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { UNKNOWN, bytes, count, rate } from "../core/format.js";
import { href } from "../core/route.js";
import { badge, bar, card, empty, state } from "../ui/parts.js";

/** @typedef {{ from: string[], to: string[], progress_percent: number | null }} Move */
/** @typedef {{ name: string, shard: number | null, leader: string | null, members: string[], term: number, settled: boolean, lag: Record<string, number>, queues: number | null, bytes: number | null, load: number | null, copies: number, wanted_copies: number, voters: string[], unsound: string[], move: Move | null }} Shard */
/** @typedef {{ name: string, zone: string | null, isDown: boolean, startsZone: boolean }} NodeColumn */

/** A follower is shown as lagging when it is more than this many log entries behind. */
const LAG_THRESHOLD = 100;
const LEGEND = [["leader", "leader"], ["", "follower"], ["learner", "not voting"], ["behind", "lagging"], ["gone", "unreachable or unsound"]];

/** Orders nodes by zone and then by name. Those without a zone come last.
 * @param {{ name: string, zone: string | null }} one
 * @param {{ name: string, zone: string | null }} other */
export const byZone = (one, other) => Number(!one.zone) - Number(!other.zone) || (one.zone ?? "").localeCompare(other.zone ?? "") || one.name.localeCompare(other.name, "en", { numeric: true });

/** @param {Shard} shard */
const needsAttention = (shard) => shard.leader === null || !shard.settled || shard.unsound.length > 0 || shard.copies < shard.wanted_copies;

/** The moves in progress, if there are any. @param {Shard[]} shards */
export function movesCard(shards) {
  const rows = shards.flatMap(({ name, bytes: size, move }) => !move ? [] : html`<tr>
    <th scope="row">${name}</th>
    <td>${move.from.join(", ") || UNKNOWN}</td>
    <td>${move.to.join(", ") || UNKNOWN}</td>
    <td class="number wide">${bytes(size)}</td>
    <td>${move.progress_percent === null ? UNKNOWN : html`${move.progress_percent}%${bar(move.progress_percent, 100, { warn: 2, label: `progress of shard ${name}` })}`}</td>
  </tr>`);
  if (rows.length === 0) return nothing;
  return card("Moves", html`<div class="table" tabindex="0" role="region" aria-label="moves">
    <table class="moves">
      <thead><tr><th scope="col">Shard</th><th scope="col">From</th><th scope="col">To</th><th scope="col" class="number wide">Size</th><th scope="col">Progress</th></tr></thead>
      <tbody>${rows}</tbody>
    </table>
  </div>`, { note: "a new replica votes once it has caught up" });
}

/** The replica table, with a row for each shard and a column for each node.
 * @param {Shard[]} shards
 * @param {any[]} nodes
 * @param {import("../app.js").Context} context */
export function shardsCard(shards, nodes, context) {
  const isFiltered = context.route.params.get("only") === "needs_attention";
  const affected = shards.filter(needsAttention);
  const shown = isFiltered ? affected : shards;
  const tools = html`<button class="chip" aria-pressed=${isFiltered} @click=${() => context.set({ only: isFiltered ? "" : "needs_attention" })}>Needs attention (${count(affected.length)})</button>`;
  const content = shown.length > 0 ? grid(shown, nodeColumns(shards, nodes)) : empty(isFiltered ? "No shard needs attention" : "No shards");
  return html`${card("Shards", content, { note: "each shard is a Raft group that stores many queues", tools })}
    <p class="legend">${LEGEND.map(([kind, label]) => html`<span><span class="replica ${kind}"></span> ${label}</span> `)}</p>`;
}

/** @param {Shard[]} shards
 * @param {any[]} nodes
 * @returns {NodeColumn[]} */
function nodeColumns(shards, nodes) {
  const names = new Set([...nodes.map(({ name }) => name), ...shards.flatMap(({ members, voters }) => [...members, ...voters])]);
  const columns = [...names].map((name) => {
    // A node that has lost its data shares its name with its predecessor for a while.
    const named = nodes.filter((node) => node.name === name);
    const node = named.find(({ running }) => running) ?? named[0];
    return { name, zone: node?.zone ?? null, isDown: node?.running === false };
  });
  return columns.sort(byZone).map((column, index) => ({ ...column, startsZone: column.zone !== columns[index - 1]?.zone }));
}

/** @param {Shard[]} shards
 * @param {NodeColumn[]} columns */
function grid(shards, columns) {
  const zones = columns.filter(({ startsZone }) => startsZone).map(({ zone }) => ({ zone, span: columns.filter((column) => column.zone === zone).length }));
  return html`<div class="table tall" tabindex="0" role="region" aria-label="shards">
    <table class="shards">
      <thead>
        ${zones.some(({ zone }) => zone) ? html`<tr class="zones"><td></td>${zones.map(({ zone, span }) => html`<th scope="colgroup" colspan=${span} class="place edge">${zone ?? "No zone"}</th>`)}<td class="edge" colspan="5"></td></tr>` : nothing}
        <tr>
          <th scope="col">Shard</th>
          ${columns.map(({ name, isDown, startsZone }) => html`<th scope="col" class="place ${startsZone ? "edge" : ""}">${isDown ? state("bad", name) : name}</th>`)}
          <th scope="col" class="number edge">Copies</th>
          ${["Queues", "Size", "Load", "Term"].map((label) => html`<th scope="col" class="number">${label}</th>`)}
        </tr>
      </thead>
      <tbody>
        ${shards.map((shard) => html`<tr>
          <th scope="row">${shard.name} ${shard.move ? badge("moving") : nothing}</th>
          ${columns.map((column) => html`<td class="place ${column.startsZone ? "edge" : ""}">${replica(shard, column)}</td>`)}
          <td class="number edge">${copies(shard)}</td>
          <td class="number">${shard.queues ? html`<a href=${href(["queues"], { shard: shard.name })} aria-label="${count(shard.queues)} in shard ${shard.name}">${count(shard.queues)}</a>` : count(shard.queues)}</td>
          <td class="number">${bytes(shard.bytes)}</td>
          <td class="number">${rate(shard.load)}</td>
          <td class="number">${count(shard.term)}</td>
        </tr>`)}
      </tbody>
    </table>
  </div>`;
}

/** @param {Shard} shard */
function copies(shard) {
  const text = `${shard.copies} of ${shard.wanted_copies}`;
  if (shard.copies * 2 <= shard.voters.length) return state("bad", text);
  return shard.copies < shard.wanted_copies ? state("warn", text) : text;
}

/** @param {Shard} shard
 * @param {NodeColumn} node */
function replica(shard, node) {
  if (!shard.members.includes(node.name) && !shard.voters.includes(node.name)) return nothing;
  const lag = shard.lag[node.name] ?? 0;
  const [kind, label] = replicaState(shard, node, lag);
  return html`<span class="replica ${kind}" role="img" aria-label=${label} title=${label}></span>${kind === "behind" && lag > LAG_THRESHOLD ? html`<small>${count(lag)}</small>` : nothing}`;
}

/** Returns a replica's style and description.
 * @param {Shard} shard
 * @param {NodeColumn} node
 * @param {number} lag
 * @returns {[string, string]} */
function replicaState({ leader, voters, unsound, move }, { name, isDown }, lag) {
  if (isDown) return ["gone", "unreachable"];
  if (move?.to.includes(name)) return ["learner", "receiving a replica"];
  if (!voters.includes(name)) return ["learner", "learner"];
  if (unsound.includes(name)) return ["gone", "unsound"];
  if (leader === name) return ["leader", "leader"];
  if (leader === null) return ["behind", "no leader"];
  return lag > LAG_THRESHOLD ? ["behind", `${count(lag)} entries behind`] : ["", "follower"];
}
