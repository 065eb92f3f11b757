// @ts-check
// Single sign-on: the OAuth 2.0 authorization code flow with PKCE. The access token is exchanged for an ordinary
// session, so the rest of the UI does not handle tokens.

import { ApiError, bearer, get, send, startSession, whoAmI } from "./api.js";

/** @typedef {import("./api.js").User} User */

/**
 * @typedef {object} Provider
 * @property {string} id the resource server's ID
 * @property {string} label
 * @property {string} provider_url
 * @property {string} metadata_url
 * @property {boolean} idp_initiated
 * @property {string} client_id
 * @property {boolean} has_client_secret
 * @property {string} scopes
 * @property {Record<string, string>} authorization_params
 * @property {Record<string, string>} token_params
 * @property {string | null} end_session_endpoint
 */

/** @typedef {{ issuer?: string, authorization_endpoint: string, token_endpoint: string, end_session_endpoint?: string }} Metadata */
/** @typedef {{ id: string, metadata: Metadata, state: string, verifier: string, hash: string }} PendingLogin */
/** @typedef {{ id: string, metadata: Metadata, refreshToken?: string, idToken?: string, receivedAt?: number }} Grant */

const ROOT = new URL("..", import.meta.url).href;
/** RabbitMQ's redirect URI, so that clients that are registered for RabbitMQ keep working. */
const REDIRECT_URI = `${ROOT}js/oidc-oauth/login-callback.html`;
/** Several clusters can share an origin under different path prefixes. */
const STORAGE_KEY = `sso ${ROOT}`;
const PROVIDER_TIMEOUT_MS = 15_000;
const NO_TAG = "Your account has no access to the management UI. It needs one of the tags management, policymaker, monitoring or administrator.";
const TOKEN_REFUSED = "Warren did not accept the provider's access token. The node's log has the reason.";

/** @type {{ password: boolean, providers: Provider[] }} */
export const methods = await get("/session/methods").catch(() => ({ password: true, providers: [] }));

let refreshTimer = 0;

/** @param {Storage} storage */
const load = (storage) => JSON.parse(storage.getItem(STORAGE_KEY) ?? "null");
/** @returns {Grant | null} */
const loadGrant = () => load(localStorage);
/** @param {string | undefined} id */
const findProvider = (id) => methods.providers.find((provider) => provider.id === id);

/** Leaves the UI for the provider's login page. @param {Provider} provider */
export async function startLogin(provider) {
  if (provider.idp_initiated) return redirect(provider.provider_url, {});
  const metadata = await callProvider(provider.metadata_url);
  // The node creates the challenge, because browsers offer SHA-256 only to pages that are served over HTTPS.
  const { state, verifier, challenge } = await send("POST", "/session/challenge");
  sessionStorage.setItem(STORAGE_KEY, JSON.stringify({ id: provider.id, metadata, state, verifier, hash: location.hash }));
  redirect(metadata.authorization_endpoint, {
    ...provider.authorization_params,
    response_type: "code",
    client_id: provider.client_id,
    redirect_uri: REDIRECT_URI,
    scope: provider.scopes,
    state,
    code_challenge: challenge,
    code_challenge_method: "S256",
  });
}

/** Completes the login if the provider has just redirected the browser to this page.
 * @returns {Promise<User | null>} `null` if it has not */
export async function finishLogin() {
  const query = new URLSearchParams(location.search);
  if (!["code", "error", "login_error"].some((name) => query.has(name))) return null;
  /** @type {PendingLogin | null} */
  const pending = load(sessionStorage);
  sessionStorage.removeItem(STORAGE_KEY);
  // Keep the code out of the browser's history, and return to the page that the user asked for.
  history.replaceState(null, "", ROOT + (pending?.hash ?? ""));
  if (query.has("login_error")) throw new ApiError(401, query.get("login_error") === "no_tag" ? NO_TAG : TOKEN_REFUSED);
  const provider = findProvider(pending?.id);
  if (!pending || !provider || query.get("state") !== pending.state) throw new ApiError(400, "This login was not started in this tab. Log in again.");
  if (query.has("iss") && query.get("iss") !== pending.metadata.issuer) throw new ApiError(400, "The login response came from another provider. Log in again.");
  if (query.has("error")) throw new ApiError(400, `The provider refused the login: ${query.get("error_description") ?? query.get("error")}`);
  const form = { grant_type: "authorization_code", code: query.get("code") ?? "", code_verifier: pending.verifier, redirect_uri: REDIRECT_URI };
  const accessToken = await requestTokens(provider, { id: provider.id, metadata: pending.metadata }, form);
  return startSession(undefined, bearer(accessToken)).catch((error) => {
    if (error.status !== 401) throw error;
    throw new ApiError(401, { "Not management user": NO_TAG, Not_Authorized: TOKEN_REFUSED }[String(error.message)] ?? error.message);
  });
}

/** Refreshes the session's token about halfway through its remaining lifetime.
 * @param {number | undefined} remainingS */
export function scheduleRefresh(remainingS) {
  clearTimeout(refreshTimer);
  const grant = loadGrant();
  if (!remainingS || remainingS < 1 || !grant?.refreshToken) return;
  // The jitter keeps two tabs from using the same refresh token at once, which providers treat as theft.
  const delayS = Math.min(remainingS, 7_200) * (0.4 + 0.2 * Math.random());
  refreshTimer = setTimeout(() => refresh(grant.receivedAt).catch(() => scheduleRefresh(remainingS - delayS)), delayS * 1000);
}

/** @param {number | undefined} receivedAt the time of the tokens to replace */
async function refresh(receivedAt) {
  const grant = loadGrant();
  // Another tab has refreshed the token.
  if (grant?.receivedAt !== receivedAt) return scheduleRefresh((await whoAmI())?.expires_in);
  const provider = findProvider(grant?.id);
  if (!grant?.refreshToken || !provider) return;
  const accessToken = await requestTokens(provider, grant, { grant_type: "refresh_token", refresh_token: grant.refreshToken });
  scheduleRefresh((await send("PUT", "/session", undefined, bearer(accessToken)))?.expires_in);
}

/** Whether the user has a session at a provider that the UI can end. */
export const canLogOutAtProvider = () => Boolean(endSessionEndpoint(loadGrant()));

/** Discards the provider's tokens. */
export function forgetTokens() {
  clearTimeout(refreshTimer);
  localStorage.removeItem(STORAGE_KEY);
}

/** Discards the tokens, and leaves the UI for the provider's logout page if it has one. */
export function logOutAtProvider() {
  const grant = loadGrant();
  const endpoint = endSessionEndpoint(grant);
  forgetTokens();
  if (!endpoint) return;
  const hint = grant?.idToken ? { id_token_hint: grant.idToken } : undefined;
  redirect(endpoint, { ...hint, client_id: findProvider(grant?.id)?.client_id ?? "", post_logout_redirect_uri: ROOT });
}

/** @param {Grant | null} grant */
const endSessionEndpoint = (grant) => findProvider(grant?.id)?.end_session_endpoint ?? grant?.metadata.end_session_endpoint;

/** Calls the token endpoint, stores the new refresh and ID tokens, and returns the access token.
 * @param {Provider} provider
 * @param {Grant} grant
 * @param {Record<string, string>} form
 * @returns {Promise<string>} */
async function requestTokens(provider, grant, form) {
  // A client secret stays on the node, which then makes the request.
  const tokens = provider.has_client_secret
    ? await send("POST", "/session/token", { resource_server: provider.id, ...form })
    : await callProvider(grant.metadata.token_endpoint, new URLSearchParams({ ...provider.token_params, ...form, client_id: provider.client_id }));
  if (typeof tokens.access_token !== "string") throw new ApiError(502, "The provider did not return an access token.");
  localStorage.setItem(STORAGE_KEY, JSON.stringify({ ...grant, refreshToken: tokens.refresh_token ?? grant.refreshToken, idToken: tokens.id_token ?? grant.idToken, receivedAt: Date.now() }));
  return tokens.access_token;
}

/** @param {string} url
 * @param {URLSearchParams} [form] sent with POST
 * @returns {Promise<any>} */
async function callProvider(url, form) {
  const response = await fetch(url, { method: form ? "POST" : "GET", body: form, signal: AbortSignal.timeout(PROVIDER_TIMEOUT_MS) }).catch(() => {
    throw new ApiError(0, `Failed to reach ${url}. Check that the provider is running, that the browser trusts its certificate, and that it allows requests from ${location.origin}.`);
  });
  const body = await response.json().catch(() => null);
  if (response.ok && body) return body;
  throw new ApiError(response.status, `The request to ${url} failed: ${body?.error_description ?? body?.error ?? `status ${response.status}`}`);
}

/** @param {string} endpoint
 * @param {Record<string, string>} params */
function redirect(endpoint, params) {
  if (!/^https?:\/\//i.test(endpoint)) throw new ApiError(502, "The provider's discovery document has no valid endpoint for this step.");
  const url = new URL(endpoint);
  for (const [name, value] of Object.entries(params)) url.searchParams.set(name, value);
  location.assign(url);
}
