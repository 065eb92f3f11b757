//! The HTTP backend, which sends every login and permission check to a web service.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode, Uri, header};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use tokio::sync::Semaphore;

use crate::backend::{Account, Backend, Login, Origin, RemoteRules, Rules};
use crate::check::{Check, Decision, Refusal, Target};
use crate::fetch::{FetchError, HttpClient};
use crate::keys::Keys;
use crate::tls::ClientTls;

/// RabbitMQ waits for 15 s. By then a client's handshake has timed out, and the next backend could not help it.
const DEFAULT_TIMEOUT_MS: u64 = 5000;
/// Maximum number of requests in flight about one user name, which is a quarter of the client's limit.
const USER_REQUESTS_MAX: usize = 128;
/// Maximum length of a reason from the service, in characters. A reply text has room for 255 bytes.
const REASON_MAX_CHARS: usize = 200;

type Parameters<'a> = Vec<(&'static str, &'a [u8])>;

/// The HTTP backend.
pub(crate) struct HttpBackend(Arc<Service>);

struct Service {
    client: HttpClient,
    method: Method,
    user: Endpoint,
    vhost: Endpoint,
    resource: Endpoint,
    topic: Endpoint,
    discloses_reasons: bool,
    timeout: Duration,
    /// Limits the requests about one user name, so that its slow requests leave room for other users.
    shares: Mutex<HashMap<String, Weak<Semaphore>>>,
}

/// One of the service's four URLs.
struct Endpoint {
    /// The setting that names the URL. Decisions refer to it, because the URL may contain a secret.
    key: String,
    url: String,
    /// The credentials from the URL's user information.
    authorization: Option<HeaderValue>,
}

/// A response that the protocol defines.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Allow { tags: Vec<String> },
    Deny { reason: String },
}

impl HttpBackend {
    pub(crate) fn from_keys(keys: &mut Keys) -> Option<Self> {
        let method = match keys.take("auth_http.http_method").as_deref() {
            None | Some("get") => Method::GET,
            Some("post") => Method::POST,
            Some(other) => {
                keys.error("auth_http.http_method", format!("expected get or post, found {other:?}"));
                Method::GET
            }
        };
        let mut millis = |key| keys.parse(key, "a number of milliseconds").map(Duration::from_millis);
        let timeout =
            millis("auth_http.request_timeout").unwrap_or(Duration::from_millis(DEFAULT_TIMEOUT_MS));
        let connect_timeout = millis("auth_http.connection_timeout").unwrap_or(timeout);
        let tls = ClientTls::from_keys(keys, "auth_http.ssl_options");
        let discloses_reasons = keys.boolean("auth_http.authorization_failure_disclosure").unwrap_or(false);
        let [user, vhost, resource, topic] =
            ["user", "vhost", "resource", "topic"].map(|name| Endpoint::from_keys(keys, name));
        Some(Self(Arc::new(Service {
            client: HttpClient::with_connect_timeout(&tls, timeout, connect_timeout),
            method,
            user: user?,
            vhost: vhost?,
            resource: resource?,
            topic: topic?,
            discloses_reasons,
            timeout,
            shares: Mutex::default(),
        })))
    }
}

#[async_trait]
impl Backend for HttpBackend {
    async fn authenticate(&self, Login { user, password, origin }: Login<'_>) -> Result<Account, Refusal> {
        let optional = [
            ("password", password),
            ("vhost", origin.vhost.as_deref().map(str::as_bytes)),
            ("client_id", origin.client_id.as_deref().map(str::as_bytes)),
        ];
        let mut parameters = vec![("username", user.as_bytes())];
        parameters.extend(optional.into_iter().filter_map(|(name, value)| Some((name, value?))));
        match self.0.call(&self.0.user, user, &parameters).await? {
            Verdict::Allow { tags } => {
                let rules = UserRules { service: Arc::clone(&self.0), user: user.to_owned() };
                let rules = Rules::Remote(Arc::new(rules));
                Ok(Account { name: user.to_owned(), tags, subject: None, expires_at: None, rules })
            }
            // Services echo their input, and this text is logged.
            Verdict::Deny { reason } => Err(self.0.user.denial(&without_password(&reason, password))),
        }
    }

    /// As in RabbitMQ, the service gets the password too, and the tags in its response do not count.
    async fn authorize(&self, user: &str, login: Login<'_>) -> Result<Account, Refusal> {
        Ok(Account { tags: Vec::new(), ..self.authenticate(Login { user, ..login }).await? })
    }

    fn resume(&self, user: &str, _: &str) -> Option<Arc<dyn RemoteRules>> {
        Some(Arc::new(UserRules { service: Arc::clone(&self.0), user: user.to_owned() }))
    }
}

struct UserRules {
    service: Arc<Service>,
    user: String,
}

#[async_trait]
impl RemoteRules for UserRules {
    async fn check(&self, check: &Check<'_>, tags: &[String], origin: &Origin) -> Decision<'static> {
        let (Self { service, user }, vhost) = (self, &*check.vhost);
        let (tags, ip, client_id) = (tags.join(" "), origin.address.to_string(), origin.client_id.as_deref());
        let mut parameters = vec![("username", user.as_str()), ("vhost", vhost)];
        let endpoint = match &check.target {
            Target::Vhost => {
                parameters.extend([("ip", ip.as_str()), ("tags", &tags)]);
                parameters.extend(client_id.map(|id| ("client_id", id)));
                &service.vhost
            }
            Target::Resource { kind, name, permission } => {
                let (kind, permission) = (kind.as_str(), permission.as_str());
                parameters.extend([("resource", kind), ("name", name), ("permission", permission)]);
                parameters.push(("tags", &tags));
                parameters.extend(client_id.map(|id| ("client_id", id)));
                &service.resource
            }
            Target::Topic { exchange, routing_key, permission } => {
                parameters.extend([
                    ("resource", "topic"),
                    ("name", exchange),
                    ("permission", permission.as_str()),
                ]);
                parameters.extend([("tags", tags.as_str()), ("routing_key", routing_key)]);
                parameters.extend(client_id.map(|id| ("variable_map.client_id", id)));
                parameters.extend([("variable_map.username", user.as_str()), ("variable_map.vhost", vhost)]);
                &service.topic
            }
        };
        let parameters = parameters.into_iter().map(|(name, value)| (name, value.as_bytes())).collect();
        match service.call(endpoint, user, &parameters).await? {
            Verdict::Allow { tags } if tags.is_empty() => {
                Ok(Cow::Owned(format!("{} responded with allow", endpoint.key)))
            }
            Verdict::Allow { .. } => Err(endpoint.fault("only user_path may respond with tags")),
            Verdict::Deny { reason } if service.discloses_reasons && !reason.is_empty() => {
                Err(Refusal::Disclosed(shorten(&reason)))
            }
            Verdict::Deny { reason } => Err(endpoint.denial(&reason)),
        }
    }

    fn account(&self) -> Option<&str> {
        Some(&self.user)
    }
}

impl Service {
    fn share(&self, user: &str) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
            if shares.len() == shares.capacity() {
                shares.retain(|_, share| share.strong_count() > 0);
            }
            let share = Arc::new(Semaphore::new(USER_REQUESTS_MAX));
            shares.insert(user.to_owned(), Arc::downgrade(&share));
            share
        })
    }

    async fn call(
        &self,
        endpoint: &Endpoint,
        user: &str,
        parameters: &Parameters<'_>,
    ) -> Result<Verdict, Refusal> {
        let encode = |(name, value): &(&str, &[u8])| {
            format!("{name}={}", form_urlencoded::byte_serialize(value).collect::<String>())
        };
        let form = parameters.iter().map(encode).collect::<Vec<_>>().join("&");
        let mut request = Request::builder().method(&self.method);
        if let Some(authorization) = &endpoint.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = if self.method == Method::POST {
            let request = request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
            request.uri(&endpoint.url).body(Bytes::from(form))
        } else {
            let separator = if endpoint.url.contains('?') { '&' } else { '?' };
            request.uri(format!("{}{separator}{form}", endpoint.url)).body(Bytes::new())
        };
        let request = request.map_err(|_| endpoint.fault("the URL is too long; use http_method = post"))?;
        let share = self.share(user);
        let response = tokio::time::timeout(self.timeout, async {
            let _permit = share.acquire().await;
            self.client.send(request).await
        });
        let response = response.await.unwrap_or(Err(FetchError::Timeout(self.timeout)));
        let response = response.map_err(|error| endpoint.fault(error))?;
        match (response.status, parse_verdict(&response.body)) {
            (StatusCode::OK | StatusCode::CREATED, verdict) => {
                verdict.ok_or_else(|| endpoint.fault("the response is neither allow nor deny"))
            }
            // These are refusals. As faults, they would never revoke a grant that is in use.
            (status, Some(denial @ Verdict::Deny { .. })) if status.is_client_error() => Ok(denial),
            (StatusCode::FORBIDDEN, _) => Ok(Verdict::Deny { reason: String::new() }),
            (status, _) => Err(endpoint.fault(format!("status {}", status.as_u16()))),
        }
    }
}

impl Endpoint {
    fn from_keys(keys: &mut Keys, name: &str) -> Option<Self> {
        let key = format!("auth_http.{name}_path");
        let url = keys.take(&key).unwrap_or_else(|| format!("http://localhost:8000/auth/{name}"));
        let parts = url.parse::<Uri>().ok().and_then(|uri| {
            let scheme = uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))?.to_owned();
            Some((scheme, uri.authority()?.to_string(), uri.path_and_query()?.to_string()))
        });
        let Some((scheme, authority, path)) = parts else {
            keys.error(&key, "expected a URL that starts with http:// or https://");
            return None;
        };
        let (credentials, host) = authority.rsplit_once('@').unwrap_or(("", &authority));
        let basic = format!("Basic {}", STANDARD.encode(Cow::from(percent_decode_str(credentials))));
        let authorization = HeaderValue::try_from(basic).ok().filter(|_| !credentials.is_empty());
        Some(Self { key, url: format!("{scheme}://{host}{path}"), authorization })
    }

    fn denial(&self, reason: &str) -> Refusal {
        Refusal::Denied(format!("{} responded with deny {}", self.key, shorten(reason)).trim_end().to_owned())
    }

    fn fault(&self, cause: impl std::fmt::Display) -> Refusal {
        Refusal::Fault(format!("{}: {cause}", self.key))
    }
}

fn parse_verdict(body: &[u8]) -> Option<Verdict> {
    let body = String::from_utf8_lossy(body);
    let body = body.trim_start_matches('\u{feff}').trim();
    let (word, rest) = body.split_once(char::is_whitespace).unwrap_or((body, ""));
    match word.to_ascii_lowercase().as_str() {
        "allow" => Some(Verdict::Allow { tags: rest.split_whitespace().map(str::to_lowercase).collect() }),
        "deny" => Some(Verdict::Deny { reason: rest.trim().to_owned() }),
        _ => None,
    }
}

fn without_password(reason: &str, password: Option<&[u8]>) -> String {
    match password.filter(|password| !password.is_empty()) {
        Some(password) => reason.replace(&*String::from_utf8_lossy(password), "***"),
        None => reason.to_owned(),
    }
}

/// Makes a reason fit on one line of the log.
fn shorten(reason: &str) -> String {
    reason.chars().take(REASON_MAX_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_words_allow_and_deny_are_verdicts() {
        let allow =
            |tags: &[&str]| Some(Verdict::Allow { tags: tags.iter().map(ToString::to_string).collect() });
        let deny = |reason: &str| Some(Verdict::Deny { reason: reason.to_owned() });
        for (body, expected) in [
            ("allow", allow(&[])),
            ("\u{feff} ALLOW\r\n", allow(&[])),
            ("allow Administrator  management\n", allow(&["administrator", "management"])),
            ("Deny", deny("")),
            ("deny Not today ", deny("Not today")),
            ("allowed", None),
            ("\"allow\"", None),
            ("", None),
        ] {
            assert_eq!(parse_verdict(body.as_bytes()), expected, "{body:?}");
        }
    }
}
