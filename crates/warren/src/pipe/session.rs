//! The AMQP connection of a command.

use std::io;

use tokio::net::UnixStream;
use warren_broker::LinkLimits;
use warren_cli::{AmqpOptions, Failure};
use warren_links::client::{ClientError, Connection, Login};

/// A connection with one channel.
pub(super) struct Session {
    pub(super) broker: Connection,
    pub(super) channel: u16,
    pub(super) vhost: String,
}

impl Session {
    pub(super) async fn open(options: &AmqpOptions, name: &str) -> Result<Self, Failure> {
        let (uri, admin_socket) = options.resolve()?;
        let login = Login { stops_at_refusal: true, ..Login::from_uri(&uri, "/", name) };
        let connected = match admin_socket {
            Some(socket) => {
                let socket = socket.set_nonblocking(true).and_then(|()| UnixStream::from_std(socket));
                let socket = socket.map_err(|error| Failure::Failed(error.to_string()))?;
                Connection::open(Box::new(socket), &login).await
            }
            None => Connection::connect_as(&uri, &login, &LinkLimits::default()).await,
        };
        let mut broker = connected.map_err(failure)?;
        let channel = broker.open_channel().await.map_err(failure)?;
        Ok(Self { broker, channel, vhost: uri.vhost.unwrap_or_else(|| "/".to_owned()) })
    }

    /// Runs blocking I/O while sending acks and heartbeats, because the other end of a pipe may stall for any time.
    pub(super) async fn blocking<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<io::Result<T>, Failure> {
        let mut task = tokio::task::spawn_blocking(work);
        loop {
            tokio::select! {
                biased;
                sent = self.broker.send_pending() => sent.map_err(failure)?,
                done = &mut task => return Ok(done.unwrap_or_else(|error| Err(error.into()))),
            }
        }
    }
}

/// Gives a client error the exit code that other commands use for the same cause.
pub(super) fn failure(error: ClientError) -> Failure {
    match error {
        ClientError::Channel { code, text } | ClientError::Closed { code, text } => {
            let reason = text.split_once(" - ").map_or(text.as_str(), |(_, reason)| reason).to_owned();
            match code {
                404 => Failure::NotFound { path: "the queue or exchange".to_owned(), reason },
                530 if reason.ends_with("not found") => {
                    Failure::missing(reason.trim_end_matches(" not found").to_owned())
                }
                530 if reason.contains("refused for user") => Failure::AccessDenied(reason),
                403 => Failure::AccessDenied(reason),
                _ => Failure::refusal(&reason),
            }
        }
        ClientError::Login(_) => Failure::AccessDenied("login failed".to_owned()),
        ClientError::Unreachable { address, reason } => Failure::Unreachable { node: address, reason },
        ClientError::TimedOut(_) => Failure::Unfinished(error.to_string()),
        ClientError::TooLong | ClientError::Certificates(_) => Failure::Usage(error.to_string()),
        ClientError::ConnectionLost(_)
        | ClientError::Cancelled
        | ClientError::AddressNotFound(_)
        | ClientError::NotAllowed(_)
        | ClientError::Mechanism(_)
        | ClientError::Protocol(_) => Failure::Failed(error.to_string()),
    }
}
