//! Interprets a token's claims: its audience, expiry, user name and scopes. This module does no I/O, reads no
//! clock, and leaves the signature to `token`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::pattern::Syntax;
use super::rich_authorization;
use super::scopes::Scopes;
use super::token::{Claims, InvalidToken};
use crate::backend::{Account, Rules};

/// RabbitMQ's limit. It counts distinct scopes that have the resource server's prefix.
const SCOPES_MAX: usize = 2048;
/// The end of the year 9999. Later expiry times are capped, so that arithmetic on them cannot overflow.
const EXPIRY_MAX_S: u64 = 253_402_300_799;
/// The minimum leeway for `nbf`. Providers set it to their current time, so any clock skew would refuse new tokens.
const NOT_BEFORE_LEEWAY: Duration = Duration::from_secs(30);
/// Where Keycloak puts the permissions in a requesting party token.
const KEYCLOAK_PERMISSIONS: &str = "authorization.permissions.scopes";

/// The settings for the tokens of one audience.
#[derive(Clone)]
pub(super) struct ResourceServer {
    pub(super) id: String,
    /// The type of the `authorization_details` that apply.
    pub(super) kind: Option<String>,
    pub(super) verify_audience: bool,
    pub(super) require_expiry: bool,
    pub(super) leeway: Duration,
    /// The default is the ID and a dot.
    pub(super) scope_prefix: Option<String>,
    pub(super) additional_scope_paths: Vec<String>,
    pub(super) aliases: BTreeMap<String, Vec<String>>,
    pub(super) syntax: Syntax,
    pub(super) username_claims: Vec<String>,
}

impl ResourceServer {
    /// Returns a resource server with RabbitMQ's defaults.
    pub(super) fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            kind: None,
            verify_audience: true,
            require_expiry: true,
            leeway: Duration::ZERO,
            scope_prefix: None,
            additional_scope_paths: Vec::new(),
            aliases: BTreeMap::new(),
            syntax: Syntax::Wildcard,
            username_claims: vec!["sub".to_owned(), "client_id".to_owned()],
        }
    }

    /// Selects the one server that the audience names, or else the one server that accepts any audience.
    pub(super) fn select<'a, T>(
        servers: &'a [(Self, T)],
        claims: &Claims,
    ) -> Result<&'a (Self, T), InvalidToken> {
        let is_named = |server: &Self| words(claims.get("aud")).any(|audience| audience == server.id);
        let any_is_named = servers.iter().any(|(server, _)| is_named(server));
        let mut candidates = servers
            .iter()
            .filter(|(server, _)| if any_is_named { is_named(server) } else { !server.verify_audience });
        match (candidates.next(), candidates.next()) {
            (Some(only), None) => Ok(only),
            (Some(_), Some(_)) => Err(InvalidToken::AmbiguousAudience),
            (None, _) => Err(InvalidToken::UnknownAudience),
        }
    }

    /// Returns when the token expires, including the leeway.
    pub(super) fn expiry(
        &self,
        claims: &Claims,
        now: SystemTime,
    ) -> Result<Option<SystemTime>, InvalidToken> {
        let seconds = match claims.get("exp") {
            Some(seconds) => seconds.as_f64().ok_or(InvalidToken::InvalidExpiry)?,
            None if self.require_expiry => return Err(InvalidToken::NoExpiry),
            None => return Ok(None),
        };
        let expiry = timestamp(seconds);
        match now.duration_since(expiry) {
            Ok(elapsed) if elapsed >= self.leeway => Err(InvalidToken::Expired(elapsed.as_secs())),
            Ok(_) | Err(_) => Ok(Some(expiry + self.leeway)),
        }
    }

    fn check_not_before(&self, claims: &Claims, now: SystemTime) -> Result<(), InvalidToken> {
        let Some(seconds) = claims.get("nbf").filter(|value| !value.is_null()) else { return Ok(()) };
        match timestamp(seconds.as_f64().ok_or(InvalidToken::InvalidNotBefore)?).duration_since(now) {
            Ok(early) if early > self.leeway.max(NOT_BEFORE_LEEWAY) => {
                Err(InvalidToken::NotYetValid(early.as_secs()))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Builds the account for a token whose signature has been verified.
    pub(super) fn account(&self, claims: &Claims, now: SystemTime) -> Result<Account, InvalidToken> {
        let expires_at = self.expiry(claims, now)?;
        self.check_not_before(claims, now)?;
        let scopes = self.scopes(claims);
        if scopes.len() > SCOPES_MAX {
            return Err(InvalidToken::TooManyScopes(SCOPES_MAX));
        }
        let text = |claim: &str| claims.get(claim)?.as_str().filter(|text| !text.is_empty());
        Ok(Account {
            name: self.username_claims.iter().find_map(|claim| text(claim)).unwrap_or("unknown").to_owned(),
            tags: scopes.iter().filter_map(|scope| scope.strip_prefix("tag:")).map(str::to_owned).collect(),
            subject: text("sub").or_else(|| text("client_id")).map(str::to_owned),
            expires_at,
            rules: Rules::Local(Arc::new(Scopes::parse(
                scopes.iter().map(String::as_str),
                self.syntax,
                claims,
            ))),
        })
    }

    /// Collects the scopes from all sources, and removes their prefix.
    pub(super) fn scopes(&self, claims: &Claims) -> BTreeSet<String> {
        let mut found: BTreeSet<_> = words(claims.get("scope")).map(Cow::Borrowed).collect();
        for path in self.additional_scope_paths.iter().map(String::as_str).chain([KEYCLOAK_PERMISSIONS]) {
            // The name of a claim may itself contain dots, as Auth0's `https://example.com/roles` does.
            match claims.get(path) {
                Some(value) => self.collect(value, "", &mut found),
                None => self.descend(claims, path, &mut found),
            }
        }
        let aliased = found.iter().filter_map(|name| self.aliases.get(&**name)).flatten().map(String::as_str);
        let prefix = self.scope_prefix.clone().unwrap_or_else(|| format!("{}.", self.id));
        let all = found.iter().map(|scope| &**scope).chain(aliased);
        let mut scopes: BTreeSet<_> =
            all.filter_map(|scope| scope.strip_prefix(&prefix)).map(str::to_owned).collect();
        if let Some(kind) = &self.kind {
            scopes.extend(rich_authorization::scopes(claims, &self.id, kind, self.syntax));
        }
        scopes
    }

    fn descend<'a>(&self, object: &'a Claims, path: &str, found: &mut BTreeSet<Cow<'a, str>>) {
        let (name, rest) = path.split_once('.').unwrap_or((path, ""));
        if let Some(value) = object.get(name) {
            self.collect(value, rest, found);
        }
    }

    /// Follows `path` through objects and lists of objects, and adds the scopes at its end.
    fn collect<'a>(&self, value: &'a Value, path: &str, found: &mut BTreeSet<Cow<'a, str>>) {
        match (value, path) {
            (Value::Object(by_server), "") => {
                found.extend(
                    words(by_server.get(&self.id)).map(|scope| format!("{}.{scope}", self.id).into()),
                );
            }
            (_, "") => found.extend(words(Some(value)).map(Cow::Borrowed)),
            (Value::Object(object), _) => self.descend(object, path, found),
            (Value::Array(items), _) => {
                items
                    .iter()
                    .filter_map(Value::as_object)
                    .for_each(|object| self.descend(object, path, found));
            }
            _ => {}
        }
    }
}

fn timestamp(seconds: f64) -> SystemTime {
    // The cast drops the fraction and turns a negative number into 0.
    UNIX_EPOCH + Duration::from_secs((seconds as u64).min(EXPIRY_MAX_S))
}

/// Returns the words of a space-separated string, or the strings in a list.
fn words(value: Option<&Value>) -> impl Iterator<Item = &str> {
    let of_string = value.and_then(Value::as_str).into_iter().flat_map(|text| text.split(' '));
    let of_list = value.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    of_string.chain(of_list).filter(|word| !word.is_empty())
}
