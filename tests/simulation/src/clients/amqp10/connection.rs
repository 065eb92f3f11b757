//! An AMQP 1.0 connection with one session. It checks frame sizes, the session window, and the reasons for which the
//! server ends a link, the session or the connection.

use std::{fmt, io};

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Duration, Instant, timeout, timeout_at};
use warren_amqp10::frame::{self, AMQP_HEADER, Frame, MIN_MAX_FRAME_SIZE, SASL_HEADER, TransferHeader};
use warren_amqp10::performative::{Begin, Close, Detach, Flow, Open, Performative, SaslInit, Transfer};
use warren_amqp10::{Error, Field, error};
use warren_rpc::network::Wire;

use super::{first_serial, remaining};
use crate::clients::{ClientContext, READ_TIMEOUT};
use crate::network::Host;
use crate::observations::Observations;
use crate::rng::Rng;

/// A client detects that its node has lost power only when it sends something.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(400);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
const LARGE_FRAME_SIZE: u32 = 65_536;

pub(super) struct Connection {
    pub(super) host: Host,
    pub(super) connected_ms: u64,
    pub(super) max_frame_size: u32,
    /// Whether the server has closed the connection because it is shutting down.
    pub(super) was_shut_down: bool,
    history: Observations,
    stream: Box<dyn Wire>,
    input: BytesMut,
    output: BytesMut,
    last_read: Instant,
    last_write: Instant,
    next_outgoing_id: u32,
    /// The first transfer ID beyond the server's incoming window.
    outgoing_limit: u32,
    next_incoming_id: u32,
    /// The first transfer ID beyond the client's incoming window. It never decreases.
    incoming_limit: u32,
}

impl Connection {
    /// Logs in and begins a session.
    pub(super) async fn open(
        stream: Box<dyn Wire>,
        host: Host,
        context: &ClientContext,
        rng: &mut Rng,
        incoming_window: u32,
    ) -> io::Result<Self> {
        let mut this = Self {
            host,
            connected_ms: context.trace.now_ms(),
            max_frame_size: LARGE_FRAME_SIZE,
            was_shut_down: false,
            history: context.history.clone(),
            stream,
            input: BytesMut::new(),
            output: BytesMut::new(),
            last_read: Instant::now(),
            last_write: Instant::now(),
            next_outgoing_id: first_serial(rng),
            outgoing_limit: 0,
            next_incoming_id: 0,
            incoming_limit: 0,
        };
        this.log_in().await?;
        let max_frame_size = rng.of([MIN_MAX_FRAME_SIZE, LARGE_FRAME_SIZE]);
        this.send(Open {
            container_id: format!("client-{:x}", rng.next()),
            max_frame_size: Some(max_frame_size),
            idle_time_out: Some(READ_TIMEOUT.as_millis() as u32 / 2),
            ..Open::default()
        });
        let next_outgoing_id = this.next_outgoing_id;
        this.send(Begin { next_outgoing_id, incoming_window, outgoing_window: u32::MAX, ..Begin::default() });
        let (Performative::Open(_), Performative::Begin(begin)) = (this.reply().await?, this.reply().await?)
        else {
            return Err(this.violation(format_args!("protocol: expected open and begin")));
        };
        this.max_frame_size = max_frame_size;
        this.outgoing_limit = next_outgoing_id.wrapping_add(begin.incoming_window);
        this.next_incoming_id = begin.next_outgoing_id;
        this.open_window(incoming_window);
        Ok(this)
    }

    async fn log_in(&mut self) -> io::Result<()> {
        self.exchange_header(SASL_HEADER).await?;
        self.reply().await?;
        let initial_response = Some(b"\0guest\0guest".to_vec());
        self.send(SaslInit { mechanism: "PLAIN".into(), initial_response, hostname: None });
        match self.reply().await? {
            Performative::SaslOutcome(outcome) if outcome.code == 0 => {
                self.exchange_header(AMQP_HEADER).await
            }
            other => Err(io::Error::other(format!("failed to log in: {other:?}"))),
        }
    }

    async fn exchange_header(&mut self, header: [u8; 8]) -> io::Result<()> {
        self.stream.write_all(&header).await?;
        while self.input.len() < header.len() {
            self.read().await?;
        }
        if !self.input.starts_with(&header) {
            return Err(self.violation(format_args!("protocol: unexpected header {:?}", self.input)));
        }
        self.input.advance(header.len());
        Ok(())
    }

    /// Waits for the next frame.
    pub(super) async fn reply(&mut self) -> io::Result<Performative> {
        loop {
            if let Some((performative, _)) = self.next(Instant::now() + READ_TIMEOUT).await? {
                return Ok(performative);
            }
        }
    }

    /// Writes the buffered frames and returns the next frame with its payload, or `None` at `deadline`.
    pub(super) async fn next(&mut self, deadline: Instant) -> io::Result<Option<(Performative, Bytes)>> {
        loop {
            if self.output.is_empty() && self.last_write.elapsed() >= HEARTBEAT_INTERVAL {
                frame::encode_heartbeat(&mut self.output);
            }
            // Frames that have arrived come first. They may confirm publishes although the connection is closed.
            match frame::decode(&mut self.input, self.max_frame_size) {
                Ok(Some(Frame { performative: Some(performative), payload, .. })) => {
                    self.on_frame(&performative)?;
                    return Ok(Some((performative, payload)));
                }
                Ok(Some(_)) => continue,
                Ok(None) => {}
                Err(error) => return Err(self.violation(format_args!("protocol: {error}"))),
            }
            self.flush().await?;
            match timeout_at(deadline.min(self.last_write + HEARTBEAT_INTERVAL), self.read()).await {
                Ok(read) => read?,
                Err(_) if self.last_read.elapsed() > READ_TIMEOUT => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                Err(_) if Instant::now() >= deadline => return Ok(None),
                Err(_) => {}
            }
        }
    }

    async fn flush(&mut self) -> io::Result<()> {
        if !self.output.is_empty() {
            self.stream.write_all(&self.output.split()).await?;
            self.last_write = Instant::now();
        }
        Ok(())
    }

    async fn read(&mut self) -> io::Result<()> {
        self.input.reserve(4096);
        if self.stream.read_buf(&mut self.input).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.last_read = Instant::now();
        Ok(())
    }

    fn on_frame(&mut self, performative: &Performative) -> io::Result<()> {
        match performative {
            Performative::Transfer(_) if self.incoming_window() == 0 => {
                let id = self.next_incoming_id;
                return Err(self.violation(format_args!("window: transfer {id} exceeds the session window")));
            }
            Performative::Transfer(_) => self.next_incoming_id = self.next_incoming_id.wrapping_add(1),
            Performative::Flow(flow) => match flow.next_incoming_id {
                Some(id) if flow.next_outgoing_id == self.next_incoming_id => {
                    self.outgoing_limit = id.wrapping_add(flow.incoming_window);
                }
                _ => {
                    let expected = self.next_incoming_id;
                    return Err(
                        self.violation(format_args!("window: expected transfer {expected}: {flow:?}"))
                    );
                }
            },
            Performative::End(end) => return Err(self.violation(format_args!("detached: {end:?}"))),
            Performative::Close(Close { error: Some(error) }) => return Err(self.on_close(error)),
            _ => {}
        }
        Ok(())
    }

    /// A node may close its connections when it stops or is unhealthy, but not because another node has failed.
    fn on_close(&mut self, error: &Error) -> io::Error {
        self.was_shut_down = error.description.as_ref().is_some_and(|text| text.contains("'shutdown'"));
        let is_expected = match error.condition.0.as_str() {
            error::CONNECTION_FORCED => true,
            error::INTERNAL_ERROR | error::RESOURCE_LIMIT_EXCEEDED => {
                self.history.had_fault_since(self.host, self.connected_ms)
            }
            _ => false,
        };
        if is_expected {
            return io::Error::other(format!("closed: {error}"));
        }
        self.violation(format_args!("detached: the connection was closed with {error}"))
    }

    /// Handles a detach that the client did not ask for. A node may refuse a link while it cannot reach a leader, but
    /// a link that is attached must survive every failover.
    pub(super) fn on_detach(&self, detach: &Detach, was_attached: bool) -> io::Error {
        match &detach.error {
            Some(error) if !was_attached && error.condition.0 != error::NOT_FOUND => {
                io::Error::other(format!("refused: {error}"))
            }
            _ => self.violation(format_args!("detached: {detach:?}")),
        }
    }

    /// Records a violation, and returns an error that ends the connection.
    pub(super) fn violation(&self, text: fmt::Arguments<'_>) -> io::Error {
        self.history.violation(format_args!("{text} (on node {})", self.host));
        io::Error::new(io::ErrorKind::InvalidData, text.to_string())
    }

    /// Buffers a frame.
    pub(super) fn send(&mut self, performative: impl Field) {
        frame::encode(0, performative, &mut self.output);
    }

    /// Buffers a transfer. The server's window must be open.
    pub(super) fn send_transfer(&mut self, header: TransferHeader, payload: &[u8]) {
        self.next_outgoing_id = self.next_outgoing_id.wrapping_add(1);
        frame::encode_transfer(0, header, [payload, &[]], &mut self.output);
    }

    /// Buffers a transfer that aborts the link's current delivery. The server's window must be open.
    pub(super) fn send_abort(&mut self, handle: u32) {
        self.next_outgoing_id = self.next_outgoing_id.wrapping_add(1);
        self.send(Transfer { handle, aborted: Some(true), ..Transfer::default() });
    }

    /// Returns a flow with the session's current state.
    pub(super) fn flow(&self) -> Flow {
        Flow {
            next_incoming_id: Some(self.next_incoming_id),
            incoming_window: self.incoming_window(),
            next_outgoing_id: self.next_outgoing_id,
            outgoing_window: u32::MAX,
            ..Flow::default()
        }
    }

    pub(super) fn next_outgoing_id(&self) -> u32 {
        self.next_outgoing_id
    }

    /// Returns how many transfers the client may still send.
    pub(super) fn outgoing_window(&self) -> u32 {
        remaining(self.outgoing_limit, self.next_outgoing_id)
    }

    /// Returns how many transfers the server may still send.
    pub(super) fn incoming_window(&self) -> u32 {
        remaining(self.incoming_limit, self.next_incoming_id)
    }

    /// Widens the incoming window to `size`. The next flow reports it to the server.
    pub(super) fn open_window(&mut self, size: u32) {
        self.incoming_limit = self.next_incoming_id.wrapping_add(size);
    }

    /// Ends the connection, with the closing handshake if `is_graceful` is set.
    pub(super) async fn close(mut self, is_graceful: bool) {
        let closing = async {
            if is_graceful {
                self.send(Close::default());
            }
            self.flush().await?;
            while is_graceful && self.read().await.is_ok() {}
            io::Result::Ok(())
        };
        drop(timeout(CLOSE_TIMEOUT, closing).await);
    }
}
