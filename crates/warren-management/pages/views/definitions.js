// @ts-check
// Export and import of definitions.

import { html } from "../vendor/lit-html/lit-html.js";
import { get, getText } from "../core/api.js";
import { indent } from "../core/json.js";
import { path } from "../core/route.js";
import { reportResult } from "../ui/dialog.js";
import { openPlanDialog } from "../ui/plan.js";

/** @param {string} name
 * @param {BlobPart} content */
export function download(name, content) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 10_000);
}

export async function exportDefinitions() {
  const work = getText("/definitions?strict=true").then((definitions) => download(`definitions-${new Date().toISOString().slice(0, 10)}.json`, indent(definitions)));
  await reportResult(work);
}

/** @param {() => void} reload */
export async function importDefinitions(reload) {
  /** @type {{ name: string }[]} */
  const vhosts = await get("/vhosts?columns=name").catch(() => []);
  /** @type {File | null} A copy, so that the import sends what was previewed even if the file is saved again. */
  let file = null;
  /** @param {Event} event
   * @param {() => void} refresh */
  const choose = async (event, refresh) => {
    const input = /** @type {HTMLInputElement} */ (event.target);
    const chosen = input.files?.[0];
    file = null;
    refresh();
    const content = await chosen?.arrayBuffer();
    if (chosen && content && input.files?.[0] === chosen) file = new File([content], chosen.name);
    refresh();
  };
  const succeeded = await openPlanDialog({
    title: "Import definitions",
    body: (_, refresh) => html`<label>Definitions file <input type="file" accept=".json,application/json" required @change=${(/** @type {Event} */ event) => choose(event, refresh)} /></label>
      <label>Virtual host
        <select name="vhost">
          <option value="">As named in the definitions</option>
          ${vhosts.map(({ name }) => html`<option value=${name}>${name}</option>`)}
        </select>
      </label>
      <p class="note">An import deletes nothing, and does not change existing queues and exchanges.</p>`,
    request: ({ vhost }) => file && ["POST", `${vhost ? path("definitions", vhost) : "/definitions"}?strict=true`, file],
    action: "Import",
    done: "Definitions imported",
  });
  if (succeeded) reload();
}
