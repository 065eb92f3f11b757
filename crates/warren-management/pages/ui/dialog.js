// @ts-check
// Modal dialogs and notifications.

import { html, nothing, render } from "../vendor/lit-html/lit-html.js";
import { ApiError } from "../core/api.js";

/** @typedef {Record<string, string>} Values a form's field values; unchecked checkboxes are absent */

/**
 * @typedef {object} DialogOptions
 * @property {string} title
 * @property {object | ((values: Values, refresh: () => void) => unknown)} [body] the fields
 * @property {(values: Values, refresh: () => void) => unknown} [summary] their effect, which stays in view while they scroll
 * @property {() => boolean} [ignoresEnter] whether only the button itself submits the form
 * @property {string} action the label of the submit button
 * @property {boolean} [danger] whether the action is irreversible
 * @property {string} [confirmation] text that the user must type to confirm
 * @property {() => boolean} [isReady] whether the action can be submitted
 * @property {(values: Values) => Promise<unknown>} run
 * @property {string} [done] the notification to show on success
 */

/** @param {HTMLFormElement} form
 * @returns {Values} */
export const valuesOf = (form) => Object.fromEntries([...new FormData(form)].map(([key, value]) => [key, String(value)]));

/** Shows a dialog and runs its action. An error is shown in the dialog, which keeps the user's input.
 * @param {DialogOptions} question
 * @returns {Promise<boolean>} whether the action succeeded */
export function openDialog({ title, body = [], summary, ignoresEnter = () => false, action, danger = false, confirmation = "", isReady = () => true, run, done = "" }) {
  const dialog = document.createElement("dialog");
  document.body.append(dialog);
  return new Promise((resolve) => {
    let failed = "";
    let isBusy = false;
    let succeeded = false;
    /** @param {SubmitEvent} event */
    const submit = async (event) => {
      event.preventDefault();
      const values = valuesOf(/** @type {HTMLFormElement} */ (event.target));
      [isBusy, failed] = [true, ""];
      draw();
      try {
        await run(values);
        succeeded = true;
        dialog.close();
        if (done) notify(done);
      } catch (error) {
        failed = errorMessage(error);
      }
      isBusy = false;
      draw();
    };
    // An error belongs to the values that were submitted.
    const edit = () => {
      failed = "";
      draw();
    };
    /** @param {KeyboardEvent} event */
    const checkEnter = (event) => {
      if (event.key === "Enter" && event.target instanceof HTMLInputElement && event.target.name !== "confirmation" && ignoresEnter()) event.preventDefault();
    };
    const draw = () => {
      const form = dialog.querySelector("form");
      const values = form ? valuesOf(form) : {};
      const isConfirmed = confirmation === "" || values.confirmation === confirmation;
      render(
        html`<form @submit=${submit} @input=${edit} @keydown=${checkEnter}>
          <h2>${title}</h2>
          <div class="fields">${typeof body === "function" ? body(values, draw) : body}</div>
          ${summary && form ? html`<div class="summary">${summary(values, draw)}</div>` : nothing}
          ${confirmation ? html`<label><span>Type <code>${confirmation}</code> to confirm</span><input name="confirmation" autocomplete="off" /></label>` : nothing}
          <p class="failed" role="alert">${failed}</p>
          <footer>
            <button type="button" class="quiet" @click=${() => dialog.close()}>Cancel</button>
            <button class=${danger ? "danger" : "main"} ?disabled=${isBusy || !isConfirmed || !isReady()}>${action}</button>
          </footer>
        </form>`,
        dialog,
      );
    };
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(succeeded);
    });
    draw();
    dialog.showModal();
    // Render again, now that the fields exist and have values.
    draw();
  });
}

/** Cancels all open dialogs. */
export function closeDialogs() {
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
}

/** @param {unknown} error */
export const errorMessage = (error) => (error instanceof ApiError || error instanceof Error ? error.message : String(error));

/** Shows a notification that disappears automatically.
 * @param {string} text
 * @param {"good" | "bad"} [severity] */
export function notify(text, severity = "good") {
  const list = document.querySelector(".messages");
  const message = document.createElement("p");
  message.className = severity;
  message.textContent = text;
  list?.append(message);
  setTimeout(() => message.remove(), severity === "bad" ? 10_000 : 4_000);
}

/** Awaits an action that needs no confirmation, and reports its result.
 * @param {Promise<unknown>} work
 * @param {string} [done] */
export async function reportResult(work, done = "") {
  try {
    await work;
    if (done) notify(done);
    return true;
  } catch (error) {
    notify(errorMessage(error), "bad");
    return false;
  }
}
