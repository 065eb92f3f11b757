//! A blocking AMQP 1.0 connection with one session, used for setup and teardown. During the run, `engine` owns the
//! socket.

use warren_amqp10::error::UNAUTHORIZED_ACCESS;
use warren_amqp10::frame::{AMQP_HEADER, MIN_MAX_FRAME_SIZE, SASL_HEADER};
use warren_amqp10::performative::{Attach, Begin, Close, End, Open, Performative, SENDER, SaslInit};
use warren_amqp10::{Field, Value};

use crate::amqp10::wire::{FRAME_MAX, Frame, SESSION_WINDOW, next_frame, put_frame, unexpected};
use crate::clock::monotonic_ns;
use crate::error::BenchError;
use crate::socket::{RESPONSE_TIMEOUT_S, Socket};
use crate::uri::BrokerUri;

/// The broker's side of the negotiation.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// The maximum size of a frame to the broker, in bytes.
    pub(super) frame_max: usize,
    pub(super) idle_timeout_ms: Option<u32>,
    pub(super) incoming_window: u32,
    pub(super) next_outgoing_id: u32,
    /// The initial delivery count of each link, by handle.
    pub(super) delivery_counts: Vec<u32>,
}

/// An open connection to a broker.
#[derive(Debug)]
pub(crate) struct Client {
    socket: Socket,
    session: Session,
    /// Flow frames that arrived while the client was waiting for a response.
    flows: Vec<u8>,
}

impl Client {
    /// Connects, logs in with SASL PLAIN, and begins a session.
    ///
    /// # Errors
    /// Returns an error if the broker is unreachable, refuses the connection or does not respond.
    pub(super) fn open(uri: &BrokerUri) -> Result<Self, BenchError> {
        let mut client = Self::new(Socket::open(uri)?);
        client.log_in(uri)?;
        client.exchange_headers(AMQP_HEADER)?;
        let open = Open {
            container_id: format!("warren-bench-{}-{}", std::process::id(), monotonic_ns()),
            hostname: Some(format!("vhost:{}", uri.vhost)),
            max_frame_size: Some(FRAME_MAX),
            ..Open::default()
        };
        let open = match client.call(open, "open")? {
            Performative::Open(open) => open,
            other => return Err(client.unexpected(other)),
        };
        let begin =
            Begin { incoming_window: SESSION_WINDOW, outgoing_window: SESSION_WINDOW, ..Begin::default() };
        let begin = match client.call(begin, "begin")? {
            Performative::Begin(begin) => begin,
            other => return Err(client.unexpected(other)),
        };
        client.session = Session {
            frame_max: open.max_frame_size.unwrap_or(FRAME_MAX).clamp(MIN_MAX_FRAME_SIZE, FRAME_MAX) as usize,
            idle_timeout_ms: open.idle_time_out.filter(|timeout_ms| *timeout_ms > 0),
            incoming_window: begin.incoming_window,
            next_outgoing_id: begin.next_outgoing_id,
            delivery_counts: Vec::new(),
        };
        Ok(client)
    }

    /// Attaches a link with the next free handle.
    pub(super) fn attach(&mut self, attach: Attach) -> Result<(), BenchError> {
        let (handle, role) =
            (u32::try_from(self.session.delivery_counts.len()).unwrap_or(u32::MAX), attach.role);
        let response = match self.call(Attach { handle, ..attach }, "attach")? {
            Performative::Attach(response) if response.handle == handle => response,
            other => return Err(self.unexpected(other)),
        };
        // A broker refuses a link by omitting its terminus, and gives the reason in a detach.
        if matches!(if role == SENDER { &response.target } else { &response.source }, Value::Null) {
            let detach = self.receive("attach")?;
            return Err(self.unexpected(detach));
        }
        self.session.delivery_counts.push(response.initial_delivery_count.unwrap_or(0));
        Ok(())
    }

    /// Consumes the client, and returns its socket with the unprocessed input, and the result of the negotiation.
    pub(super) fn into_parts(self) -> (Socket, Session) {
        (self.socket.unread(self.flows), self.session)
    }

    /// Takes the socket back from the engine, and closes the connection.
    pub(super) fn close(socket: Socket) -> Result<(), BenchError> {
        let mut client = Self::new(socket);
        // Ending the session first ensures that the broker has processed the last dispositions.
        match client.call(End::default(), "end")? {
            Performative::End(End { error: None }) => {}
            other => return Err(client.unexpected(other)),
        }
        match client.call(Close::default(), "close")? {
            Performative::Close(Close { error: None }) => Ok(()),
            other => Err(client.unexpected(other)),
        }
    }

    fn new(socket: Socket) -> Self {
        Self { socket, session: Session::default(), flows: Vec::new() }
    }

    fn log_in(&mut self, uri: &BrokerUri) -> Result<(), BenchError> {
        self.exchange_headers(SASL_HEADER)?;
        let _mechanisms = self.receive("the protocol header")?;
        let initial_response = Some(format!("\0{}\0{}", uri.user, uri.password).into_bytes());
        match self
            .call(SaslInit { mechanism: "PLAIN".into(), initial_response, hostname: None }, "the login")?
        {
            Performative::SaslOutcome(outcome) if outcome.code == 0 => Ok(()),
            Performative::SaslOutcome(outcome) => Err(BenchError::Closed {
                address: self.socket.address.clone(),
                scope: "connection",
                condition: UNAUTHORIZED_ACCESS.to_owned(),
                text: format!("the login failed with SASL code {}", outcome.code),
            }),
            other => Err(self.unexpected(other)),
        }
    }

    fn exchange_headers(&mut self, header: [u8; 8]) -> Result<(), BenchError> {
        self.socket.send(&header)?;
        let since_ns = monotonic_ns();
        while self.socket.input.len() < header.len() {
            self.socket.fill("the protocol header", since_ns, RESPONSE_TIMEOUT_S)?;
        }
        if !self.socket.input.drain(..header.len()).eq(header) {
            return Err(BenchError::protocol(&self.socket.address, "the broker does not support AMQP 1.0"));
        }
        Ok(())
    }

    /// Sends a frame and returns the response. `request` names the request in errors.
    fn call(&mut self, performative: impl Field, request: &'static str) -> Result<Performative, BenchError> {
        let mut out = Vec::new();
        put_frame(&mut out, performative);
        self.socket.send(&out)?;
        self.receive(request)
    }

    /// Returns the next frame that can be a response. Flows are kept for the run. Transfers and dispositions only
    /// arrive here after the run, and are discarded.
    fn receive(&mut self, request: &'static str) -> Result<Performative, BenchError> {
        let since_ns = monotonic_ns();
        loop {
            let next = next_frame(&self.socket.input)
                .map_err(|error| BenchError::protocol(&self.socket.address, &error));
            let Some((frame, used)) = next? else {
                self.socket.fill(request, since_ns, RESPONSE_TIMEOUT_S)?;
                continue;
            };
            let response = match frame {
                Frame::Other(Performative::Flow(_)) => {
                    self.flows.extend(self.socket.input.iter().take(used));
                    None
                }
                Frame::Heartbeat | Frame::Transfer(_) | Frame::Other(Performative::Disposition(_)) => None,
                Frame::Other(response) => Some(response),
            };
            self.socket.input.drain(..used);
            if let Some(response) = response {
                return Ok(response);
            }
        }
    }

    fn unexpected(&self, performative: Performative) -> BenchError {
        unexpected(&self.socket.address, performative)
    }
}
