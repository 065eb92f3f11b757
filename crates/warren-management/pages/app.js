// @ts-check
// The application shell: cluster health, navigation, login, and the current page.

import { html, nothing, render } from "./vendor/lit-html/lit-html.js";
import { hasTag, loadAccess } from "./core/access.js";
import { ApiError, logOut, waitForLogin, needsLogin, send, startSession, watchLogin, whoAmI } from "./core/api.js";
import { change, count, plural } from "./core/format.js";
import { Live } from "./core/live.js";
import { updateRole } from "./core/role.js";
import { href, parse } from "./core/route.js";
import { canLogOutAtProvider, finishLogin, forgetTokens, logOutAtProvider, methods, scheduleRefresh, startLogin } from "./core/sso.js";
import { closeDialogs, errorMessage, notify, reportResult, valuesOf } from "./ui/dialog.js";
import { openFinder } from "./ui/finder.js";
import { empty, state } from "./ui/parts.js";
import "./ui/plot.js";
import { VIEWS } from "./views/all.js";
import { roleBanner } from "./views/standby.js";

/** @typedef {import("./core/route.js").Route} Route */
/** @typedef {import("./core/api.js").User} User */

/**
 * The context that is passed to a page.
 * @typedef {object} Context
 * @property {Route} route the current route; the same object for as long as the page is open
 * @property {User} user
 * @property {() => any} health the response that the badge shows
 * @property {() => void} refresh renders the page again
 * @property {() => void} reload fetches the page's data immediately
 * @property {(changes: Record<string, string>) => void} set updates the URL's query parameters; an empty value removes one
 */

/**
 * @typedef {object} View
 * @property {string} title
 * @property {() => string[]} watches the HTTP API paths whose responses the page shows
 * @property {(responses: any[]) => unknown} view
 * @property {(responses: any[]) => void} [update] called when a response has changed
 */

/** The menu's groups and pages. `g` followed by a page's letter opens the page. A page with tags needs one of them. */
const MENU = /** @type {[group: string, pages: [name: string, label: string, letter: string, ...tags: string[]][]][]} */ ([
  ["Monitor", [["", "Overview", "o"], ["queues", "Queues", "q"], ["exchanges", "Exchanges", "e"], ["find", "Find messages", "m"], ["cluster", "Cluster", "c", "monitoring"], ["timeline", "Timeline", "i"]]],
  ["Clients", [["connections", "Connections", "n"], ["channels", "Channels", "h"], ["consumers", "Consumers", "u"]]],
  ["Admin", [["users", "Users", "s", "administrator"], ["vhosts", "Virtual hosts", "v"], ["policies", "Policies", "p"], ["limits", "Limits", "l"], ["links", "Shovels and federation", "k", "monitoring", "policymaker"], ["federation-upstreams", "Federation upstreams", "t", "policymaker"], ["parameters", "Parameters", "a", "policymaker"]]],
]);

const HEALTH_PATH = "/warren/verdict";

/** @type {User | null} */
let user = null;
/** @type {View | null} */
let currentView = null;
/** @type {Context | null} */
let context = null;
let isMenuOpen = false;
let loginFailed = "";
let isRenderScheduled = false;

const live = new Live(() => {
  updateRole(live.responses[0]);
  currentView?.update?.(live.responses.slice(1));
  // A response can add to the paths that the page watches.
  updateWatches();
  refresh();
});

function refresh() {
  if (isRenderScheduled) return;
  isRenderScheduled = true;
  requestAnimationFrame(() => {
    isRenderScheduled = false;
    render(layout(), document.body);
    // A modal dialog keeps the keyboard away from the page, and lies above any dialog that is open.
    /** @type {HTMLDialogElement | null} */ (document.querySelector("dialog.login:not([open])"))?.showModal();
    document.title = [currentView?.title, live.responses[0]?.cluster, "Warren"].filter(Boolean).join(" · ");
  });
}

function updateWatches() {
  if (currentView) live.watch([HEALTH_PATH, ...currentView.watches()]);
}

function navigate() {
  if (!user) return;
  const route = parse(location.hash);
  const isSame = context && context.route.parts.join("/") === route.parts.join("/");
  isMenuOpen = false;
  if (isSame && context) {
    // Only the query string changed, for example the filter or the tab.
    context.route.params = route.params;
    updateWatches();
    return refresh();
  }
  const created = (context = {
    route,
    user,
    health: () => live.responses[0],
    refresh,
    reload: () => live.reload(),
    set: (changes) => {
      for (const [key, value] of Object.entries(changes)) {
        if (value === "") created.route.params.delete(key);
        else created.route.params.set(key, value);
      }
      // A filter field reports its text after a delay, when the user may have opened another page.
      if (created !== context) return;
      history.replaceState(null, "", href(created.route.parts, created.route.params));
      updateWatches();
      refresh();
    },
  });
  void loadAccess(user, route.parts);
  const createView = VIEWS[route.parts[0] ?? ""];
  currentView = createView ? createView(created) : null;
  live.watch([HEALTH_PATH, ...(currentView?.watches() ?? [])], true);
  window.scrollTo(0, 0);
  refresh();
}

/** The cluster health summary that every page shows. @param {any} health */
function healthSummary(health) {
  const silenceMs = Date.now() - live.lastResponseAt;
  if (live.isDisconnected()) return html`<div class="health">${state("bad", "Disconnected")}<p>No response from the node for ${Math.round(silenceMs / 1000)} s. Retrying.</p></div>`;
  if (!health || health instanceof ApiError) return html`<div class="health">${state("idle", health ? "Unknown" : "…")}</div>`;
  const severities = /** @type {const} */ ({ healthy: "good", degraded: "warn", failing: "bad" });
  const labels = { healthy: "Healthy", degraded: "Degraded", failing: "Failing" };
  const name = /** @type {keyof typeof severities} */ (health.state);
  return html`<a class="health" href="#/">
    ${state(severities[name], labels[name])}
    <p class="reason">${health.reasons[0]?.text ?? (health.warnings > 0 ? plural(health.warnings, "warning") : nothing)}</p>
    <p class="depth">${health.messages === undefined ? "Queued messages unknown" : html`<b>${count(health.messages)}</b> queued, <span class=${health.messages_details.rate > 0.05 ? "grows" : ""}>${change(health.messages_details.rate)}</span>`}</p>
  </a>`;
}

function layout() {
  if (!user) return [needsLogin() ? loginForm() : nothing, html`<div class="messages" role="status"></div>`];
  const section = context?.route.parts[0] ?? "";
  return html`
    <a class="skip" href="#content" @click=${skip}>Skip to content</a>
    <aside class=${isMenuOpen ? "open" : ""}>
      <a class="brand" href="#/"><img src="icon.svg" alt="" width="28" height="28" /><b>Warren</b><span>${live.responses[0]?.cluster ?? ""}</span></a>
      ${healthSummary(live.responses[0])}
      <button class="burger quiet" aria-expanded=${isMenuOpen} @click=${() => ((isMenuOpen = !isMenuOpen), refresh())}>Menu</button>
      <nav aria-label="main navigation">
        <button class="find" @click=${openFinder}>Search <kbd>f</kbd></button>
        ${MENU.map(([group, pages]) => {
          const shown = pages.filter(([, , , ...tags]) => tags.length === 0 || tags.some((tag) => hasTag(user, tag)));
          return html`<h2>${group}</h2>
            <ul>${shown.map(([name, label]) => html`<li><a href=${href(name ? [name] : [])} aria-current=${name === section ? "page" : "false"}>${label}</a></li>`)}</ul>`;
        })}
      </nav>
      <footer>
        <button class="quiet" @click=${toggleTheme} title="Switch between light and dark">◐ Theme</button>
        <button class="quiet" @click=${endSession} title="Logged in as ${user.name}">Log out ${user.name}</button>
      </footer>
    </aside>
    <main id="content" tabindex="-1">
      ${roleBanner()}
      ${currentView ? currentView.view(live.responses.slice(1)) : empty("Page not found", html`<a href="#/">Go to the overview</a>`)}
    </main>
    ${needsLogin() ? loginForm() : nothing}
    <div class="messages" role="status"></div>
  `;
}

/** @param {Event} event */
function skip(event) {
  event.preventDefault();
  document.querySelector("main")?.focus();
}

function toggleTheme() {
  const isDark = getComputedStyle(document.documentElement).getPropertyValue("--theme").trim() === "dark";
  document.documentElement.dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem("theme", isDark ? "light" : "dark");
  document.dispatchEvent(new Event("theme"));
}

async function endSession() {
  if (!(await reportResult(logOut()))) return;
  logOutAtProvider();
  refresh();
}

const loginForm = () => html`<dialog class="login" aria-label="Log in" @cancel=${(/** @type {Event} */ event) => event.preventDefault()} @close=${refresh}>
  <form @submit=${login}>
    <img src="icon.svg" alt="" width="48" height="48" />
    <h1>Warren</h1>
    ${methods.providers.map((provider) => html`<button class="main" type="button" @click=${() => startLogin(provider).catch(showLoginError)}>Log in with ${provider.label}</button>`)}
    ${methods.password
      ? html`${methods.providers.length > 0 ? html`<p class="or">or</p>` : nothing}
          <label>Username <input name="name" autocomplete="username" required autofocus /></label>
          <label>Password <input name="password" type="password" autocomplete="current-password" /></label>`
      : nothing}
    <p class="failed" role="alert">${loginFailed || (methods.password || methods.providers.length > 0 ? "" : "Password logins are disabled, and single sign-on is not configured.")}</p>
    ${methods.password ? html`<button class="main">Log in</button>` : nothing}
    ${loginFailed && canLogOutAtProvider() ? html`<button class="quiet" type="button" @click=${logOutAtProvider}>Use another account</button>` : nothing}
  </form>
</dialog>`;

/** @param {unknown} error */
function showLoginError(error) {
  loginFailed = errorMessage(error);
  refresh();
  return null;
}

/** @param {SubmitEvent} event */
async function login(event) {
  event.preventDefault();
  const { name = "", password = "" } = valuesOf(/** @type {HTMLFormElement} */ (event.target));
  loginFailed = "";
  try {
    const before = user?.name;
    user = await startSession({ name, password });
    forgetTokens();
    // The same user keeps the page as it was. Another user may have different permissions.
    if (context && before === user.name) live.reload();
    else {
      closeDialogs();
      context = null;
      navigate();
    }
  } catch (error) {
    loginFailed = errorMessage(error);
  }
  refresh();
}

let awaitsPageKey = false;

/** @param {KeyboardEvent} event */
function onKeyDown(event) {
  const target = /** @type {HTMLElement} */ (event.target);
  const isTyping = target.matches("input, textarea, select") || document.querySelector("dialog[open]") !== null;
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || !user) return;
  const page = MENU.flatMap(([, pages]) => pages).find(([, , letter]) => letter === event.key);
  if (awaitsPageKey && page) location.hash = href(page[0] ? [page[0]] : []);
  else if (event.key === "/") {
    const field = /** @type {HTMLInputElement | null} */ (document.querySelector("[data-search]"));
    if (field) field.focus();
    else openFinder();
  } else if (event.key === "f") openFinder();
  else {
    awaitsPageKey = event.key === "g";
    return;
  }
  awaitsPageKey = false;
  event.preventDefault();
}

watchLogin(refresh);
addEventListener("hashchange", navigate);
addEventListener("keydown", onKeyDown);
// A button that must load data before it opens its dialog has no other place for an error.
addEventListener("unhandledrejection", (event) => {
  if (!(event.reason instanceof ApiError)) return;
  event.preventDefault();
  notify(event.reason.message, "bad");
});
// Keep the time since the last response up to date while the node is unreachable.
setInterval(() => live.isDisconnected() && refresh(), 1_000);
setInterval(() => user && !document.hidden && send("PUT", "/session").catch(() => {}), 3_600_000);
user ??= await finishLogin().then((fresh) => fresh ?? whoAmI()).catch(showLoginError);
if (user) {
  scheduleRefresh(user.expires_in);
  navigate();
} else {
  if (!loginFailed) forgetTokens();
  void waitForLogin();
}
