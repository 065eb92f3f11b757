// @ts-check
// The banner of a queue that has parked messages.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { bytes, plural } from "../core/format.js";
import { href } from "../core/route.js";
import { state } from "../ui/parts.js";
import { eraseDialog, returnDialog } from "./replay.js";

/** @typedef {{ cause: string, description: string, evictable: boolean, messages: number, bytes: number }} ParkedMessages */

/** @param {{ vhost: string, name: string, messages_parked?: number, messages_evicted?: number, parked?: ParkedMessages[] }} queue
 * @param {() => void} onChange */
export function parkedNotice({ vhost, name, messages_parked = 0, messages_evicted, parked = [] }, onChange) {
  if (parked.length === 0) return nothing;
  const run = (/** @type {typeof returnDialog} */ dialog) => () => dialog({ vhost, name }, { parked: "true" }).then(onChange);
  const causes = parked.map((one) => html`<li>${plural(one.messages, "message")} (${bytes(one.bytes)}): ${one.description}${one.evictable ? ". The oldest are evicted if space runs out." : ""}</li>`);
  return html`<div class="notice warn parked" role="status">
    ${state("warn", `${plural(messages_parked, "message")} parked`)}
    <p>They are not delivered, and are not part of the queue's length. Fix the cause, and then return them.</p>
    <ul>${causes}${messages_evicted ? html`<li>${plural(messages_evicted, "message")} evicted</li>` : nothing}</ul>
    <button data-write="messages" @click=${run(returnDialog)}>Return parked …</button>
    <button data-write="messages configure" class="danger" @click=${run(eraseDialog)}>Erase parked …</button>
    <a href=${href(["queues", vhost, name], { tab: "history", parked: "true" })}><b>Show the messages</b></a>
  </div>`;
}
