//! Logs a connection's logins, refused requests and errors.

use std::net::IpAddr;
use std::sync::Arc;

use warren_types::{AmqpError, ReplyCode};

use crate::audit::{Actor, Protocol, Requester};
use crate::client::Client;
use crate::client::login::LoginError;
use crate::context::Broker;
use crate::events::connection::LoginEvent;

/// Records the outcome of a login without the [`Client`], which a client that hangs up does not wait for.
pub(in crate::client) struct LoginRecorder {
    broker: Arc<Broker>,
    protocol: Protocol,
    origin: IpAddr,
    connection: String,
    is_encrypted: bool,
}

impl LoginRecorder {
    /// Records a successful or refused login.
    pub(in crate::client) fn record(&self, mechanism: &str, user: &str, refusal: Option<&LoginError>) {
        let Self { ref broker, protocol, origin, ref connection, is_encrypted } = *self;
        let requester =
            Requester { protocol, from: Some(origin), uid: None, user, connection: Some(connection) };
        broker.audit().record_login(&requester, refusal.is_none());
        let error = refusal.map(|error| error as &dyn std::fmt::Display);
        LoginEvent { protocol, connection, is_encrypted, mechanism, user, error }.publish(&broker.events);
        if let Some(reason) = refusal {
            let request = format!("login {mechanism}");
            broker.audit().refused(&requester, &request, ReplyCode::AccessRefused.code(), reason);
        }
    }
}

impl Client {
    pub(in crate::client) fn login_recorder(&self) -> LoginRecorder {
        LoginRecorder {
            broker: Arc::clone(&self.caller.broker),
            protocol: self.protocol,
            origin: self.origin.ip,
            connection: self.name.clone(),
            is_encrypted: self.entry.info.lock().tls.is_some(),
        }
    }

    /// Logs that the client has logged in. The node's own links are omitted.
    pub(in crate::client) fn audit_session(&self, vhost: Option<&str>) {
        if self.link_vhost.is_none() {
            self.caller.broker.audit().logged_in(&self.requester(), vhost);
        }
    }

    /// Writes a request's error to the audit log if it is a permission error.
    pub(in crate::client) fn audit_access_error(&self, request: &str, error: Option<&AmqpError>) {
        let is_about_access =
            |error: &&AmqpError| matches!(error.code, ReplyCode::AccessRefused | ReplyCode::NotAllowed);
        if let Some(error) = error.filter(is_about_access) {
            self.caller.broker.audit().refused(&self.requester(), request, error.code.code(), &error.text);
        }
    }

    /// Logs an error that the client has received.
    pub fn log_error(&self, text: &str) {
        let name = self.entry.info.lock().user_provided_name.clone();
        self.caller.broker.client_errors.log(&self.requester(), &self.caller.vhost, name.as_deref(), text);
    }

    /// Returns the identity to which the client's changes are attributed. The client must have logged in.
    pub(in crate::client) fn actor(&self) -> Arc<Actor> {
        Arc::clone(self.actor.get_or_init(|| {
            let name = self.entry.info.lock().user_provided_name.clone();
            Actor::named(&self.requester(), name.as_deref().unwrap_or(&self.caller.client_id))
        }))
    }

    fn requester(&self) -> Requester<'_> {
        Requester {
            protocol: self.protocol,
            from: Some(self.origin.ip),
            uid: None,
            user: &self.caller.user,
            connection: Some(&self.name),
        }
    }
}
