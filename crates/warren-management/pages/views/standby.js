// @ts-check
// The banner of a cluster that refuses clients, and the overview's card about replication between two clusters.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { UNKNOWN, bytes, count, duration, escapeInvisible, time } from "../core/format.js";
import { clusterRole, isReadOnly } from "../core/role.js";
import { card, facts, notice, state } from "../ui/parts.js";

/** @typedef {import("../ui/parts.js").Severity} Severity */

/** @type {Record<string, string>} */
const ROLES = { primary: "Primary", standby: "Standby", yielding: "Yielding", fenced: "Fenced" };

/** @type {Record<string, [Severity, string]>} */
const STAGES = {
  copying: ["warn", "Copying"],
  following: ["good", "Replicating"],
  draining: ["warn", "Promotion in progress"],
  promoting: ["warn", "Promotion in progress"],
  awaiting_rejoin: ["warn", "Waiting for the former primary to rejoin"],
};

/** The banner above every page. */
export function roleBanner() {
  if (!isReadOnly()) return nothing;
  switch (clusterRole()) {
    case "fenced":
      return notice("bad", "Fenced cluster", html`The standby was promoted, so this cluster refuses clients and is read-only. To make it the new standby, run <code>warren standby rejoin</code>.`);
    case "held":
      return notice("warn", "Held cluster", html`No client, link or expiry runs, and the data is read-only. To serve clients, run <code>warren release</code>. To make an empty cluster a standby, run <code>warren standby start</code>.`);
    case "yielding":
      return notice("warn", "Promotion in progress", "The standby is taking over. This cluster refuses clients and is read-only.");
    default:
      return notice("calm", "Standby cluster", "This cluster refuses clients and is read-only. Make changes on the primary.");
  }
}

/** @param {number | null} ms */
const lag = (ms) => (ms !== null && ms < 10_000 ? `${count(ms)} ms` : duration(ms));

/** @param {any} status */
function linkState(status) {
  if (status.state === "fenced") return state("bad", "Not replicating");
  if (!status.connected && status.stage !== "awaiting_rejoin") return state("bad", "Disconnected");
  const [severity, label] = STAGES[status.stage] ?? ["idle", status.stage];
  return state(severity, label);
}

/** @param {any} status the response of `/api/standby` */
export function standbyCard(status) {
  if (!status?.peer) return nothing;
  const { remaining, total } = status.copy;
  const isReplicating = status.state !== "fenced" && status.stage !== "awaiting_rejoin";
  /** @type {[string, unknown][]} */
  const optional = [];
  if (status.max_lag_ms !== null) optional.push(["Maximum lag", lag(status.max_lag_ms)]);
  if (remaining > 0) optional.push(["Groups copied", `${count(total - remaining)} of ${count(total)}`]);
  return card("Disaster recovery", html`
    ${status.error ? html`<p class="issue">${escapeInvisible(status.error)}</p>` : nothing}
    ${facts([
      ["Role", ROLES[status.state] ?? status.state],
      ["Peer", escapeInvisible(status.peer.name)],
      ["Peer's addresses", escapeInvisible(status.peer.addresses.join(", "))],
      ["Lag", isReplicating ? lag(status.lag_ms) : UNKNOWN],
      ["Last cut", time(Date.parse(status.last_cut))],
      ["Epoch", count(status.epoch)],
      ["Replicated", bytes(status.received_bytes)],
      ...optional,
    ])}`, { tools: linkState(status), kind: "standby" });
}
