//! A blocking NATS connection, used for setup and teardown. During the run, `engine` owns the socket.

use serde::Deserialize;

use crate::clock::monotonic_ns;
use crate::error::BenchError;
use crate::nats::wire::{Incoming, ServerOp, next_operation, put_connect, put_publish, put_subscribe};
use crate::socket::{RESPONSE_TIMEOUT_S, Socket};
use crate::uri::BrokerUri;

/// An open connection to a server.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) socket: Socket,
    /// Messages that arrived while the client was waiting for a response, such as deliveries right after a
    /// subscription.
    skipped: Vec<u8>,
    info: Info,
    /// The inbox for responses, created by the first request.
    inbox: Option<String>,
    requests_sent: u64,
}

/// The fields of a server's `INFO` message that the benchmark uses.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Info {
    /// The server's name in its cluster.
    pub(crate) server_name: String,
    /// The largest payload in bytes that the server accepts.
    pub(crate) max_payload: usize,
    /// Whether JetStream is enabled on the server.
    pub(crate) jetstream: bool,
    server_id: String,
    client_id: u64,
}

/// The subscription ID for responses. Other IDs start at [`FIRST_SID`].
const INBOX_SID: u32 = 1;
/// The first subscription ID that is not used for responses.
pub(crate) const FIRST_SID: u32 = 2;

/// The request timeout in seconds, which is the JetStream default of the official clients.
const REQUEST_TIMEOUT_S: u64 = 5;

impl Client {
    /// Connects without credentials.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable, refuses the connection or does not respond.
    pub(crate) fn open(uri: &BrokerUri) -> Result<Self, BenchError> {
        let mut client = Self::new(Socket::open(uri)?);
        let info = client.wait_for("the connection", |operation| match operation {
            ServerOp::Info(json) => Some(serde_json::from_slice(json)),
            ServerOp::Message(_) | ServerOp::Ping | ServerOp::Pong | ServerOp::Ok | ServerOp::Error(_) => {
                None
            }
        })?;
        client.info =
            info.map_err(|error| BenchError::protocol(&client.socket.address, &error.to_string()))?;
        let mut out = Vec::new();
        put_connect(&mut out);
        client.socket.send(&out)?;
        client.ping()?;
        Ok(client)
    }

    /// Returns the server's `INFO` message.
    pub(crate) fn info(&self) -> &Info {
        &self.info
    }

    /// Returns the server's address as `host:port`, for error messages.
    pub(crate) fn address(&self) -> &str {
        &self.socket.address
    }

    /// Returns an inbox subject that is unique to this connection.
    pub(crate) fn inbox_subject(&self, purpose: &str) -> String {
        format!("_INBOX.{}{}.{purpose}", self.info.server_id, self.info.client_id)
    }

    /// Waits until the server has handled everything that was sent.
    pub(crate) fn ping(&mut self) -> Result<(), BenchError> {
        self.socket.send(b"PING\r\n")?;
        self.wait_for("PING", |operation| match operation {
            ServerOp::Pong => Some(()),
            ServerOp::Info(_) | ServerOp::Message(_) | ServerOp::Ping | ServerOp::Ok | ServerOp::Error(_) => {
                None
            }
        })
    }

    /// Subscribes, and waits until the server has processed the subscription.
    pub(crate) fn subscribe(
        &mut self,
        subject: &str,
        group: Option<&str>,
        sid: u32,
    ) -> Result<(), BenchError> {
        let mut out = Vec::new();
        put_subscribe(&mut out, subject, group, sid);
        self.socket.send(&out)?;
        self.ping()
    }

    /// Publishes `payload` to `subject` and waits for the response. Returns `None` if there are no responders or the
    /// request times out, since a cluster that has just started can drop requests.
    pub(crate) fn request(
        &mut self,
        subject: &str,
        payload: &[u8],
        request: &'static str,
    ) -> Result<Option<Vec<u8>>, BenchError> {
        let inbox = match &self.inbox {
            Some(inbox) => inbox.clone(),
            None => {
                let inbox = self.inbox_subject("answer");
                self.subscribe(&format!("{inbox}.*"), None, INBOX_SID)?;
                self.inbox = Some(inbox.clone());
                inbox
            }
        };
        self.requests_sent += 1;
        let reply = format!("{inbox}.{}", self.requests_sent);
        let mut out = Vec::new();
        put_publish(&mut out, subject, &reply, payload);
        self.socket.send(&out)?;
        let response = self.wait_for_within(REQUEST_TIMEOUT_S, request, |operation| match operation {
            ServerOp::Message(Incoming { subject, headers, payload, .. }) if *subject == reply.as_bytes() => {
                Some(headers.is_empty().then(|| payload.to_vec()))
            }
            ServerOp::Message(_)
            | ServerOp::Info(_)
            | ServerOp::Ping
            | ServerOp::Pong
            | ServerOp::Ok
            | ServerOp::Error(_) => None,
        });
        match response {
            Err(BenchError::Timeout { .. }) => Ok(None),
            other => other,
        }
    }

    /// Reads until `wanted` returns a value. Other messages are kept for [`Client::into_parts`].
    fn wait_for<T>(
        &mut self,
        request: &'static str,
        wanted: impl FnMut(&ServerOp<'_>) -> Option<T>,
    ) -> Result<T, BenchError> {
        self.wait_for_within(RESPONSE_TIMEOUT_S, request, wanted)
    }

    fn wait_for_within<T>(
        &mut self,
        waited_s: u64,
        request: &'static str,
        mut wanted: impl FnMut(&ServerOp<'_>) -> Option<T>,
    ) -> Result<T, BenchError> {
        let since_ns = monotonic_ns();
        loop {
            while let Some((operation, used)) = next_operation(&self.socket.input)
                .map_err(|error| BenchError::protocol(&self.socket.address, &error.to_string()))?
            {
                let found = wanted(&operation);
                let is_ping = match operation {
                    ServerOp::Error(detail) => return Err(close_error(&self.socket.address, detail)),
                    ServerOp::Message(_) if found.is_none() => {
                        self.skipped.extend(self.socket.input.iter().take(used));
                        false
                    }
                    ServerOp::Ping => true,
                    ServerOp::Message(_) | ServerOp::Info(_) | ServerOp::Pong | ServerOp::Ok => false,
                };
                self.socket.input.drain(..used);
                if is_ping {
                    self.socket.send(b"PONG\r\n")?;
                }
                if let Some(found) = found {
                    return Ok(found);
                }
            }
            self.socket.fill(request, since_ns, waited_s)?;
        }
    }

    /// Consumes the client, and returns its socket and unparsed input.
    pub(crate) fn into_parts(self) -> Socket {
        self.socket.unread(self.skipped)
    }

    pub(crate) fn new(socket: Socket) -> Self {
        Self { socket, skipped: Vec::new(), info: Info::default(), inbox: None, requests_sent: 0 }
    }
}

/// Converts an `-ERR` to an error.
pub(crate) fn close_error(address: &str, detail: &[u8]) -> BenchError {
    let text = String::from_utf8_lossy(detail).trim_matches('\'').to_owned();
    BenchError::Refused { address: address.to_owned(), scope: "connection", code: 0, text }
}
