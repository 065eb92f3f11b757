// @ts-check
// The list of virtual hosts.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { ONLY_NEW, send } from "../core/api.js";
import { count } from "../core/format.js";
import { href, path } from "../core/route.js";
import { openDialog, reportResult } from "../ui/dialog.js";
import { badge, empty, head, loaded } from "../ui/parts.js";
import { openPlanDialog } from "../ui/plan.js";
import { sortRows, table } from "../ui/table.js";

/** @param {import("../app.js").Context} context
 * @returns {import("../app.js").View} */
export function vhosts(context) {
  const isAdministrator = context.user.tags.includes("administrator");
  /** @param {any} [vhost] */
  const edit = async (vhost) => {
    /** @param {import("../ui/dialog.js").Values} values */
    const metadata = ({ description, type, tracing }) => ({ description, default_queue_type: type, tracing: tracing === "on" });
    const options = {
      title: vhost ? `Edit ${vhost.name}` : "Add a new virtual host",
      body: html`
        ${vhost ? nothing : html`<label>Name <input name="name" required maxlength="255" autocomplete="off" /></label>`}
        <label>Description <input name="description" value=${vhost?.description ?? ""} /></label>
        <label>Default queue type
          <select name="type">${["classic", "quorum", "stream"].map((type) => html`<option ?selected=${vhost?.default_queue_type === type}>${type}</option>`)}</select>
        </label>
        <label class="check"><input type="checkbox" name="tracing" ?checked=${vhost?.tracing} /> Tracing (copies every message to <code>amq.rabbitmq.trace</code>)</label>
        ${vhost ? html`<p class="note">Existing queues keep their type.</p>` : html`<p class="note">You get full permissions in the new virtual host. Other users get none.</p>`}
      `,
      action: vhost ? "Save" : "Add virtual host",
      done: vhost ? "Virtual host saved" : "Virtual host added",
    };
    const succeeded = await (vhost
      ? openPlanDialog({ ...options, isEdit: true, request: (values) => (values.type ? ["PUT", path("vhosts", vhost.name), metadata(values)] : null) })
      : openDialog({ ...options, run: (values) => send("PUT", path("vhosts", values.name ?? ""), metadata(values), ONLY_NEW) }));
    if (succeeded) context.reload();
  };
  /** @param {any} vhost */
  const remove = async ({ name }) => {
    const succeeded = await openPlanDialog({
      title: `Delete virtual host ${name}?`,
      action: "Delete virtual host",
      danger: true,
      confirmation: name,
      request: () => ["DELETE", path("vhosts", name)],
      done: "Virtual host deleted",
    });
    if (succeeded) context.reload();
  };
  /** @param {any} vhost */
  const protect = async ({ name, protected_from_deletion: isProtected }) => {
    await reportResult(send(isProtected ? "DELETE" : "POST", `${path("vhosts", name)}/deletion/protection`), isProtected ? "Deletion protection disabled" : "Deletion protection enabled");
    context.reload();
  };
  return {
    title: "Virtual hosts",
    watches: () => ["/vhosts"],
    view: ([all]) => html`
      ${head("Virtual hosts", { tools: isAdministrator ? html`<button data-write class="main" @click=${() => edit()}>Add a new virtual host</button>` : nothing })}
      ${loaded(all, (/** @type {any[]} */ list) => table({
        label: "virtual hosts",
        rows: sortRows(list, context.route.params, { name: ({ name }) => name, messages: ({ messages }) => messages ?? 0 }),
        key: ({ name }) => name,
        params: context.route.params,
        set: context.set,
        empty: empty("No virtual hosts", "Ask an administrator for access to a virtual host."),
        columns: [
          { key: "name", label: "Name", sort: "name", cell: ({ name, description }) => html`<a href=${href(["queues", name])}><b>${name}</b></a>${description ? html`<small>${description}</small>` : nothing}` },
          { key: "features", label: "Features", wide: true, cell: ({ default_queue_type, protected_from_deletion, tracing }) => html`${badge(default_queue_type, "Default queue type")} ${protected_from_deletion ? badge("protected") : nothing} ${tracing ? badge("tracing") : nothing}` },
          { key: "messages", label: "Messages", sort: "messages", number: true, cell: ({ messages }) => count(messages) },
          { key: "tools", label: "", cell: (vhost) => (isAdministrator ? html`<div class="tools"><button data-write class="quiet" @click=${() => edit(vhost)}>Edit …</button><button data-write class="quiet" @click=${() => protect(vhost)}>${vhost.protected_from_deletion ? "Unprotect" : "Protect"}</button><button data-write class="quiet" @click=${() => remove(vhost)}>Delete …</button></div>` : nothing) },
        ],
      }))}
    `,
  };
}
