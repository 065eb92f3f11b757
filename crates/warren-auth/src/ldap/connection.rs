//! One connection to an LDAP server, with one request in flight at a time.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, Scope, SearchEntry, StdStream};
use tokio::io::BufReader;
use tokio::task::JoinHandle;

use super::directory::{ANY_ENTRY, Entry, Failure, Search};
use super::transport::{self, Server};

const NO_SUCH_OBJECT: u32 = 32;
const INVALID_DN_SYNTAX: u32 = 34;
const BUSY: u32 = 51;
const UNAVAILABLE: u32 = 52;
/// Requests no attributes (RFC 4511 §4.5.1.8).
const NO_ATTRIBUTES: &str = "1.1";

/// The name and password of a simple bind. Both are empty for an anonymous bind.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Credentials {
    pub(super) name: String,
    pub(super) password: String,
}

pub(super) struct Connection {
    ldap: Ldap,
    task: JoinHandle<()>,
    /// Why the relay stopped. `ldap3` only sees that its socket was closed.
    error: Arc<OnceLock<String>>,
    /// Stays set if a request fails or is cancelled, because the connection's state is then unknown.
    in_flight: bool,
}

impl Connection {
    pub(super) async fn open(server: &Server, idle: Duration) -> io::Result<Self> {
        let stream = server.connect().await?;
        // `ldap3` only accepts sockets, so a socket pair puts the relay between it and the server.
        let (inner, outer) = UnixStream::pair()?;
        outer.set_nonblocking(true)?;
        let mut client = BufReader::new(tokio::net::UnixStream::from_std(outer)?);
        let settings = LdapConnSettings::new().set_std_stream(StdStream::Unix(inner));
        let (driver, ldap) = LdapConnAsync::with_settings(settings, "ldapi:///").await?;
        let error = Arc::new(OnceLock::new());
        let reported = error.clone();
        let relay = async move {
            if let Err(error) = transport::relay(&mut client, stream, idle).await {
                reported.get_or_init(|| error.to_string());
            }
        };
        // The driver outlives the relay, so that it delivers a response that arrived just before the server closed.
        let task = tokio::spawn(async move { drop(tokio::join!(relay, driver.drive())) });
        Ok(Self { ldap, task, error, in_flight: false })
    }

    pub(super) fn is_reusable(&self) -> bool {
        !self.in_flight && !self.is_closed()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.task.is_finished() || self.error.get().is_some()
    }

    /// Checks that the server responds, by reading its root entry. A refusal to show the entry is a response too.
    pub(super) async fn probe(&mut self) -> Result<(), String> {
        match self.search(&Search { base: "", scope: Scope::Base, filter: ANY_ENTRY, attribute: None }).await
        {
            Err(Failure::Unavailable(reason)) => Err(reason),
            Ok(_) | Err(Failure::Undefined(_) | Failure::Rejected(_) | Failure::BindRefused(_)) => Ok(()),
        }
    }

    /// Returns the server's response. After an error, the server may or may not have checked the password.
    pub(super) async fn bind(&mut self, credentials: &Credentials) -> Result<LdapResult, String> {
        self.in_flight = true;
        let result = self.ldap.simple_bind(&credentials.name, &credentials.password).await;
        let result = result.map_err(|error| self.explain(&error))?;
        self.in_flight = false;
        Ok(result)
    }

    pub(super) async fn search(&mut self, search: &Search<'_>) -> Result<Vec<Entry>, Failure> {
        self.in_flight = true;
        let (found, result) = self
            .collect(search)
            .await
            .map_err(|error| Failure::Unavailable(format!("LDAP search failed: {}", self.explain(&error))))?;
        self.in_flight = false;
        let reason = || format!("LDAP search of {:?} failed: {}", search.base, describe(&result));
        match result.rc {
            0 => found.into_iter().map(|one| entry(one, search.attribute.unwrap_or_default())).collect(),
            NO_SUCH_OBJECT | INVALID_DN_SYNTAX => Err(Failure::Undefined(reason())),
            BUSY | UNAVAILABLE => Err(Failure::Unavailable(reason())),
            _ => Err(Failure::Rejected(reason())),
        }
    }

    /// Uses a stream because `Ldap::search` never releases its message ID, which leaks on a pooled connection.
    async fn collect(&mut self, search: &Search<'_>) -> Result<(Vec<SearchEntry>, LdapResult), LdapError> {
        let attributes = vec![search.attribute.unwrap_or(NO_ATTRIBUTES).to_owned()];
        let mut stream =
            self.ldap.streaming_search(search.base, search.scope, search.filter, attributes).await?;
        let mut found = Vec::new();
        while let Some(entry) = stream.next().await? {
            found.push(SearchEntry::construct(entry));
        }
        Ok((found, stream.finish().await))
    }

    fn explain(&self, error: &LdapError) -> String {
        self.error.get().cloned().unwrap_or_else(|| error.to_string())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn entry(found: SearchEntry, attribute: &str) -> Result<Entry, Failure> {
    let lossy =
        |values: Vec<Vec<u8>>| values.iter().map(|value| String::from_utf8_lossy(value).into()).collect();
    let binary = found.bin_attrs.into_iter().map(|(name, values)| (name, lossy(values)));
    let mut values = Vec::new();
    for (name, more) in found.attrs.into_iter().chain(binary) {
        // Active Directory returns only the first part of a long list, under a name such as `member;range=0-1499`.
        if name.contains(";range=") {
            return Err(Failure::Rejected(format!(
                "the server returned only part of the attribute {attribute}"
            )));
        }
        if name.eq_ignore_ascii_case(attribute) {
            values.extend(more);
        }
    }
    Ok(Entry { dn: found.dn, values })
}

/// Returns whether the server has declined a request without processing it.
pub(super) fn is_busy(result: &LdapResult) -> bool {
    matches!(result.rc, BUSY | UNAVAILABLE)
}

/// Formats a result as its code, the code's name and the server's diagnostic.
pub(super) fn describe(result: &LdapResult) -> String {
    let full = result.to_string();
    let code = full.split(',').next().unwrap_or_default().replace("rc=", "result code ");
    if result.text.is_empty() { code } else { format!("{code}: {}", result.text) }
}
