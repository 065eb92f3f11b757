//! Combines the options with the configuration file, and creates the HTTP client. If neither has an address, `locate`
//! selects the node.
//!
//! Both syntaxes use version 1's configuration keys as the IDs of their options.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches};
use percent_encoding::percent_decode_str;
use ureq::http::Uri;
use ureq::tls::{ClientCert, PrivateKey, RootCerts, TlsConfig};

use super::actions::{file_error, read};
use super::config_file::{self, Section};
use crate::locate::{Location, Options, Selection, is_local_host};
use crate::operator::api::{Api, Failure, load_certificates, split_user};
use crate::operator::socket::Socket;

const DEFAULT_TIMEOUT_S: u64 = 120;

/// Version 2's configuration keys, and their names in version 1.
const RENAMED_KEYS: &[(&str, &str)] = &[
    ("virtual_host", "vhost"),
    ("tls", "ssl"),
    ("ca_certificate_bundle_path", "ssl_ca_cert_file"),
    ("client_certificate_file_path", "ssl_cert_file"),
    ("client_private_key_file_path", "ssl_key_file"),
];

pub(super) fn option(id: &'static str, long: &'static str, help: &'static str) -> Arg {
    Arg::new(id).long(long).help(help).allow_hyphen_values(true)
}

pub(super) fn switch(id: &'static str, long: &'static str, help: &'static str) -> Arg {
    Arg::new(id).long(long).help(help).action(ArgAction::SetTrue)
}

/// Returns a command with the options that both syntaxes share.
pub(super) fn command() -> clap::Command {
    clap::Command::new(super::NAME).no_binary_name(true).bin_name(super::NAME).args_override_self(true).args(
        [
            option("config", "config", "Configuration file [default: ~/.rabbitmqadmin.conf]").short('c'),
            option("node", "node", "Section of the configuration file [default: default]").short('N'),
            option("hostname", "host", "Host of the HTTP API [default: localhost]")
                .short('H')
                .alias("hostname"),
            option("port", "port", "Port of the HTTP API [default: 15672]").short('P'),
            option("base_uri", "base-uri", "URI of the HTTP API, instead of the host and port").short('U'),
            option("path_prefix", "path-prefix", "Path prefix of the HTTP API"),
            option("vhost", "vhost", "Virtual host").short('V').global(true),
            option("username", "username", "User name [default: guest]").short('u'),
            option("password", "password", "Password [default: guest]").short('p'),
            switch("quiet", "quiet", "Suppress status messages").short('q'),
        ],
    )
}

/// The effective options.
pub(super) struct Settings {
    values: Section,
    /// The admin socket that replaces the address.
    socket: Option<Socket>,
    /// The file in `WARREN_CA`, if `WARREN_NODE` has selected the node.
    ca: Option<PathBuf>,
}

impl Settings {
    pub(super) fn read(matches: &ArgMatches) -> Result<Self, Failure> {
        let ids = matches.ids().map(clap::Id::as_str);
        let given: Section = ids
            .filter(|id| matches.value_source(id) != Some(ValueSource::DefaultValue))
            .filter_map(|id| Some((id.to_owned(), matches.get_raw(id)?.next_back()?.to_str()?.to_owned())))
            .collect();
        let selection = Selection::new(Options::default());
        let mut values = read_section(&given, &selection)?;
        if given.contains_key("hostname") || given.contains_key("port") {
            expand_uri(&mut values)?;
        }
        values.extend(given);
        expand_uri(&mut values)?;
        let mut settings = Self { values, socket: None, ca: None };
        // Under `warren dev`, the default port of this host belongs to another broker.
        let is_dev_host = |host: &str| selection.is_dev() && is_local_host(host.trim_matches(['[', ']']));
        if settings.get("port").is_none() && settings.get("hostname").is_none_or(is_dev_host) {
            settings.select(&selection)?;
        }
        Ok(settings)
    }

    /// Takes the address from the node that the environment names, and the login unless the settings have one.
    fn select(&mut self, selection: &Selection) -> Result<(), Failure> {
        match selection.named() {
            Some(Location::Url(url)) => {
                self.set_url(&url)?;
                self.ca.clone_from(&selection.ca);
            }
            Some(Location::Named(socket)) => self.socket = Some(socket),
            Some(_) | None => return Ok(()),
        }
        if let (Some(login), false) = (&selection.user, self.has_any(&["username", "password"])) {
            let (user, password) = split_user(login)?;
            self.values.insert("username".to_owned(), user.to_owned());
            self.values.insert("password".to_owned(), password.to_owned());
        }
        Ok(())
    }

    fn set_url(&mut self, url: &str) -> Result<(), Failure> {
        let url = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
        let uri = url.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
        let uri = uri
            .ok_or_else(|| Failure::Usage("invalid WARREN_NODE: expected http[s]://HOST:PORT".to_owned()))?;
        let is_tls = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        self.values.insert("hostname".to_owned(), uri.host().unwrap_or_default().to_owned());
        self.values.insert("port".to_owned(), port.to_string());
        self.values.extend(is_tls.then(|| ("scheme".to_owned(), "https".to_owned())));
        self.values.entry("path_prefix".to_owned()).or_insert_with(|| uri.path().to_owned());
        Ok(())
    }

    fn has_any(&self, keys: &[&str]) -> bool {
        keys.iter().any(|key| self.values.contains_key(*key))
    }

    /// Returns a setting. An empty one counts as unset, which is how Puppet writes an undefined path.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn is_on(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| !["false", "no", "off", "0"].contains(&&*value.to_lowercase()))
    }

    pub(super) fn number<T: FromStr>(&self, key: &str, default: T) -> Result<T, Failure> {
        let Some(text) = self.get(key) else { return Ok(default) };
        text.parse().map_err(|_| Failure::Usage(format!("invalid {key}: {text}")))
    }

    pub(super) fn host(&self) -> &str {
        self.get("hostname").unwrap_or("localhost")
    }

    /// Returns the URL that `/api` is appended to. `tls_port` is the default port for HTTPS.
    pub(super) fn url(&self, tls_port: u16) -> Result<String, Failure> {
        let is_tls = self.is_on("ssl") || self.get("scheme") == Some("https");
        let (scheme, port) = if is_tls { ("https", tls_port) } else { ("http", 15672) };
        let host = self.host().trim_matches(['[', ']']);
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        // Version 2's prefix includes `/api`.
        let prefix = format!("/{}", self.get("path_prefix").unwrap_or_default().trim_matches('/'));
        let prefix = prefix.strip_suffix("/api").unwrap_or(&prefix).trim_end_matches('/');
        Ok(format!("{scheme}://{host}:{}{prefix}", self.number("port", port)?))
    }

    pub(super) fn connect(&self, url: &str) -> Result<Api, Failure> {
        let timeout_s = self.number("request_timeout", DEFAULT_TIMEOUT_S)?;
        let tls = if url.starts_with("https:") { self.tls()? } else { TlsConfig::default() };
        let has_tls_options = ["ssl_ca_cert_file", "ssl_cert_file"].iter().any(|key| self.get(key).is_some());
        let ca = self.ca.as_deref().filter(|_| !has_tls_options && !self.is_on("ssl_insecure"));
        let open = |login: &str| match (&self.socket, ca) {
            (Some(socket), _) => Api::from_socket_as(socket.clone(), login, timeout_s),
            (None, Some(_)) => Api::new(url, login, timeout_s, ca),
            (None, None) => Api::with_tls(url, login, timeout_s, tls.clone()),
        };
        let login = |[user, password]: [Option<&str>; 2]| {
            format!("{}:{}", user.unwrap_or("guest"), password.unwrap_or("guest"))
        };
        let given = ["username", "password"].map(|key| self.values.get(key).map(String::as_str));
        let api = open(&login(given))?;
        // Testcontainers passes no credentials, even if the container's variables replace `guest`.
        let variables = warren_config::variables();
        let first_user = ["RABBITMQ_DEFAULT_USER", "RABBITMQ_DEFAULT_PASS"];
        let first_user = login(first_user.map(|name| variables.get(name).map(String::as_str)));
        let is_default = !self.has_any(&["username", "password", "hostname", "port"]);
        if is_default && first_user != login(given) && api.authenticates(&first_user)? {
            return open(&first_user);
        }
        Ok(api)
    }

    fn tls(&self) -> Result<TlsConfig, Failure> {
        let certificates =
            |path: &str| load_certificates(Path::new(path)).map_err(|reason| file_error(path, reason));
        let mut tls = TlsConfig::builder().disable_verification(self.is_on("ssl_insecure"));
        if let Some(path) = self.get("ssl_ca_cert_file") {
            tls = tls.root_certs(RootCerts::new_with_certs(&certificates(path)?));
        }
        if let Some(path) = self.get("ssl_cert_file") {
            let key_path = self.get("ssl_key_file").unwrap_or(path);
            let key = PrivateKey::from_pem(&read(key_path)?).map_err(|error| file_error(key_path, error))?;
            tls = tls.client_cert(Some(ClientCert::new_with_certs(&certificates(path)?, key)));
        }
        Ok(tls.build())
    }
}

fn read_section(given: &Section, selection: &Selection) -> Result<Section, Failure> {
    let default = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".rabbitmqadmin.conf"));
    // Under `warren dev`, the user's file describes another broker. It applies only if the command names a section.
    let is_wanted = !selection.is_dev() || given.get("node").is_some_and(|section| section != "default");
    let default = default.filter(|path| is_wanted && path.is_file()).map(|path| path.display().to_string());
    let mut sections = match given.get("config").or(default.as_ref()) {
        Some(path) => config_file::parse(&super::actions::read_text(path)?).map_err(|line| {
            file_error(path, format!("line {line}: expected `[section]` or `key = value`"))
        })?,
        None => Default::default(),
    };
    let name = given.get("node").map_or("default", String::as_str);
    let mut values = sections.remove("DEFAULT").unwrap_or_default();
    match sections.remove(name) {
        Some(section) => values.extend(section),
        None if name == "default" => {}
        None => return Err(Failure::Usage(format!("the configuration file has no section [{name}]"))),
    }
    for (from, to) in RENAMED_KEYS {
        if let Some(value) = values.remove(*from) {
            values.insert((*to).to_owned(), value);
        }
    }
    Ok(values)
}

/// Replaces `base_uri` with the settings that it consists of.
fn expand_uri(values: &mut Section) -> Result<(), Failure> {
    let Some(text) = values.remove("base_uri") else { return Ok(()) };
    let uri = text.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    let uri =
        uri.ok_or_else(|| Failure::Usage("invalid base URI: expected http[s]://HOST:PORT".to_owned()))?;
    let login = uri.authority().and_then(|authority| authority.as_str().rsplit_once('@'));
    let mut login = login.into_iter().flat_map(|(login, _)| login.splitn(2, ':'));
    let port = uri.port_u16().map(|port| port.to_string());
    for (key, value) in [
        ("scheme", uri.scheme_str()),
        ("hostname", uri.host()),
        ("port", port.as_deref()),
        ("username", login.next()),
        ("password", login.next()),
    ] {
        values.extend(
            value.map(|value| (key.to_owned(), percent_decode_str(value).decode_utf8_lossy().into())),
        );
    }
    Ok(())
}
