// @ts-check
// A user's topic permissions: the routing keys that the user may use with a topic exchange.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ONLY_NEW, get } from "../core/api.js";
import { path } from "../core/route.js";
import { card, empty, loaded } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { table } from "../ui/table.js";
import { vhostField } from "./create.js";

/** @typedef {import("../app.js").Context} Context */
/** @typedef {{ user: string, vhost: string, exchange: string, write: string, read: string }} TopicPermission */

/** @param {Context} context
 * @param {string[]} users
 * @param {TopicPermission} [permission] */
async function edit(context, users, permission) {
  const vhosts = permission ? [] : await get("/vhosts?columns=name");
  const succeeded = await openPlanDialog({
    title: permission ? `Edit the topic permission of ${permission.user}` : "Add a topic permission",
    body: html`
      ${permission
        ? html`<p>For the exchange <b>${permission.exchange}</b> in ${permission.vhost}.</p>`
        : html`<label>User <select name="user">${users.map((name) => html`<option value=${name}>${name}</option>`)}</select></label>
            ${vhostField(undefined, vhosts)}
            <label>Topic exchange <input name="exchange" required value="amq.topic" autocomplete="off" /></label>`}
      <p class="note">Each permission is a regular expression for routing keys. <code>.*</code> matches all keys, and an empty one matches none.</p>
      <label><span><b>write</b> publish with</span><input name="write" spellcheck="false" value=${permission?.write ?? ".*"} /></label>
      <label><span><b>read</b> bind with</span><input name="read" spellcheck="false" value=${permission?.read ?? ".*"} /></label>
    `,
    action: "Save",
    request: ({ write, read, ...chosen }) => {
      const { user = "", vhost = "/", exchange = "" } = permission ?? chosen;
      return exchange && write !== undefined ? ["PUT", path("topic-permissions", vhost, user, exchange), { exchange, write, read }, permission ? {} : ONLY_NEW] : null;
    },
    isEdit: Boolean(permission),
    done: "Topic permission saved",
  });
  if (succeeded) context.reload();
}

/** @param {Context} context
 * @param {TopicPermission} permission */
async function clear(context, { user, vhost, exchange }) {
  const succeeded = await openPlanDialog({
    title: `Clear the topic permission of ${user}?`,
    action: "Clear",
    danger: true,
    request: () => ["DELETE", path("topic-permissions", vhost, user, exchange)],
    done: "Topic permission cleared",
  });
  if (succeeded) context.reload();
}

/** @param {Context} context
 * @param {any} response the topic permissions of all users
 * @param {string[]} users the users that the page lists */
export function topicPermissionsCard(context, response, users) {
  const listed = new Set(users);
  const list = loaded(response, (/** @type {TopicPermission[]} */ all) => table({
    label: "topic permissions",
    rows: all.filter(({ user }) => listed.has(user)),
    key: ({ user, vhost, exchange }) => JSON.stringify([user, vhost, exchange]),
    empty: empty("No topic permissions", "Without one, a user may use every routing key with a topic exchange."),
    columns: [
      { key: "name", label: "User", cell: ({ user }) => html`<b>${user}</b>` },
      { key: "exchange", label: "Exchange", cell: ({ exchange, vhost }) => html`${exchange}${vhost === "/" ? nothing : html`<small>${vhost}</small>`}` },
      { key: "write", label: "Write", cell: ({ write }) => html`<code>${write || "∅"}</code>` },
      { key: "read", label: "Read", cell: ({ read }) => html`<code>${read || "∅"}</code>` },
      { key: "tools", label: "", cell: (permission) => html`<div class="tools"><button data-write class="quiet" @click=${() => edit(context, users, permission)}>Edit …</button><button data-write class="quiet" @click=${() => clear(context, permission)}>Clear …</button></div>` },
    ],
  }));
  return card("Topic permissions", html`<div class="labelled">${list}</div>`, { tools: html`<button data-write @click=${() => edit(context, users)}>Add …</button>` });
}
