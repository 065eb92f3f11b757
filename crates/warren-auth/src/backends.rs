//! Builds the chains and their backends from the settings.
//!
//! `auth_backends.N` names one backend, or has the subkeys `authn` and `authz`. `authz` may name several
//! backends that are separated by colons. `N = a:b:c` is short for `N.authn = a` and `N.authz = b:c`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::backend::{Backend, Login};
use crate::cache::{Cache, Cached};
use crate::chain::{Entry, Identity, InternalUsers, LoginStep, Member, Source};
use crate::http_backend::HttpBackend;
use crate::keys::{KeyError, Keys};
use crate::ldap::LdapBackend;
use crate::oauth2::OAuth2Backend;
use crate::sso::SingleSignOn;

const NAMES: [&str; 6] = ["internal", "internal_loopback", "ldap", "http", "oauth2", "cache"];
const CACHED_BACKEND: &str = "auth_cache.cached_backend";

/// The chain that a login uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chain {
    /// `auth_backends`, for the messaging protocols.
    Messaging,
    /// `http_dispatch.auth_backends` if it is set, or else `auth_backends`.
    Http,
}

/// A node's authentication backends. The default has only the internal user database.
#[derive(Clone)]
pub struct Backends {
    messaging: Arc<[Arc<Entry>]>,
    http: Arc<[Arc<Entry>]>,
    cache: Option<Arc<Cache>>,
    single_sign_on: SingleSignOn,
}

impl Default for Backends {
    fn default() -> Self {
        let authentication = member("internal", Source::Internal);
        let chain: Arc<[_]> = [Arc::new(Entry { authentication, authorization: Vec::new() })].into();
        Self {
            messaging: Arc::clone(&chain),
            http: chain,
            cache: None,
            single_sign_on: SingleSignOn::default(),
        }
    }
}

impl fmt::Debug for Backends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [messaging, http] = [Chain::Messaging, Chain::Http].map(|chain| self.names(chain));
        f.debug_struct("Backends").field("messaging", &messaging).field("http", &http).finish()
    }
}

impl Backends {
    /// Reads the settings, and returns the backends and any warnings. It reads files, but uses no network.
    ///
    /// # Errors
    /// Returns every invalid setting, and every unknown one of a backend that is in use.
    pub fn from_keys(mut keys: Keys) -> Result<(Self, Vec<KeyError>), Vec<KeyError>> {
        let single_sign_on = SingleSignOn::from_keys(&mut keys);
        let mut builder = Builder { keys: &mut keys, external: BTreeMap::new(), cached: None };
        let messaging = builder.chain("auth_backends").unwrap_or_else(|| Self::default().messaging);
        let http = builder.chain("http_dispatch.auth_backends").unwrap_or_else(|| Arc::clone(&messaging));
        let mut used: Vec<&str> = builder.external.into_keys().collect();
        used.extend(builder.cached.as_ref().map(|_| "cache"));
        let cache = builder.cached.flatten().map(|(cache, _)| cache);
        // A backend that has found an error may not have read all of its keys.
        for key in if keys.errors.is_empty() { keys.remaining() } else { Vec::new() } {
            if key.starts_with("management.")
                || used.iter().any(|name| key.starts_with(&format!("auth_{name}.")))
            {
                keys.error(&key, "Warren does not support this key");
            }
        }
        match keys.errors.is_empty() {
            true => Ok((Self { messaging, http, cache, single_sign_on }, keys.warnings)),
            false => Err(keys.errors),
        }
    }

    /// Runs a login through a chain. Returns `None` if no entry accepts it. Each backend's decision is added
    /// to `steps`. Cancel safe.
    pub async fn log_in(
        &self,
        chain: Chain,
        login: Login<'_>,
        users: &dyn InternalUsers,
        steps: &mut Vec<LoginStep>,
    ) -> Option<Identity> {
        for entry in self.entries(chain) {
            if let Some(identity) = entry.log_in(login, users, steps).await {
                return Some(identity);
            }
        }
        None
    }

    /// Returns whether the chain has nothing but the internal database, without a restriction to loopback.
    #[must_use]
    pub fn is_internal_only(&self, chain: Chain) -> bool {
        self.members(chain).all(|member| matches!(member.source, Source::Internal))
    }

    /// Returns the names of the chain's backends, in order. Cached backends appear under their own names.
    #[must_use]
    pub fn names(&self, chain: Chain) -> Vec<&'static str> {
        self.members(chain).map(Member::name).collect()
    }

    /// Returns the login settings of the HTTP API and the management UI.
    #[must_use]
    pub fn single_sign_on(&self) -> &SingleSignOn {
        &self.single_sign_on
    }

    /// Returns whether an entry of the chain admits users by the internal database alone.
    #[must_use]
    pub fn accepts_internal_users(&self, chain: Chain, is_loopback: bool) -> bool {
        let accepts = |member: &Member| match member.source {
            Source::Internal => true,
            Source::InternalLoopback => is_loopback,
            Source::External(_) => false,
        };
        let mut entries = self.entries(chain).iter();
        entries.any(|entry| accepts(&entry.authentication) && entry.authorization.iter().all(accepts))
    }

    /// Empties this node's cache, if it has one.
    pub fn clear_cache(&self) {
        self.cache.iter().for_each(|cache| cache.clear());
    }

    fn entries(&self, chain: Chain) -> &[Arc<Entry>] {
        match chain {
            Chain::Messaging => &self.messaging,
            Chain::Http => &self.http,
        }
    }

    pub(crate) fn members(&self, chain: Chain) -> impl Iterator<Item = &Member> {
        let entries = self.entries(chain).iter();
        entries.flat_map(|entry| std::iter::once(&entry.authentication).chain(&entry.authorization))
    }
}

/// The backend names of an entry.
#[derive(Clone)]
struct EntryNames {
    authentication: &'static str,
    authorization: Vec<&'static str>,
}

/// Creates each backend once, when a chain first names it. `None` stands for one with invalid settings.
struct Builder<'a> {
    keys: &'a mut Keys,
    external: BTreeMap<&'static str, Option<Member>>,
    cached: Option<Option<(Arc<Cache>, EntryNames)>>,
}

impl Builder<'_> {
    fn chain(&mut self, root: &str) -> Option<Arc<[Arc<Entry>]>> {
        let below = self.keys.below(root);
        let mut places: Vec<&str> = below.iter().filter_map(|key| key.split('.').next()).collect();
        places.sort_by_key(|place| (place.parse::<u64>().unwrap_or(u64::MAX), *place));
        places.dedup();
        let mut keys: Vec<String> = places.iter().map(|place| format!("{root}.{place}")).collect();
        if let Some(value) = self.keys.take(root) {
            self.keys.error(root, format!("expected a numbered key, as in `{root}.1 = {value}`"));
        }
        let entries: Vec<_> = keys.drain(..).filter_map(|key| self.entry(&key)).map(Arc::new).collect();
        for key in self.keys.below(root) {
            self.keys.error(&format!("{root}.{key}"), "expected authn or authz after the number");
        }
        (!places.is_empty()).then(|| entries.into())
    }

    fn entry(&mut self, key: &str) -> Option<Entry> {
        let names = self.names(key)?;
        let authentication = match names.authentication {
            "cache" => {
                let (cache, cached) = self.cached()?;
                self.behind(&cache, cached.authentication)?
            }
            name => self.member(name)?,
        };
        let mut authorization = Vec::new();
        for name in names.authorization {
            if name == "cache" {
                let (cache, cached) = self.cached()?;
                for name in cached.authorization {
                    authorization.push(self.behind(&cache, name)?);
                }
            } else {
                authorization.push(self.member(name)?);
            }
        }
        let is_repeat =
            |one: &Member| (one.name, one.is_cached) == (authentication.name, authentication.is_cached);
        if authorization.iter().all(is_repeat) {
            authorization.clear();
        }
        Some(Entry { authentication, authorization })
    }

    /// Reads `key` and its subkeys. A backend that is named alone serves for both steps.
    fn names(&mut self, key: &str) -> Option<EntryNames> {
        let [both, authn, authz] = [key.to_owned(), format!("{key}.authn"), format!("{key}.authz")]
            .map(|key| self.keys.take(&key).map(|value| self.parse_names(&key, &value)));
        let names = match (both, authn, authz) {
            (None, None, None) => return None,
            (Some(names), None, None) | (None, Some(names), None) | (None, None, Some(names)) => names?,
            (None, Some(authn), Some(authz)) => [authn?, authz?].concat(),
            (Some(_), _, _) => {
                self.keys.error(key, "set either this key, or its subkeys authn and authz");
                return None;
            }
        };
        let (&authentication, rest) = names.split_first()?;
        Some(EntryNames {
            authentication,
            authorization: if rest.is_empty() { &names } else { rest }.to_vec(),
        })
    }

    fn parse_names(&mut self, key: &str, value: &str) -> Option<Vec<&'static str>> {
        let parse = |given: &str| {
            let name = match given.trim().trim_start_matches("rabbit_auth_backend_") {
                "oauth" => "oauth2",
                name => name,
            };
            let known = NAMES.into_iter().find(|known| *known == name);
            if known.is_none() {
                self.keys.error(key, format!("unknown backend {given:?}; Warren has {}", NAMES.join(", ")));
            }
            known
        };
        value.split(':').map(parse).collect()
    }

    fn member(&mut self, name: &'static str) -> Option<Member> {
        fn shared(backend: impl Backend + 'static) -> Source {
            Source::External(Arc::new(backend))
        }
        let create: fn(&mut Keys) -> Option<Source> = match name {
            "internal" => return Some(member(name, Source::Internal)),
            "internal_loopback" => return Some(member(name, Source::InternalLoopback)),
            "ldap" => |keys| LdapBackend::from_keys(keys).map(shared),
            "http" => |keys| HttpBackend::from_keys(keys).map(shared),
            "oauth2" => |keys| OAuth2Backend::from_keys(keys).map(shared),
            _ => {
                self.keys.error(CACHED_BACKEND, "the cache cannot be its own backend");
                return None;
            }
        };
        let keys = &mut *self.keys;
        let created =
            self.external.entry(name).or_insert_with(|| create(keys).map(|source| member(name, source)));
        if created.is_none() && keys.errors.is_empty() {
            keys.error(&format!("auth_{name}"), "the backend is not configured");
        }
        created.clone()
    }

    fn cached(&mut self) -> Option<(Arc<Cache>, EntryNames)> {
        if self.cached.is_none() {
            // An invalid name has been reported, so the default only applies to a missing one.
            let default = || EntryNames { authentication: "internal", authorization: vec!["internal"] };
            let names = self.names(CACHED_BACKEND).unwrap_or_else(default);
            self.cached = Some(Cache::from_keys(self.keys).map(|cache| (Arc::new(cache), names)));
        }
        self.cached.clone().flatten()
    }

    /// Puts a backend behind the cache. The internal database is in memory already, and stays current.
    fn behind(&mut self, cache: &Arc<Cache>, name: &'static str) -> Option<Member> {
        let plain = self.member(name)?;
        let Source::External(backend) = plain.source.clone() else { return Some(plain) };
        let source = Source::External(Arc::new(Cached { name, backend, cache: Arc::clone(cache) }));
        Some(Member { source, is_cached: true, ..plain })
    }
}

fn member(name: &'static str, source: Source) -> Member {
    Member { name, source, is_cached: false, warned_at: Arc::default() }
}
