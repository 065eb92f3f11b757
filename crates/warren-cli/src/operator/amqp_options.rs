//! Selects the AMQP listener or admin socket for `warren publish` and `warren consume`, so that they use the same node as other commands.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use clap::Args;
use warren_config::uri::{AmqpUri, Endpoint, Secret};

use super::api::Failure;
use super::socket::Upgrade;
use super::{Connection, Output};
use crate::locate::Selection;
use crate::locate::listeners::{self, AMQP};

const URI_HINT: &str =
    "pass the AMQP address and credentials with --uri amqp://NAME:PASSWORD@HOST:PORT, or amqps:// for TLS";

/// The options of commands that connect over AMQP.
#[derive(Debug, Args)]
pub struct AmqpOptions {
    /// The virtual host [default: the one in --uri, or /]
    #[arg(long, short = 'p', value_name = "NAME")]
    vhost: Option<String>,
    /// Connect to this AMQP URI [default: the node that the common options select]
    #[arg(long, value_name = "URI")]
    uri: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl AmqpOptions {
    /// Returns the address, credentials and virtual host to connect with. On a node's host, it returns a connection
    /// through the admin socket, which replaces the address.
    ///
    /// # Errors
    /// Returns an error if an option is malformed, or if the node does not report a usable listener.
    pub fn resolve(&self) -> Result<(AmqpUri, Option<UnixStream>), Failure> {
        let selection = self.connection.selection();
        let stream = if self.uri.is_none() { self.open_admin_socket(&selection)? } else { None };
        let text = match (&self.uri, &stream) {
            (Some(uri), _) => uri.clone(),
            (None, Some(_)) if selection.user.is_some() => "amqp://localhost".to_owned(),
            (None, Some(_)) => "amqp://localhost?auth_mechanism=external".to_owned(),
            (None, None) => self.discover(&selection)?,
        };
        let invalid =
            |reason: &str| Failure::Usage(format!("invalid --uri: {}", warren_api::without_terms(reason)));
        let mut uri = AmqpUri::parse(&text).map_err(|error| invalid(&error.to_string()))?;
        let Endpoint::Remote { tls, .. } = &mut uri.endpoint else { return Err(invalid("it has no host")) };
        if let (Some(tls), Some(ca)) = (tls, &selection.ca) {
            tls.cacertfile.get_or_insert_with(|| ca.display().to_string());
        }
        if uri.user.is_none() {
            let (user, password) = super::api::split_user(selection.login())?;
            (uri.user, uri.password) = (Some(user.to_owned()), Some(Secret::new(password)));
        }
        uri.vhost = self.vhost.clone().or_else(|| uri.vhost.take().filter(|vhost| !vhost.is_empty()));
        uri.connection_timeout_ms = self.connection.timeout.saturating_mul(1000);
        Ok((uri, stream))
    }

    /// The timeout for each request.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.connection.timeout)
    }

    /// Whether the output format is JSON.
    pub fn is_json(&self) -> bool {
        self.connection.output == Output::Json
    }

    fn open_admin_socket(&self, selection: &Selection) -> Result<Option<UnixStream>, Failure> {
        let Some(socket) = selection.socket() else { return Ok(None) };
        let vhost = selection.user.is_none().then(|| self.vhost.as_deref().unwrap_or("/"));
        match socket.open_amqp(vhost, self.timeout()) {
            Ok(Upgrade::Accepted(stream)) => Ok(Some(stream)),
            Ok(Upgrade::Refused(reason)) => {
                Err(Failure::Failed(format!("the node refuses clients: {reason}")))
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(Failure::Timeout {
                node: socket.path.display().to_string(),
                timeout_s: self.connection.timeout,
            }),
            // Discovery reports why the socket is unusable.
            Ok(Upgrade::Unsupported) | Err(_) => Ok(None),
        }
    }

    fn discover(&self, selection: &Selection) -> Result<String, Failure> {
        listeners::discover(selection, AMQP, self.connection.timeout).map_err(|failure| {
            let is_reachable = matches!(failure, Failure::AccessDenied(_) | Failure::Failed(_));
            if is_reachable { failure.with_hint(URI_HINT) } else { failure }
        })
    }
}
