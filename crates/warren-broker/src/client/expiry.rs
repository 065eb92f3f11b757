//! Closes a connection when its token expires, and a link's connection when its owner loses a permission.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio_util::task::AbortOnDropHandle;
use warren_types::{AmqpError, ReplyCode};

use super::Client;
use crate::audit::Protocol;
use crate::connections::registry::ClientEvent;

/// The text of the error that closes a connection whose token has expired, as in RabbitMQ.
pub const CREDENTIAL_EXPIRED: &str = "credential expired";
/// The longest sleep. Timers do not follow the wall clock when it is set, or while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_secs(30);

impl Client {
    /// Starts the timer for the user's token, or restarts it after a renewal.
    pub(super) fn watch_expiry(&mut self) {
        let principal = self.caller.principal.clone();
        if principal.expires_at().is_none() && !principal.is_revocable_link() {
            self.expiry = None;
            return;
        }
        // AMQP 1.0 reports this code as `amqp:unauthorized-access`.
        let code = match self.protocol {
            Protocol::Amqp10 => ReplyCode::AccessRefused,
            _ => ReplyCode::ConnectionForced,
        };
        let mailbox = Arc::clone(&self.caller.mailbox);
        self.expiry = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            if principal.is_revocable_link() {
                let error = AmqpError { code, ..principal.revoked().await };
                mailbox.push_urgent(ClientEvent::Close(error));
                return;
            }
            // The time is read again after each sleep, because a renewal may have taken effect meanwhile.
            while let Some(expires_at) = principal.expires_at() {
                match expires_at.duration_since(SystemTime::now()) {
                    Ok(left) => tokio::time::sleep(left.min(SLEEP_MAX)).await,
                    Err(_) => {
                        principal.forget_decisions();
                        mailbox.push_urgent(ClientEvent::Close(AmqpError::new(code, CREDENTIAL_EXPIRED)));
                        return;
                    }
                }
            }
        })));
    }
}
