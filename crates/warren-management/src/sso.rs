//! The node's part of single sign-on. The authorization code flow itself runs in the browser, in
//! `pages/core/sso.js`, because the node often cannot reach the provider at the URL that users see.

use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use serde_json::Value;
use warren_api::{LoginChallenge, LoginMethods, LoginProvider, ProviderTokens};
use warren_broker::admin::Operator;
use warren_broker::auth::{Refusal, SignOnProvider};

use crate::credentials::Credentials;
use crate::error::ApiError;
use crate::request::body::Object;
use crate::response::reply;
use crate::server::peer::Peer;
use crate::{Management, audit, auth, session};

/// The operations of single sign-on that need no login.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SignOnAction {
    Methods,
    Challenge,
    RequestTokens,
    /// Starts a session with a token that the provider's page posts.
    PostedToken,
}

/// Handles one of the operations.
///
/// # Errors
/// Returns 400 for an invalid request or one that the provider refuses, 401 for a refresh without a login, and 503
/// if the provider fails.
pub(crate) async fn handle(
    management: &Management,
    action: SignOnAction,
    head: &Parts,
    body: &Object,
    peer: Peer,
) -> Result<Response, ApiError> {
    let admin = management.running()?.as_ref();
    let mut response = match action {
        SignOnAction::Methods => {
            let settings = admin.single_sign_on();
            let providers = settings.providers.iter().map(describe).collect();
            reply::json(StatusCode::OK, &LoginMethods { password: settings.offers_password(), providers })
        }
        SignOnAction::Challenge => {
            let (state, verifier) = (session::new_token()?, session::new_token()?);
            let challenge = session::digest(&verifier);
            reply::json(StatusCode::OK, &LoginChallenge { state, verifier, challenge })
        }
        SignOnAction::RequestTokens => {
            session::require_ui(&head.headers)?;
            // Without this check, a leaked refresh token would be usable without the client secret.
            if body.text("grant_type")? == Some("refresh_token") {
                management.sessions.caller(admin, head, None, peer, &mut String::new()).await?;
            }
            reply::json(StatusCode::OK, &request_tokens(admin, body).await?)
        }
        SignOnAction::PostedToken => start_session(management, head, body, peer).await?,
    };
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

fn describe(provider: &SignOnProvider) -> LoginProvider {
    let has_client_secret = provider.has_client_secret();
    let token_params = provider.token_params.iter().filter(|_| !has_client_secret);
    LoginProvider {
        id: provider.id.clone(),
        label: provider.label.clone(),
        provider_url: provider.provider_url.clone(),
        metadata_url: provider.metadata_url.clone(),
        idp_initiated: provider.is_idp_initiated,
        client_id: provider.client_id.clone(),
        has_client_secret,
        scopes: provider.scopes.clone(),
        authorization_params: provider.authorization_params.iter().cloned().collect(),
        token_params: token_params.cloned().collect(),
        end_session_endpoint: provider.end_session_endpoint.clone(),
    }
}

async fn request_tokens(admin: &Operator, body: &Object) -> Result<ProviderTokens, ApiError> {
    let id = body.text("resource_server")?.unwrap_or_default();
    let provider = admin.single_sign_on().providers.iter().find(|provider| provider.id == id);
    let provider = provider.ok_or_else(|| ApiError::BadRequest("unknown resource_server".to_owned()))?;
    // Any other grant, such as client_credentials, would give an anonymous caller the client's own access.
    let keys: &[&str] = match body.text("grant_type")? {
        Some("authorization_code") => &["grant_type", "code", "code_verifier", "redirect_uri"],
        Some("refresh_token") => &["grant_type", "refresh_token"],
        Some(_) | None => {
            let reason = "grant_type must be authorization_code or refresh_token";
            return Err(ApiError::BadRequest(reason.to_owned()));
        }
    };
    body.require_keys(keys)?;
    let field = |key: &&'static str| Ok((*key, body.text(key)?.unwrap_or_default()));
    let form: Vec<_> = keys.iter().map(field).collect::<Result<_, ApiError>>()?;
    // Providers treat an empty parameter as omitted, so an empty verifier would redeem a code that has no PKCE.
    if let Some((key, _)) = form.iter().find(|(_, value)| value.is_empty()) {
        return Err(ApiError::BadRequest(format!("{key} must not be empty")));
    }
    let tokens = provider.request_tokens(&form).await.map_err(|refusal| match refusal {
        Refusal::Denied(reason) | Refusal::Disclosed(reason) => ApiError::BadRequest(reason),
        Refusal::Fault(reason) => ApiError::Unavailable(reason),
    })?;
    let text = |key: &str| tokens.get(key).and_then(Value::as_str).map(str::to_owned);
    Ok(ProviderTokens {
        access_token: text("access_token").unwrap_or_default(),
        refresh_token: text("refresh_token"),
        id_token: text("id_token"),
    })
}

/// Redirects to the UI, either with a session or with an error code.
async fn start_session(
    management: &Management,
    head: &Parts,
    form: &Object,
    peer: Peer,
) -> Result<Response, ApiError> {
    let admin = management.running()?.as_ref();
    // Any site can post this form and so choose the browser's user, which the operator has to opt in to.
    if !admin.single_sign_on().providers.iter().any(|provider| provider.is_idp_initiated) {
        let reason = "POST /login requires management.oauth_initiated_logon_type = idp_initiated";
        return Err(ApiError::BadRequest(reason.to_owned()));
    }
    let Some(token) = form.text("access_token")? else { return Ok(reply::redirect("./")) };
    let mut user = String::new();
    match management.sessions.start(admin, &Credentials::token(token), peer, &mut user).await {
        Ok((_, cookie)) => {
            let cookie = format!("{cookie}; Path={}/api", management.path_prefix);
            session::with_cookie(reply::redirect("./"), &cookie, &head.headers)
        }
        Err(error) => {
            audit::refused(admin, &user, peer, (&head.method, &head.uri), &error);
            let lacks_tag = matches!(&error, ApiError::NotAuthorised(reason) if reason == auth::NO_TAG);
            Ok(reply::redirect(if lacks_tag { "./?login_error=no_tag" } else { "./?login_error=refused" }))
        }
    }
}
