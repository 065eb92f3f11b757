// @ts-check
// Users, their tags and their permissions.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ONLY_NEW, get, send } from "../core/api.js";
import { isReadOnly } from "../core/role.js";
import { href, path } from "../core/route.js";
import { openDialog } from "../ui/dialog.js";
import { badge, empty, head, loaded } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { sortRows, searchField, table } from "../ui/table.js";
import { vhostField } from "./create.js";
import { PatternPreview } from "./matches.js";
import { topicPermissionsCard } from "./topics.js";

const TAGS = /** @type {[tag: string, description: string][]} */ ([
  ["administrator", "has full access"],
  ["monitoring", "can view nodes and all connections"],
  ["policymaker", "can manage policies and parameters"],
  ["management", "can use the management UI"],
]);
const ACCESS = /** @type {[name: string, description: string][]} */ ([
  ["configure", "declare and delete"],
  ["write", "publish to, bind to"],
  ["read", "consume, bind from"],
]);

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function users(context) {
  const filter = () => context.route.params.get("name") ?? "";
  const passesFilter = (/** @type {{ name: string }} */ { name }) => name.toLowerCase().includes(filter().toLowerCase());
  /** @param {import("../ui/dialog.js").Values} values
   * @param {any} [user] */
  const userBody = (values, user) => {
    const own = (user?.tags ?? []).filter((/** @type {string} */ tag) => !TAGS.some(([known]) => known === tag));
    const tags = [...own, ...TAGS.filter(([tag]) => values[`tag-${tag}`]).map(([tag]) => tag)];
    const secret = values.password ? { password: values.password } : user ? { password_hash: user.password_hash, hashing_algorithm: user.hashing_algorithm } : {};
    return { tags: tags.join(","), ...secret };
  };
  /** @param {any} [user] */
  const userFields = (user) => html`
    <label>${user ? "New password" : "Password"} <input name="password" type="password" autocomplete="new-password" placeholder=${user ? "leave empty to keep the current password" : "leave empty to disable password login"} /></label>
    <fieldset><legend>Tags (access to the management UI and the HTTP API)</legend>
      ${TAGS.map(([tag, description]) => html`<label class="check"><input type="checkbox" name="tag-${tag}" ?checked=${user?.tags.includes(tag)} /> <b>${tag}</b> ${description}</label>`)}
    </fieldset>
  `;
  const add = async () => {
    const succeeded = await openDialog({
      title: "Add a user",
      body: html`<label>Username <input name="name" required maxlength="255" autocomplete="off" /></label>${userFields()}`,
      action: "Add user",
      run: (values) => send("PUT", path("users", values.name ?? ""), userBody(values), ONLY_NEW),
      done: "User added. Set permissions to grant access to a virtual host.",
    });
    if (succeeded) context.reload();
  };
  /** @param {any} user */
  const edit = async (user) => {
    const succeeded = await openPlanDialog({
      title: `Edit ${user.name}`,
      body: userFields(user),
      request: (values) => (values.password === undefined ? null : ["PUT", path("users", user.name), userBody(values, user)]),
      // The API keeps a password only if it receives its hash. The read also fails for a user that has been deleted.
      run: async (execute, { password }) => {
        const { password_hash, hashing_algorithm } = await get(path("users", user.name));
        if (password || password_hash === user.password_hash) return execute();
        user = { ...user, password_hash, hashing_algorithm };
        throw new Error("The password has changed since this dialog opened, so nothing was saved. Save again to keep the new password.");
      },
      action: "Save",
      done: "User saved",
    });
    if (succeeded) context.reload();
  };
  /** @param {any} user
   * @param {any} [permission] the grant to edit, whose virtual host cannot be changed */
  const setPermissions = async (user, permission) => {
    const [vhosts, granted] = await Promise.all([get("/vhosts?columns=name"), get(path("users", user.name, "permissions"))]);
    const preview = new PatternPreview();
    const grantIn = (/** @type {string | undefined} */ vhost) => granted.find((/** @type {any} */ item) => item.vhost === vhost);
    const initial = permission?.vhost ?? granted[0]?.vhost;
    /** The virtual host whose patterns the fields hold. @type {string | undefined} */
    let shown;
    const succeeded = await openPlanDialog({
      title: `Set permissions for ${user.name}`,
      body: (values, refresh) => {
        if (values.vhost !== shown) {
          shown = values.vhost;
          for (const [name] of ACCESS) {
            values[name] = grantIn(shown)?.[name] ?? ".*";
            /** @type {HTMLInputElement} */ (document.querySelector(`dialog input[name=${name}]`)).value = values[name] ?? "";
          }
        }
        return html`
          ${permission ? html`<p>Virtual host <b>${initial}</b></p><input type="hidden" name="vhost" value=${initial} />` : vhostField(initial, vhosts)}
          <p class="note">${grantIn(shown) ? "These are the user's current patterns." : "The user has no access to this virtual host yet."} Each permission is a regular expression. <code>.*</code> matches all names, and an empty one matches none.</p>
          ${ACCESS.map(([name, description]) => html`<label><span><b>${name}</b> ${description}</span>
            <input name=${name} spellcheck="false" />
            ${values.vhost === undefined ? nothing : preview.show(name, values.vhost, { pattern: values[name] ?? "" }, refresh)}</label>`)}
        `;
      },
      request: ({ vhost, configure, write, read }) => (vhost === undefined ? null : ["PUT", path("permissions", vhost, user.name), { configure, write, read }]),
      isEdit: Boolean(permission),
      action: "Save",
      done: "Permissions saved",
    });
    if (succeeded) context.reload();
  };
  /** @param {any} permission */
  const clearPermissions = async ({ user, vhost }) => {
    const succeeded = await openPlanDialog({ title: `Clear permissions for ${user} in ${vhost}?`, action: "Clear", danger: true, request: () => ["DELETE", path("permissions", vhost, user)], done: "Permissions cleared" });
    if (succeeded) context.reload();
  };
  /** @param {any} user */
  const remove = async ({ name }) => {
    const succeeded = await openPlanDialog({ title: `Delete user ${name}?`, action: "Delete", danger: true, request: () => ["DELETE", path("users", name)], done: "User deleted" });
    if (succeeded) context.reload();
  };
  return {
    title: "Users",
    watches: () => ["/users", "/permissions", "/topic-permissions"],
    view: ([all, permissions, topics]) => html`
      ${head("Users", { tools: html`<button data-write class="main" @click=${add}>Add a user</button>` })}
      <div class="filters">${searchField(filter(), "Filter by name", (name) => context.set({ name }))}</div>
      ${loaded(all, (/** @type {any[]} */ list) => table({
        label: "users",
        rows: sortRows(list.filter(passesFilter), context.route.params, { name: ({ name }) => name }),
        key: ({ name }) => name,
        params: context.route.params,
        set: context.set,
        empty: empty("No users match the filter"),
        columns: [
          { key: "name", label: "Name", sort: "name", cell: ({ name }) => html`<b>${name}</b>` },
          { key: "tags", label: "Tags", cell: ({ tags }) => (tags.length ? tags.map((/** @type {string} */ tag) => badge(tag)) : html`<span class="note">none</span>`) },
          {
            key: "permissions",
            label: "Permissions",
            cell: (user) => {
              const own = (Array.isArray(permissions) ? permissions : []).filter((item) => item.user === user.name);
              return html`<ul class="permissions">${own.map((item) => html`<li><button ?disabled=${isReadOnly()} class="quiet" @click=${() => setPermissions(user, item)} title="Edit permissions">${item.vhost}</button> <code>${item.configure || "∅"}</code> <code>${item.write || "∅"}</code> <code>${item.read || "∅"}</code><button data-write class="quiet" aria-label="clear permissions in ${item.vhost}" @click=${() => clearPermissions(item)}>×</button></li>`)}</ul>${own.length ? nothing : html`<span class="note">No access</span>`}`;
            },
          },
          { key: "tools", label: "", cell: (user) => html`<div class="tools"><button data-write class="quiet" @click=${() => setPermissions(user)}>Set permissions …</button><button data-write class="quiet" @click=${() => edit(user)}>Edit …</button><a class="quiet" href=${href(["limits"])}>Limits</a><button data-write class="quiet" @click=${() => remove(user)}>Delete …</button></div>` },
        ],
      }))}
      <p class="note">Permissions are listed in the order configure, write, read.</p>
      ${Array.isArray(all) ? topicPermissionsCard(context, topics, all.filter(passesFilter).map(({ name }) => name)) : nothing}
    `,
  };
}
