//! Reads the `auth_ldap.*` keys.

use std::num::NonZeroU16;
use std::time::Duration;

use rustls::pki_types::ServerName;
use warren_types::erlang;

use super::connection::Credentials;
use super::pool::{Limits, Pool};
use super::query::{self, Query};
use super::template::{Template, Variables};
use super::transport::{Server, Tls};
use crate::keys::Keys;
use crate::tls::ClientTls;

/// Half of the usual handshake timeout, which leaves time for the next backend in the chain.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
const DEFAULT_POOL_SIZE: usize = 64;
const DEFAULT_PORT: u16 = 389;
const TLS_OPTIONS: &str = "auth_ldap.ssl_options";
pub(super) const VHOST_ACCESS: &str = "auth_ldap.queries.vhost_access";
pub(super) const RESOURCE_ACCESS: &str = "auth_ldap.queries.resource_access";
pub(super) const TOPIC_ACCESS: &str = "auth_ldap.queries.topic_access";

pub(super) struct Settings {
    pub(super) pool: Pool,
    pub(super) user_dn_pattern: Template,
    /// The name to bind with, if it differs from the DN.
    pub(super) user_bind_pattern: Option<Template>,
    pub(super) lookup: Option<Lookup>,
    /// The account that runs queries. `None` means the user.
    pub(super) other_bind: Option<Credentials>,
    pub(super) group_base: Option<String>,
    pub(super) vhost_access: Query,
    pub(super) resource_access: Query,
    pub(super) topic_access: Query,
    pub(super) tags: Vec<(String, Query)>,
}

/// How to search for a user's DN.
pub(super) struct Lookup {
    pub(super) attribute: String,
    pub(super) base: String,
    /// The account that searches before the user's bind. `None` means that the user searches after it.
    pub(super) bind: Option<Credentials>,
}

impl Settings {
    pub(super) fn from_keys(keys: &mut Keys) -> Option<Self> {
        let errors = keys.errors.len();
        if keys.take("auth_ldap.log").is_some_and(|value| value != "false") {
            keys.warn(
                "auth_ldap.log",
                "has no effect; LDAP binds and searches are logged at the debug level",
            );
        }
        if keys.boolean("auth_ldap.anon_auth") == Some(true) {
            keys.warn("auth_ldap.anon_auth", "has no effect; an empty password is always refused");
        }
        let lookup_base = optional(keys, "auth_ldap.dn_lookup_base");
        let group_base = optional(keys, "auth_ldap.group_lookup_base").or_else(|| lookup_base.clone());
        let has_base = group_base.is_some();
        let mut access =
            |key| read_query(keys, key, has_base, Query::from_term).unwrap_or_else(|| Query::constant(true));
        let settings = Self {
            vhost_access: access(VHOST_ACCESS),
            resource_access: access(RESOURCE_ACCESS),
            topic_access: access(TOPIC_ACCESS),
            tags: read_query(keys, "auth_ldap.queries.tags", has_base, Query::tags_from_term)
                .unwrap_or_default(),
            pool: Pool::new(servers(keys), limits(keys)),
            user_dn_pattern: pattern(keys, "auth_ldap.user_dn_pattern")
                .unwrap_or_else(|| Template("${username}".into())),
            user_bind_pattern: pattern(keys, "auth_ldap.user_bind_pattern"),
            lookup: lookup(keys, lookup_base),
            other_bind: account(keys, "auth_ldap.other_bind"),
            group_base,
        };
        (keys.errors.len() == errors).then_some(settings)
    }
}

fn optional(keys: &mut Keys, key: &str) -> Option<String> {
    keys.take(key).filter(|value| value != "none")
}

fn read_query<T>(
    keys: &mut Keys,
    key: &str,
    has_group_base: bool,
    convert: fn(&erlang::Value) -> Result<T, String>,
) -> Option<T> {
    let parsed = query::parse(&keys.take(key)?).and_then(|term| Ok((convert(&term)?, term)));
    let (query, term) = parsed.map_err(|problem| keys.error(key, problem)).ok()?;
    for branch in query::unreachable_branches(&term) {
        let advice = r#"write a name as <<"name">>, and a permission or resource type without quotes"#;
        keys.warn(key, format!("the branch {branch} never applies; {advice}"));
    }
    let text = term.to_string();
    if !has_group_base && text.contains("{in_group_nested,") {
        keys.warn(key, "in_group_nested grants nothing until auth_ldap.group_lookup_base is set");
    }
    warn_of_unknown_variables(keys, key, &Template(text));
    Some(query)
}

fn pattern(keys: &mut Keys, key: &str) -> Option<Template> {
    let template = Template(optional(keys, key)?);
    if !["${username}", "${ad_user}"].iter().any(|variable| template.0.contains(variable)) {
        keys.warn(key, "does not contain ${username}, so all user names refer to the same account");
    }
    warn_of_unknown_variables(keys, key, &template);
    Some(template)
}

fn warn_of_unknown_variables(keys: &mut Keys, key: &str, template: &Template) {
    template.fill(|name, written| {
        if !Variables::NAMES.contains(&name) {
            keys.warn(key, format!("{written} is not a known variable, and is used as plain text"));
        }
        String::new()
    });
}

fn servers(keys: &mut Keys) -> Vec<Server> {
    let hosts = keys.take_list("auth_ldap.servers");
    if keys.take("auth_ldap.servers").is_some() || hosts.is_empty() {
        keys.error(
            "auth_ldap.servers",
            "the LDAP backend needs a server; set auth_ldap.servers.1 to a host name",
        );
    }
    let port = keys.parse("auth_ldap.port", "a port number").map_or(DEFAULT_PORT, NonZeroU16::get);
    let ldaps = keys.boolean("auth_ldap.use_ssl") == Some(true);
    let start_tls = keys.boolean("auth_ldap.use_starttls") == Some(true);
    if ldaps && start_tls {
        keys.warn("auth_ldap.use_starttls", "has no effect, because auth_ldap.use_ssl is set");
    }
    let tls = (ldaps || start_tls).then(|| ClientTls::from_keys(keys, TLS_OPTIONS));
    if tls.is_none() && (optional(keys, TLS_OPTIONS).is_some() || !keys.take_below(TLS_OPTIONS).is_empty()) {
        keys.warn(TLS_OPTIONS, "has no effect without auth_ldap.use_ssl or auth_ldap.use_starttls");
    }
    let server = |host: String| {
        let name = server_name(keys, "auth_ldap.servers", &host)?;
        let tls = tls.as_ref().map(|tls| Tls {
            config: tls.config(),
            name: tls.server_name.clone().unwrap_or(name),
            start_tls: !ldaps,
        });
        Some(Server { host, port, tls })
    };
    hosts.into_iter().filter_map(server).collect()
}

fn server_name(keys: &mut Keys, key: &str, host: &str) -> Option<ServerName<'static>> {
    let problem =
        || format!("expected a host name or an IP address without a scheme or port, found {host:?}");
    ServerName::try_from(host.to_owned()).map_err(|_| keys.error(key, problem())).ok()
}

fn limits(keys: &mut Keys) -> Limits {
    let timeout = match duration(keys, "auth_ldap.timeout") {
        Some(Duration::MAX | Duration::ZERO) => {
            let problem = format!("must be finite and above zero; using {} ms", DEFAULT_TIMEOUT.as_millis());
            keys.warn("auth_ldap.timeout", problem);
            DEFAULT_TIMEOUT
        }
        timeout => timeout.unwrap_or(DEFAULT_TIMEOUT),
    };
    let size = keys.parse::<NonZeroU16>("auth_ldap.connection_pool_size", "a number from 1 to 65535");
    Limits {
        size: size.map_or(DEFAULT_POOL_SIZE, |size| size.get().into()),
        timeout,
        idle_timeout: duration(keys, "auth_ldap.idle_timeout").unwrap_or(DEFAULT_IDLE_TIMEOUT),
    }
}

fn duration(keys: &mut Keys, key: &str) -> Option<Duration> {
    let value = keys.take(key)?;
    if value == "infinity" {
        return Some(Duration::MAX);
    }
    let parsed = value.parse::<u32>().map(|milliseconds| Duration::from_millis(milliseconds.into()));
    parsed.map_err(|_| keys.error(key, format!("expected milliseconds or infinity, found {value:?}"))).ok()
}

fn lookup(keys: &mut Keys, base: Option<String>) -> Option<Lookup> {
    const ATTRIBUTE: &str = "auth_ldap.dn_lookup_attribute";
    let bind = account(keys, "auth_ldap.dn_lookup_bind");
    let attribute = query::attribute_name(&optional(keys, ATTRIBUTE)?);
    let attribute = attribute.map_err(|problem| keys.error(ATTRIBUTE, problem)).ok()?;
    if base.is_none() {
        keys.error("auth_ldap.dn_lookup_base", format!("is required with {ATTRIBUTE}"));
    }
    Some(Lookup { attribute, base: base?, bind })
}

/// Reads `as_user`, which becomes `None`, or `anon`, or a service account.
fn account(keys: &mut Keys, key: &str) -> Option<Credentials> {
    let name = keys.take(&format!("{key}.user_dn"));
    let password = keys.take(&format!("{key}.password"));
    let problem = match (keys.take(key).as_deref(), name, password) {
        (Some("as_user"), ..) | (None, None, None) => return None,
        (Some("anon"), ..) => return Some(Credentials::default()),
        (Some(_), ..) => "expected as_user or anon, or the keys user_dn and password below it",
        (None, _, Some(password)) if password.starts_with("encrypted:") => {
            "encrypted passwords are not supported; set the password itself, for example from the environment"
        }
        (None, Some(name), Some(password)) if !name.is_empty() && !password.is_empty() => {
            return Some(Credentials { name, password });
        }
        (None, ..) => "needs both a user_dn and a password; use anon for an anonymous bind",
    };
    keys.error(key, problem);
    None
}
