//! The interface that every backend implements.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;

use crate::check::{Check, Decision, Refusal, Wildcards};

/// The source of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClientAddress {
    /// The client's IP address, or the unspecified address if it is unknown.
    pub ip: IpAddr,
    /// Whether the connection acts for a party that could be anywhere, as that of a proxy or a web page does. The client
    /// then counts neither as local nor as part of a private network.
    pub is_indirect: bool,
}

impl ClientAddress {
    /// A program on this machine.
    pub const LOCAL: Self = Self { ip: IpAddr::V4(Ipv4Addr::LOCALHOST), is_indirect: false };
    /// A client that could be anywhere.
    pub const UNKNOWN: Self = Self { ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED), is_indirect: true };

    /// Marks the connection as indirect. A loopback address becomes unknown, so that no backend takes it for local.
    #[must_use]
    pub fn indirect(self) -> Self {
        if self.is_local() { Self::UNKNOWN } else { Self { is_indirect: true, ..self } }
    }

    /// Whether the client is a program on this machine.
    #[must_use]
    pub fn is_local(self) -> bool {
        self.ip.is_loopback() && !self.is_indirect
    }
}

impl From<IpAddr> for ClientAddress {
    fn from(ip: IpAddr) -> Self {
        // An IPv4 client of a dual-stack socket appears as ::ffff:127.0.0.1.
        Self { ip: ip.to_canonical(), is_indirect: false }
    }
}

/// What is known about a client besides its credentials.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The client's IP address.
    pub address: IpAddr,
    /// See [`ClientAddress::is_indirect`].
    pub is_indirect: bool,
    /// The virtual host, for protocols that name it together with the credentials, such as MQTT.
    pub vhost: Option<String>,
    /// MQTT's client identifier.
    pub client_id: Option<String>,
}

impl Origin {
    /// Returns the source of the client's connection.
    #[must_use]
    pub fn client(&self) -> ClientAddress {
        ClientAddress { ip: self.address, is_indirect: self.is_indirect }
    }
}

impl From<ClientAddress> for Origin {
    fn from(ClientAddress { ip, is_indirect }: ClientAddress) -> Self {
        Self { address: ip, is_indirect, vhost: None, client_id: None }
    }
}

impl From<IpAddr> for Origin {
    fn from(address: IpAddr) -> Self {
        ClientAddress::from(address).into()
    }
}

/// A login attempt.
#[derive(Clone, Copy)]
pub struct Login<'a> {
    /// The name that the client claims. It is empty for an HTTP request with a bearer token.
    pub user: &'a str,
    /// The password or token. `None` means that the user has been authenticated by other means, such as a
    /// client certificate or another backend, so the backend only has to know the user.
    pub password: Option<&'a [u8]>,
    /// Where the attempt comes from.
    pub origin: &'a Origin,
}

impl fmt::Debug for Login<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("origin", self.origin).finish_non_exhaustive()
    }
}

/// A user as one backend knows them.
#[derive(Clone)]
pub struct Account {
    /// The user's name, which for a token may differ from the name that the client claimed.
    pub name: String,
    /// The user's tags, such as `administrator`.
    pub tags: Vec<String>,
    /// A token's subject. A renewed token must have the same one.
    pub subject: Option<String>,
    /// When the credentials expire.
    pub expires_at: Option<SystemTime>,
    /// Decides the user's permissions.
    pub rules: Rules,
}

/// Where a user's permissions come from.
#[derive(Clone)]
pub enum Rules {
    /// The permissions that the broker stores for the user of the same name.
    Internal,
    /// Rules that are evaluated without I/O.
    Local(Arc<dyn LocalRules>),
    /// Rules that need a request to a server.
    Remote(Arc<dyn RemoteRules>),
}

/// Permissions that are known at login, such as a token's scopes.
pub trait LocalRules: Send + Sync {
    /// Decides a check. This runs on the message path, so a grant should not allocate. The caller checks expiry.
    ///
    /// # Errors
    /// Returns the reason for a refusal.
    fn check(&self, check: &Check<'_>, origin: &Origin) -> Decision<'_>;

    /// Returns whether the rules certainly grant a check for all values of `wildcards`.
    fn allows_all(&self, check: &Check<'_>, wildcards: Wildcards) -> bool;
}

/// Permissions that a server decides.
#[async_trait]
pub trait RemoteRules: Send + Sync {
    /// Decides a check within the backend's timeout. `tags` are all of the user's tags. Cancel safe.
    async fn check(&self, check: &Check<'_>, tags: &[String], origin: &Origin) -> Decision<'static>;

    /// Repeats a granted check in the background. The client has not requested it, so a backend avoids sending the
    /// user's password, which may have changed. Cancel safe.
    async fn confirm(&self, check: &Check<'_>, tags: &[String], origin: &Origin) -> Decision<'static> {
        self.check(check, tags, origin).await
    }

    /// Returns the argument of [`Backend::resume`], or `None` if checks need the user's password.
    fn account(&self) -> Option<&str>;

    /// Returns whether the rules certainly grant a check for all values of the wildcards. Cancel safe.
    async fn allows_all(
        &self,
        _check: &Check<'_>,
        _wildcards: Wildcards,
        _origin: &Origin,
    ) -> Result<bool, Refusal> {
        Ok(false)
    }
}

/// An external source of users and permissions.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Verifies a login within the backend's timeout. Cancel safe.
    async fn authenticate(&self, login: Login<'_>) -> Result<Account, Refusal>;

    /// Looks up the tags and permissions of a user that another backend has authenticated.
    async fn authorize(&self, user: &str, login: Login<'_>) -> Result<Account, Refusal> {
        self.authenticate(Login { user, password: None, origin: login.origin }).await
    }

    /// Returns the rules of a user who has logged in earlier, or `None` if they need the user's password or token.
    fn resume(&self, _user: &str, _account: &str) -> Option<Arc<dyn RemoteRules>> {
        None
    }
}
