//! A minimal client-side NATS codec. Decoding does not allocate, and encoding copies once.

use crate::message::Message;
use crate::stamp::{STAMP_BYTES, Stamp, noise};

/// Maximum line length. The server's INFO line lists its whole cluster.
const LINE_MAX: usize = 64 * 1024;

/// Maximum payload size: eight times the server's default.
const PAYLOAD_MAX: usize = 8 << 20;

/// A decoding error.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    /// An unknown operation, or one with invalid arguments.
    #[error("invalid NATS operation: {0}")]
    Unknown(String),
    /// A line longer than [`LINE_MAX`].
    #[error("line longer than {LINE_MAX} bytes")]
    LineTooLong,
    /// A payload larger than [`PAYLOAD_MAX`].
    #[error("payload too large: {0} bytes")]
    PayloadTooLarge(usize),
    /// The payload is not followed by CRLF.
    #[error("payload does not match its declared size")]
    MissingCrlf,
}

/// One operation from the server, borrowed from the input.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ServerOp<'a> {
    /// INFO: a JSON object about the server.
    Info(&'a [u8]),
    /// MSG or HMSG: a message for a subscription.
    Message(Incoming<'a>),
    /// PING, which requires a PONG.
    Ping,
    /// PONG, which shows that the server has processed everything sent before the PING.
    Pong,
    /// +OK, sent only in verbose mode.
    Ok,
    /// -ERR, with the error text.
    Error(&'a [u8]),
}

/// A message for a subscription.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Incoming<'a> {
    /// The subject that the message was published to.
    pub(crate) subject: &'a [u8],
    /// The subscription ID.
    pub(crate) sid: u32,
    /// The reply subject, which may be empty.
    pub(crate) reply: &'a [u8],
    /// The header block, which starts with `NATS/1.0 STATUS …`. Empty for most messages.
    pub(crate) headers: &'a [u8],
    pub(crate) payload: &'a [u8],
}

/// Decodes the first operation of `input`, and returns it with its length in bytes. Returns `None` if the
/// operation is incomplete.
///
/// # Errors
/// Returns an error if the operation is malformed.
#[inline]
pub(crate) fn next_operation(input: &[u8]) -> Result<Option<(ServerOp<'_>, usize)>, WireError> {
    let Some(end) = input.iter().take(LINE_MAX).position(|byte| *byte == b'\n') else {
        return if input.len() >= LINE_MAX { Err(WireError::LineTooLong) } else { Ok(None) };
    };
    let line = input.get(..end).unwrap_or_default();
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    let used = end + 1;
    if let Some(arguments) = line.strip_prefix(b"MSG ") {
        return message(line, arguments, Layout::Plain, input, used);
    }
    if let Some(arguments) = line.strip_prefix(b"HMSG ") {
        return message(line, arguments, Layout::WithHeaders, input, used);
    }
    let operation = match line {
        b"PING" => ServerOp::Ping,
        b"PONG" => ServerOp::Pong,
        b"+OK" => ServerOp::Ok,
        other => match (other.strip_prefix(b"INFO "), other.strip_prefix(b"-ERR ")) {
            (Some(info), _) => ServerOp::Info(info),
            (None, Some(text)) => ServerOp::Error(text),
            (None, None) => return Err(invalid_operation(line)),
        },
    };
    Ok(Some((operation, used)))
}

/// The format of a message's first line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    /// `MSG <subject> <sid> [reply] <payload bytes>`
    Plain,
    /// `HMSG <subject> <sid> [reply] <header bytes> <total bytes>`
    WithHeaders,
}

/// Decodes a message. `line` is its first line, and its payload starts at offset `used` of `input`.
#[inline]
fn message<'a>(
    line: &'a [u8],
    arguments: &'a [u8],
    layout: Layout,
    input: &'a [u8],
    used: usize,
) -> Result<Option<(ServerOp<'a>, usize)>, WireError> {
    let mut words = [arguments; 5];
    let mut count = 0;
    for word in arguments.split(|byte| *byte == b' ').filter(|word| !word.is_empty()) {
        *words.get_mut(count).ok_or_else(|| invalid_operation(line))? = word;
        count += 1;
    }
    let [first, second, third, fourth, fifth] = words;
    let nothing: &[u8] = b"";
    let (reply, headers, all) = match (layout, count) {
        (Layout::Plain, 3) => (nothing, nothing, third),
        (Layout::Plain, 4) => (third, nothing, fourth),
        (Layout::WithHeaders, 4) => (nothing, third, fourth),
        (Layout::WithHeaders, 5) => (third, fourth, fifth),
        (Layout::Plain | Layout::WithHeaders, _) => return Err(invalid_operation(line)),
    };
    let sid =
        number(second).and_then(|sid| u32::try_from(sid).ok()).ok_or_else(|| invalid_operation(line))?;
    let size = |word| {
        number(word).and_then(|size| usize::try_from(size).ok()).ok_or_else(|| invalid_operation(line))
    };
    let all = size(all)?;
    let headers = if headers.is_empty() { 0 } else { size(headers)? };
    if all > PAYLOAD_MAX {
        return Err(WireError::PayloadTooLarge(all));
    }
    let Some((content, end)) = input.get(used..).and_then(|rest| rest.split_at_checked(all)) else {
        return Ok(None);
    };
    match end {
        [b'\r', b'\n', ..] => {}
        [] | [b'\r'] => return Ok(None),
        _ => return Err(WireError::MissingCrlf),
    }
    let (headers, payload) = content.split_at_checked(headers).ok_or_else(|| invalid_operation(line))?;
    let message = Incoming { subject: first, sid, reply, headers, payload };
    Ok(Some((ServerOp::Message(message), used + all + 2)))
}

/// Creates the error for an invalid line, quoting its first 80 bytes.
fn invalid_operation(line: &[u8]) -> WireError {
    WireError::Unknown(String::from_utf8_lossy(line.get(..80).unwrap_or(line)).into_owned())
}

/// Parses a decimal number of at most 19 digits.
#[inline]
pub(crate) fn number(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() || digits.len() > 19 {
        return None;
    }
    digits.iter().try_fold(0, |number: u64, digit| {
        digit.is_ascii_digit().then(|| number * 10 + u64::from(digit - b'0'))
    })
}

/// Appends the CONNECT line. It disables verbose mode and enables headers, so that a request without responders gets a
/// status response.
pub(crate) fn put_connect(out: &mut Vec<u8>) {
    let version = env!("CARGO_PKG_VERSION");
    out.extend_from_slice(
        format!(
            "CONNECT {{\"verbose\":false,\"pedantic\":false,\"tls_required\":false,\"lang\":\"rust\",\
             \"name\":\"warren-bench\",\"version\":\"{version}\",\"protocol\":1,\"headers\":true,\
             \"no_responders\":true}}\r\n"
        )
        .as_bytes(),
    );
}

/// Appends a `SUB` operation. Subscribers in the same `group` share the messages.
pub(crate) fn put_subscribe(out: &mut Vec<u8>, subject: &str, group: Option<&str>, sid: u32) {
    let group = group.map(|group| format!(" {group}")).unwrap_or_default();
    out.extend_from_slice(format!("SUB {subject}{group} {sid}\r\n").as_bytes());
}

/// Appends a message. `reply` may be empty.
pub(crate) fn put_publish(out: &mut Vec<u8>, subject: &str, reply: &str, payload: &[u8]) {
    let space = if reply.is_empty() { "" } else { " " };
    out.extend_from_slice(format!("PUB {subject} {reply}{space}{}\r\n", payload.len()).as_bytes());
    out.extend_from_slice(payload);
    out.extend_from_slice(b"\r\n");
}

/// Appends a JetStream acknowledgement, addressed to a delivery's reply subject.
#[inline]
pub(crate) fn put_ack(out: &mut Vec<u8>, reply: &[u8]) {
    out.extend_from_slice(b"PUB ");
    out.extend_from_slice(reply);
    out.extend_from_slice(b" 4\r\n+ACK\r\n");
}

/// Number of digits of the message number at the end of a reply subject, enough for any sequence number.
const NUMBER_DIGITS: usize = 10;

/// A prebuilt message. Each published message is a copy with its own stamp and reply subject.
#[derive(Debug)]
pub(crate) struct Template {
    bytes: Vec<u8>,
    /// Offset in `bytes` of the message number in the reply subject, or `None` if there is no reply subject.
    number_at: Option<usize>,
    body_at: usize,
}

impl Template {
    /// Builds a message of `body_bytes` for `subject`. With an `inbox`, its reply subject is `INBOX.NUMBER`, where the
    /// number counts the producer's messages from 1.
    pub(crate) fn new(subject: &str, inbox: Option<&str>, body_bytes: usize) -> Self {
        let mut bytes = format!("PUB {subject} ").into_bytes();
        let number_at = inbox.map(|inbox| {
            bytes.extend_from_slice(format!("{inbox}.").as_bytes());
            let at = bytes.len();
            bytes.resize(at + NUMBER_DIGITS, b'0');
            bytes.push(b' ');
            at
        });
        bytes.extend_from_slice(format!("{body_bytes}\r\n").as_bytes());
        let body_at = bytes.len();
        bytes.extend_from_slice(&noise(body_bytes));
        bytes.extend_from_slice(b"\r\n");
        Self { bytes, number_at, body_at }
    }
}

impl Message for Template {
    #[inline]
    fn put(&self, out: &mut Vec<u8>, stamp: Stamp) {
        let start = out.len();
        out.extend_from_slice(&self.bytes);
        let body_at = start + self.body_at;
        if let Some(target) = out.get_mut(body_at..body_at + STAMP_BYTES) {
            target.copy_from_slice(&stamp.to_bytes());
        }
        if let Some(number_at) = self.number_at {
            let number_at = start + number_at;
            let mut rest = stamp.sequence + 1;
            for digit in out.get_mut(number_at..number_at + NUMBER_DIGITS).into_iter().flatten().rev() {
                *digit = b'0' + (rest % 10) as u8;
                rest /= 10;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::SEQUENCE_MAX;

    const STREAM: &[u8] = b"INFO {\"server_name\":\"n\"}\r\nPING\r\nPONG\r\n+OK\r\nMSG a.b 7 5\r\nhello\r\n\
        MSG a 7  in.box 0\r\n\r\nHMSG a 12 in.box 16 18\r\nNATS/1.0 503\r\n\r\nhi\r\nHMSG a 12 16 16\r\n\
        NATS/1.0 503\r\n\r\n\r\n-ERR 'Stale Connection'\r\n";

    fn decode_all(mut input: &[u8]) -> (Vec<String>, usize) {
        let mut found = Vec::new();
        let all = input.len();
        while let Some((operation, used)) = next_operation(input).unwrap() {
            let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
            found.push(match operation {
                ServerOp::Info(json) => format!("info {}", text(json)),
                ServerOp::Message(Incoming { subject, sid, reply, headers, payload }) => {
                    let (subject, reply, payload) = (text(subject), text(reply), text(payload));
                    format!("message {subject} {sid} ({reply}) {} {payload}", headers.len())
                }
                ServerOp::Ping => "ping".to_owned(),
                ServerOp::Pong => "pong".to_owned(),
                ServerOp::Ok => "ok".to_owned(),
                ServerOp::Error(detail) => format!("refusal {}", text(detail)),
            });
            input = &input[used..];
        }
        (found, all - input.len())
    }

    fn expected() -> Vec<&'static str> {
        vec![
            "info {\"server_name\":\"n\"}",
            "ping",
            "pong",
            "ok",
            "message a.b 7 () 0 hello",
            "message a 7 (in.box) 0 ",
            "message a 12 (in.box) 16 hi",
            "message a 12 () 16 ",
            "refusal 'Stale Connection'",
        ]
    }

    #[test]
    fn every_server_operation_is_decoded() {
        assert_eq!(decode_all(STREAM), (expected().into_iter().map(str::to_owned).collect(), STREAM.len()));
    }

    #[test]
    fn decoding_is_independent_of_read_boundaries() {
        for cut in 0..=STREAM.len() {
            let (mut found, used) = decode_all(&STREAM[..cut]);
            let (rest, _) = decode_all(&STREAM[used..]);
            found.extend(rest);
            assert_eq!(found, expected(), "cut after {cut} bytes");
        }
    }

    #[test]
    fn invalid_input_is_rejected_immediately() {
        let cases: [&[u8]; 14] = [
            b"\r\n",
            b"HELLO\r\n",
            b"AMQP\x00\x00\x09\x01\n",
            b"\xff\xfe\xfd\n",
            b"MSG\r\n",
            b"MSG a 1\r\n",
            b"MSG a x 5\r\nhello\r\n",
            b"MSG a 1 -5\r\nhello\r\n",
            b"MSG a 1 r 5 5\r\nhello\r\n",
            b"MSG a 1 r 5 5 5\r\nhello\r\n",
            b"MSG a 99999999999 5\r\nhello\r\n",
            b"MSG a 1 99999999999999999999\r\n",
            b"HMSG a 1 5\r\nhello\r\n",
            b"HMSG a 1 6 5\r\nhello\r\n",
        ];
        for input in cases {
            let text = String::from_utf8_lossy(input);
            assert!(matches!(next_operation(input), Err(WireError::Unknown(_))), "{text}");
        }
        assert_eq!(next_operation(b"MSG a 1 5\r\nhello, "), Err(WireError::MissingCrlf));
        assert_eq!(next_operation(b"MSG a 1 9000000\r\n"), Err(WireError::PayloadTooLarge(9_000_000)));
        assert_eq!(next_operation(&vec![b'x'; LINE_MAX]), Err(WireError::LineTooLong));
        assert_eq!(next_operation(&vec![b'x'; LINE_MAX - 1]), Ok(None));
    }

    #[test]
    fn a_message_carries_its_stamp_and_its_number() {
        let template = Template::new("queue", Some("in.box"), 20);
        let stamp = Stamp { run: 1, producer: 2, sequence: SEQUENCE_MAX - 1, sent_ns: 4 };
        let mut out = b"PING\r\n".to_vec();
        template.put(&mut out, stamp);
        let line = b"PUB queue in.box.4294967296 20\r\n";
        assert!(out[6..].starts_with(line), "{}", String::from_utf8_lossy(&out));
        let body = &out[6 + line.len()..];
        assert_eq!((Stamp::read(body), body.len(), &body[20..]), (Some(stamp), 22, b"\r\n".as_slice()));
    }

    #[test]
    fn without_an_inbox_there_is_no_reply_subject() {
        let mut out = Vec::new();
        Template::new("queue", None, 16)
            .put(&mut out, Stamp { run: 1, producer: 2, sequence: 3, sent_ns: 4 });
        assert!(out.starts_with(b"PUB queue 16\r\n") && out.len() == 14 + 18);
    }

    #[test]
    fn client_operations_are_encoded() {
        let mut out = Vec::new();
        put_subscribe(&mut out, "a.*", None, 1);
        put_subscribe(&mut out, "a", Some("g"), 2);
        put_publish(&mut out, "a", "", b"x");
        put_publish(&mut out, "a", "in.box", b"");
        put_ack(&mut out, b"$JS.ACK.s.c.1.2.3.4.5");
        let expected = "SUB a.* 1\r\nSUB a g 2\r\nPUB a 1\r\nx\r\nPUB a in.box 0\r\n\r\n\
            PUB $JS.ACK.s.c.1.2.3.4.5 4\r\n+ACK\r\n";
        assert_eq!(String::from_utf8_lossy(&out), expected);
    }
}
