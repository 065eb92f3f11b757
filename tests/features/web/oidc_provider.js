// An OpenID provider for test_single_sign_on.py. Any name can log in, and gets the roles in the file `roles`.
// The library's own pages load fonts from the internet, so this file replaces all of them.
//
// Usage: node oidc_provider.js SETTINGS_AS_JSON

import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { createRequire } from "node:module";
import { text } from "node:stream/consumers";
import { pathToFileURL } from "node:url";

const { port, certificate, key, ui, roles, portal, modules } = JSON.parse(process.argv[2]);
const library = createRequire(`${modules}/`).resolve("oidc-provider");
const { default: Provider } = await import(pathToFileURL(library));

const client = {
  redirect_uris: [`${ui}js/oidc-oauth/login-callback.html`],
  post_logout_redirect_uris: [ui],
  grant_types: ["authorization_code", "refresh_token"],
};
const page = (body) => `<!doctype html><title>Provider</title>${body}`;

const provider = new Provider(`https://localhost:${port}`, {
  clients: [
    { ...client, client_id: "public", token_endpoint_auth_method: "none" },
    { ...client, client_id: "confidential", client_secret: "the-client-secret", token_endpoint_auth_method: "client_secret_post" },
  ],
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  cookies: { keys: ["test"] },
  pkce: { required: () => true },
  clientBasedCORS: (_context, origin) => origin === new URL(ui).origin,
  issueRefreshToken: () => true,
  rotateRefreshToken: true,
  findAccount: (_context, accountId) => ({ accountId, claims: () => ({ sub: accountId }) }),
  extraTokenClaims: (_context, token) => ({ roles: JSON.parse(readFileSync(roles))[token.accountId] ?? [] }),
  renderError: (context, error) => void (context.body = JSON.stringify(error)),
  features: {
    devInteractions: { enabled: false },
    resourceIndicators: {
      enabled: true,
      getResourceServerInfo: (_context, resource) => ({ scope: "api", audience: resource.replace("urn:", ""), accessTokenFormat: "jwt", accessTokenTTL: 600 }),
    },
    rpInitiatedLogout: {
      enabled: true,
      logoutSource: (context, form) => void (context.body = page(`${form}<button form="op.logoutForm" name="logout" value="yes">Sign out</button>`)),
      postLogoutSuccessSource: (context) => void (context.body = page("Signed out")),
    },
  },
});

async function interact(request, response) {
  const { params, session } = await provider.interactionDetails(request, response);
  if (request.method === "GET" && !session) {
    response.setHeader("content-type", "text/html");
    return response.end(page(`<form method="post"><label>Account <input name="account"></label><button>Sign in</button><button name="cancel">Cancel</button></form>`));
  }
  const form = new URLSearchParams(await text(request));
  if (form.has("cancel")) return provider.interactionFinished(request, response, { error: "access_denied", error_description: "<b>cancelled</b>" });
  const accountId = session?.accountId ?? form.get("account");
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope("openid");
  grant.addResourceScope(params.resource, "api");
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

const serve = provider.callback();
createServer({ cert: readFileSync(certificate), key: readFileSync(key) }, (request, response) => {
  if (request.url === "/portal") return response.setHeader("content-type", "text/html").end(page(readFileSync(portal)));
  return request.url.startsWith("/interaction/") ? interact(request, response) : serve(request, response);
}).listen(port, "127.0.0.1", () => console.log("listening"));
