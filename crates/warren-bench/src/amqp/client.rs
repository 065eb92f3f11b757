//! A blocking AMQP connection, used for setup and teardown. During the run, `engine` owns the socket.

use bytes::BufMut as _;

use crate::amqp::wire::{self, Field, Frame, MethodId, Reader, Write as _, method, next_frame, put_method};
use crate::clock::monotonic_ns;
use crate::error::BenchError;
use crate::socket::{RESPONSE_TIMEOUT_S, Socket};
use crate::uri::BrokerUri;

/// The number of the channel that a connection uses. Most connections open no other channel.
pub(crate) const CHANNEL: u16 = 1;

/// The maximum frame size that the benchmark offers. The broker may negotiate a smaller one.
const FRAME_MAX: u32 = 131_072;

/// An open connection to a broker.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) socket: Socket,
    /// Frames that arrived while the client was waiting for a response, such as deliveries between two
    /// `consume-ok` methods.
    skipped: Vec<u8>,
    frame_max: usize,
}

impl Client {
    /// Connects, logs in and opens the virtual host. Heartbeats are off, because the benchmark's own timeouts
    /// detect a dead broker.
    ///
    /// # Errors
    /// Returns an error if the broker is unreachable, refuses the connection or does not respond.
    pub(crate) fn open(uri: &BrokerUri) -> Result<Self, BenchError> {
        let mut client = Self::new(Socket::open(uri)?);
        client.socket.send(&wire::PROTOCOL_HEADER)?;
        client.wait_for(method::CONNECTION_START, "the protocol header")?;
        let mut out = Vec::new();
        put_method(&mut out, 0, method::CONNECTION_START_OK, |out| {
            out.table(&client_properties());
            out.short_string("PLAIN");
            out.long_string(format!("\0{}\0{}", uri.user, uri.password).as_bytes());
            out.short_string("en_US");
        });
        let tune = client.call(&out, method::CONNECTION_TUNE, "the login")?;
        let mut tune = Reader(&tune);
        let (channel_max, frame_max) = (client.check_field(tune.u16())?, client.check_field(tune.u32())?);
        let frame_max = if frame_max == 0 { FRAME_MAX } else { frame_max.min(FRAME_MAX) };
        client.frame_max = frame_max as usize;
        out.clear();
        put_method(&mut out, 0, method::CONNECTION_TUNE_OK, |out| {
            out.put_u16(channel_max);
            out.put_u32(frame_max);
            out.put_u16(0);
        });
        put_method(&mut out, 0, method::CONNECTION_OPEN, |out| {
            out.short_string(&uri.vhost);
            out.short_string("");
            out.push(0);
        });
        client.call(&out, method::CONNECTION_OPEN_OK, "connection.open")?;
        Ok(client)
    }

    /// Like [`Client::open`], but also opens channel 1.
    pub(crate) fn open_with_channel(uri: &BrokerUri) -> Result<Self, BenchError> {
        let mut client = Self::open(uri)?;
        client.open_channel(CHANNEL)?;
        Ok(client)
    }

    /// Opens a channel.
    pub(crate) fn open_channel(&mut self, channel: u16) -> Result<(), BenchError> {
        let mut out = Vec::new();
        put_method(&mut out, channel, method::CHANNEL_OPEN, |out| out.short_string(""));
        self.call(&out, method::CHANNEL_OPEN_OK, "channel.open").map(|_arguments| ())
    }

    /// Closes a channel.
    pub(crate) fn close_channel(&mut self, channel: u16) -> Result<(), BenchError> {
        let mut out = Vec::new();
        put_method(&mut out, channel, method::CHANNEL_CLOSE, put_close_arguments);
        self.call(&out, method::CHANNEL_CLOSE_OK, "channel.close").map(|_arguments| ())
    }

    /// Returns the maximum frame size that either side may send, in bytes.
    pub(crate) fn frame_max(&self) -> usize {
        self.frame_max
    }

    /// Sends `out`, waits for the method `response`, and returns its arguments. `request` names the request in errors.
    pub(crate) fn call(
        &mut self,
        out: &[u8],
        response: MethodId,
        request: &'static str,
    ) -> Result<Vec<u8>, BenchError> {
        self.socket.send(out)?;
        self.wait_for(response, request)
    }

    /// Sends a passive declaration on [`CHANNEL`], and returns whether its object exists. The channel stays usable.
    pub(crate) fn exists(&mut self, declaration: &[u8], response: MethodId) -> Result<bool, BenchError> {
        const NOT_FOUND: u16 = 404;
        const RESOURCE_LOCKED: u16 = 405;
        match self.call(declaration, response, "a passive declaration") {
            Err(BenchError::Refused { code: code @ (NOT_FOUND | RESOURCE_LOCKED), .. }) => {
                // The input ends with the `channel.close`, because no other request is in flight.
                self.socket.input.clear();
                let mut out = Vec::new();
                put_method(&mut out, CHANNEL, method::CHANNEL_CLOSE_OK, |_| {});
                self.socket.send(&out)?;
                self.open_channel(CHANNEL).map(|()| code == RESOURCE_LOCKED)
            }
            result => result.map(|_arguments| true),
        }
    }

    /// Waits for the method `response`. Other frames are kept for [`Client::into_parts`].
    pub(crate) fn wait_for(
        &mut self,
        response: MethodId,
        request: &'static str,
    ) -> Result<Vec<u8>, BenchError> {
        let since_ns = monotonic_ns();
        loop {
            while let Some((frame, used)) =
                next_frame(&self.socket.input).map_err(|error| self.protocol(&error.to_string()))?
            {
                let found = match frame {
                    Frame::Method { id, arguments, .. } if id == response => Some(arguments.0.to_vec()),
                    Frame::Method {
                        id: id @ (method::CONNECTION_CLOSE | method::CHANNEL_CLOSE),
                        arguments,
                        ..
                    } => {
                        return Err(close_error(&self.socket.address, id, arguments));
                    }
                    Frame::Method { .. } | Frame::Header { .. } | Frame::Body { .. } => {
                        self.skipped.extend(self.socket.input.iter().take(used));
                        None
                    }
                    Frame::Heartbeat => None,
                };
                self.socket.input.drain(..used);
                if let Some(arguments) = found {
                    return Ok(arguments);
                }
            }
            self.socket.fill(request, since_ns, RESPONSE_TIMEOUT_S)?;
        }
    }

    /// Closes the connection and waits for `close-ok`, discarding any other frames.
    pub(crate) fn close(mut self) -> Result<(), BenchError> {
        let mut out = Vec::new();
        put_method(&mut out, 0, method::CONNECTION_CLOSE, put_close_arguments);
        self.call(&out, method::CONNECTION_CLOSE_OK, "connection.close").map(|_arguments| ())
    }

    /// Consumes the client, and returns its socket and unparsed input.
    pub(crate) fn into_parts(self) -> Socket {
        self.socket.unread(self.skipped)
    }

    pub(crate) fn new(socket: Socket) -> Self {
        Self { socket, skipped: Vec::new(), frame_max: 0 }
    }

    fn check_field<T>(&self, read: Result<T, wire::WireError>) -> Result<T, BenchError> {
        read.map_err(|error| self.protocol(&error.to_string()))
    }

    fn protocol(&self, detail: &str) -> BenchError {
        BenchError::Protocol { address: self.socket.address.clone(), detail: detail.to_owned() }
    }
}

/// Converts the arguments of a close method to an error.
pub(crate) fn close_error(address: &str, id: MethodId, mut arguments: Reader<'_>) -> BenchError {
    let code = arguments.u16().unwrap_or_default();
    let text =
        arguments.short_string().map(|text| String::from_utf8_lossy(text).into_owned()).unwrap_or_default();
    let scope = if id == method::CONNECTION_CLOSE { "connection" } else { "channel" };
    BenchError::Refused { address: address.to_owned(), scope, code, text }
}

fn put_close_arguments(out: &mut Vec<u8>) {
    out.put_u16(200);
    out.short_string("done");
    out.put_u16(0);
    out.put_u16(0);
}

fn client_properties() -> Vec<(String, Field)> {
    let capabilities = [
        "publisher_confirms",
        "basic.nack",
        "consumer_cancel_notify",
        "connection.blocked",
        "authentication_failure_close",
    ];
    let capabilities = capabilities.map(|name| (name.to_owned(), Field::Bool(true)));
    vec![
        ("product".to_owned(), Field::Text("warren bench".to_owned())),
        ("version".to_owned(), Field::Text(env!("CARGO_PKG_VERSION").to_owned())),
        ("capabilities".to_owned(), Field::Table(capabilities.into())),
    ]
}
