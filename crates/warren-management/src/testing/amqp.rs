//! An AMQP 0-9-1 connection with one channel, for tests that need a connection or a consumer to exist.

use std::net::SocketAddr;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use warren_amqp::Limits;
use warren_amqp::client::{self, Decoder, PROTOCOL_HEADER, ServerFrame, calls};
use warren_amqp::methods::{AMQPClass, connection};
use warren_types::{AckMode, ChannelNumber, Message, ShortStr};

use super::TIMEOUT;

const CONNECTION: ChannelNumber = ChannelNumber(0);
const CHANNEL: ChannelNumber = ChannelNumber(1);
const FRAME_MAX: u32 = 8192;

pub(crate) struct Connection {
    socket: TcpStream,
    input: BytesMut,
    decoder: Decoder,
    /// The name under which the API lists the connection.
    pub(crate) name: String,
}

fn short(text: &str) -> ShortStr {
    ShortStr::try_from(text).unwrap()
}

impl Connection {
    /// Connects to the vhost `/`, and opens a channel with publisher confirms and a prefetch of 1.
    pub(super) async fn open(address: SocketAddr, user: &str) -> Self {
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(PROTOCOL_HEADER).await.unwrap();
        let name = format!("{} -> {address}", socket.local_addr().unwrap());
        let mut this = Self { socket, input: BytesMut::new(), decoder: Decoder::new(), name };
        this.receive().await;
        this.call(CONNECTION, calls::login(user, user, calls::client_properties("tests"))).await;
        let limits = Limits { channel_max: 1, frame_max: FRAME_MAX, heartbeat_s: 0 };
        this.send(|out| client::encode_method(CONNECTION, calls::tune_ok(limits), out)).await;
        this.call(CONNECTION, calls::open(&short("/"))).await;
        for method in [calls::open_channel(), calls::select_confirms(), calls::qos(1)] {
            this.call(CHANNEL, method).await;
        }
        this
    }

    /// Returns the name as a segment of a path.
    pub(crate) fn segment(&self) -> String {
        self.name.replace(' ', "%20").replace('>', "%3E")
    }

    /// Starts the consumer `ctag1`, and waits for its first delivery, which it holds.
    pub(crate) async fn consume(&mut self, queue: &str) {
        self.call(CHANNEL, calls::consume(&short(queue), &short("ctag1"), AckMode::Manual)).await;
        while !matches!(self.receive().await, ServerFrame::Deliver { .. }) {}
    }

    /// Acks the first delivery, and waits for the second.
    pub(crate) async fn ack_first(&mut self) {
        self.send(|out| client::encode_ack(CHANNEL, 1, false, out)).await;
        while !matches!(self.receive().await, ServerFrame::Deliver { .. }) {}
    }

    /// Publishes a message, and waits for its confirm.
    pub(crate) async fn publish(&mut self, exchange: &str, routing_key: &str, body: &'static str) {
        let message = Message {
            exchange: short(exchange),
            routing_key: short(routing_key),
            properties: bytes::Bytes::from_static(&[0, 0]),
            body: body.into(),
            ..Message::default()
        };
        self.send(|out| client::encode_publish(CHANNEL, false, &message, FRAME_MAX, out)).await;
        while !matches!(self.receive().await, ServerFrame::Ack { .. }) {}
    }

    /// Waits until the node closes the connection, and returns the reason.
    pub(crate) async fn close_reason(mut self) -> String {
        loop {
            if let ServerFrame::Method(_, AMQPClass::Connection(connection::AMQPMethod::Close(close))) =
                self.receive().await
            {
                return close.reply_text.to_string();
            }
        }
    }

    async fn call(&mut self, channel: ChannelNumber, method: AMQPClass) {
        self.send(|out| client::encode_method(channel, method, out)).await;
        let response = self.receive().await;
        assert!(!format!("{response:?}").contains("Close"), "{response:?}");
    }

    async fn send(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        let mut out = BytesMut::new();
        encode(&mut out);
        self.socket.write_all(&out).await.unwrap();
    }

    async fn receive(&mut self) -> ServerFrame {
        loop {
            if let Some(frame) = self.decoder.next(&mut self.input).unwrap() {
                return frame;
            }
            let read = timeout(TIMEOUT, self.socket.read_buf(&mut self.input)).await.unwrap().unwrap();
            assert!(read > 0, "the node closed the socket");
        }
    }
}
