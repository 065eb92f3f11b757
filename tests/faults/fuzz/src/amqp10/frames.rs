//! Generates the frames of AMQP 1.0 clients. A script is a byte string in which each byte selects a frame, so
//! mutating the script reorders, repeats and drops whole frames, and the frames stay decodable.

use std::sync::LazyLock;

use bytes::BytesMut;
use warren_amqp10::frame::{self, AMQP_HEADER, MIN_MAX_FRAME_SIZE, SASL_HEADER};
use warren_amqp10::performative::{
    Attach, Begin, Close, DeliveryState, Detach, Disposition, End, Flow, Modified, Open, RECEIVER, Rejected,
    SENDER, SETTLED, SaslInit, Source, Target, Transfer,
};
use warren_amqp10::{Field, Value, descriptor};
use warren_message::amqp10::MessageProperties;

use super::values::scalars;
use crate::mutate::Rng;

/// The letters of valid conversations. Each letter is a key of [`template`].
const SCRIPTS: [&str; 7] = [
    "BPttmtmxtpE.",
    "BCfwawrefdwMjwacE",
    "BNtpUmtpDfTtwtaEBCfwa.",
    "BSfdwcVfwcQfwsE.",
    "BGHh1234567gwE.",
    "BPCfmwt_BPCfmtwrc_aE_d.",
    "BCfffdedewMrcCfwa",
];
const NUMBERS: [u32; 8] = [0, 1, 2, 3, 255, 512, 1 << 31, u32::MAX];

/// A performative and its payload.
type Template = (Value, Vec<u8>);

static TEMPLATES: LazyLock<Vec<Option<Template>>> = LazyLock::new(|| (0..=u8::MAX).map(template).collect());

/// Returns the seed scripts.
#[must_use]
pub fn script_seeds() -> Vec<Vec<u8>> {
    SCRIPTS.map(Into::into).into()
}

/// Returns the seed scripts as byte streams, starting at the protocol header.
#[must_use]
pub fn stream_seeds() -> Vec<Vec<u8>> {
    SCRIPTS.map(|script| encode_script(script.as_bytes(), None)).into()
}

/// Encodes a handshake and a script's frames. `_` switches between two channels. With `rng`, some fields change.
pub(super) fn encode_script(script: &[u8], mut rng: Option<&mut Rng>) -> Vec<u8> {
    let mut out = BytesMut::from(&SASL_HEADER[..]);
    let initial_response = Some(b"\0guest\0guest".to_vec());
    frame::encode(0, SaslInit { mechanism: "PLAIN".into(), initial_response, hostname: None }, &mut out);
    out.extend_from_slice(&AMQP_HEADER);
    let open =
        Open { max_frame_size: Some(MIN_MAX_FRAME_SIZE), idle_time_out: Some(4000), ..Open::default() };
    frame::encode(0, open, &mut out);
    let mut channel = 0;
    for letter in script.iter().take(300) {
        channel ^= u16::from(*letter == b'_');
        let Some(Some((performative, payload))) = TEMPLATES.get(usize::from(*letter)) else { continue };
        let mut performative = performative.clone();
        if let Some(rng) = rng.as_deref_mut()
            && rng.below(8) == 0
        {
            mutate_field(&mut performative, rng);
        }
        let mut frame = BytesMut::new();
        frame::encode(channel, performative, &mut frame);
        frame.extend_from_slice(payload);
        out.extend_from_slice(&(frame.len() as u32).to_be_bytes());
        out.extend_from_slice(frame.get(4..).unwrap_or_default());
    }
    out.to_vec()
}

/// Changes one field, usually to another value of its type.
fn mutate_field(value: &mut Value, rng: &mut Rng) {
    match value {
        Value::Described(described) => mutate_field(&mut described.value, rng),
        Value::List(fields) if !fields.is_empty() => {
            let index = rng.below(fields.len());
            fields.iter_mut().skip(index).take(1).for_each(|field| mutate_field(field, rng));
        }
        Value::UInt(number) => *number = NUMBERS.get(rng.below(NUMBERS.len())).copied().unwrap_or_default(),
        Value::Bool(flag) => *flag = !*flag,
        other => *other = scalars().into_iter().nth(rng.below(30)).unwrap_or_default(),
    }
}

/// Returns the performative and the payload for a letter. Handle 0 publishes, handle 1 consumes, and handles 2 and 3
/// are the management links.
fn template(letter: u8) -> Option<Template> {
    let flow =
        |credit| Flow { handle: Some(1), link_credit: Some(credit), incoming_window: 3, ..Flow::default() };
    let dynamic = |capability: &str| Source {
        dynamic: Some(true),
        capabilities: vec![capability.into()],
        ..Source::default()
    };
    let performative = match letter {
        b'B' => Begin { incoming_window: 3, next_outgoing_id: u32::MAX, ..Begin::default() }.into_value(),
        b'E' => End::default().into_value(),
        b'.' => Close::default().into_value(),
        b'P' => sender(0, target("/queues/q")),
        b'U' => sender(0, target("/exchange/x")),
        b'N' => sender(0, Target::default()),
        b'T' => sender(0, Target { dynamic: Some(true), ..Target::default() }),
        b'G' => sender(2, target("/management")),
        b'C' => receiver(1, source("/queues/q"), None),
        b'Q' => receiver(1, source("/topic/a.*"), Some(SETTLED)),
        b'D' => receiver(1, dynamic("temporary-queue"), None),
        b'V' => receiver(1, dynamic("rabbitmq:volatile-queue"), Some(SETTLED)),
        b'H' => receiver(3, source("/management"), Some(SETTLED)),
        b'S' => {
            let sql = Value::described(descriptor::SQL_FILTER, Value::string("n > 3"));
            receiver(
                1,
                Source { filter: Some(vec![(Value::symbol("sql-filter"), sql)]), ..source("/queues/s") },
                None,
            )
        }
        b'p' | b'c' | b's' => {
            Detach { handle: u32::from(letter != b'p'), closed: Some(letter != b's'), error: None }
                .into_value()
        }
        b'f' => flow(5).into_value(),
        b'd' => Flow { drain: Some(true), delivery_count: Some(2), ..flow(9) }.into_value(),
        b'e' => Flow { echo: Some(true), ..flow(0) }.into_value(),
        b'h' => Flow { handle: Some(3), ..flow(2) }.into_value(),
        b'g' => Flow { handle: Some(3), drain: Some(true), ..flow(9) }.into_value(),
        b'w' => Flow { incoming_window: 40, ..Flow::default() }.into_value(),
        b'a' => disposition(u32::MAX, 9, DeliveryState::Accepted),
        b'r' => disposition(0, 0, DeliveryState::Released),
        b'j' => disposition(2, 3, DeliveryState::Rejected(Rejected::default())),
        b'M' => {
            let message_annotations = Some(vec![(Value::symbol("x-opt-delivery-time"), Value::Timestamp(5))]);
            disposition(
                1,
                2,
                DeliveryState::Modified(Modified { message_annotations, ..Modified::default() }),
            )
        }
        _ => return transfer(letter),
    };
    Some((performative, Vec::new()))
}

fn source(address: &str) -> Source {
    Source { address: Some(address.to_owned()), ..Source::default() }
}

fn target(address: &str) -> Target {
    Target { address: Some(address.to_owned()), ..Target::default() }
}

fn sender(handle: u32, target: Target) -> Value {
    let (name, target, initial_delivery_count) = ("link".to_owned(), target.into_value(), Some(u32::MAX));
    Attach { name, handle, role: SENDER, target, initial_delivery_count, ..Attach::default() }.into_value()
}

fn receiver(handle: u32, source: Source, snd_settle_mode: Option<u8>) -> Value {
    let (name, source, max_message_size) = ("link".to_owned(), source.into_value(), Some(1500));
    Attach { name, handle, role: RECEIVER, snd_settle_mode, source, max_message_size, ..Attach::default() }
        .into_value()
}

fn disposition(first: u32, last: u32, state: DeliveryState) -> Value {
    Disposition { role: RECEIVER, first, last: Some(last), settled: Some(true), state: Some(state) }
        .into_value()
}

fn transfer(letter: u8) -> Option<Template> {
    let map = |entries: &[(&str, &str)]| {
        Value::Map(entries.iter().map(|(key, value)| (Value::string(*key), Value::string(*value))).collect())
    };
    let (handle, payload) = match letter {
        b't' | b'x' => (0, message("/queues/q", "key", Value::Binary(vec![7; 600]))),
        // The first frame of a message has only its header.
        b'm' => (0, Value::composite(descriptor::HEADER, vec![Value::Bool(true)]).to_bytes().to_vec()),
        b'1' => (2, message("/queues/q", "PUT", map(&[]))),
        b'2' => (2, message("/exchanges/x", "PUT", map(&[("type", "topic")]))),
        b'3' => (2, message("/bindings", "POST", map(&[("source", "x"), ("destination_queue", "q")]))),
        b'4' => (2, message("/bindings?src=x&dstq=q&key=a+b", "GET", Value::Null)),
        b'5' => (2, message("/bindings/src=x;dste=y;key=;args=ff", "DELETE", Value::Null)),
        b'6' => (2, message("/queues/q/messages", "DELETE", Value::Null)),
        b'7' => (2, message("/auth/tokens", "PUT", Value::Binary(vec![1]))),
        _ => return None,
    };
    let (more, aborted) = (Some(letter == b'm'), Some(letter == b'x'));
    let transfer = Transfer {
        handle,
        delivery_id: Some(0),
        settled: Some(handle == 2),
        more,
        aborted,
        ..Transfer::default()
    };
    Some((transfer.into_value(), payload))
}

fn message(to: &str, subject: &str, body: Value) -> Vec<u8> {
    let (to, subject) = (Value::string(to), Value::string(subject));
    let properties =
        MessageProperties { message_id: Value::ULong(1), to, subject, ..MessageProperties::default() };
    [properties.into_section().to_bytes(), Value::described(descriptor::VALUE, body).to_bytes()].concat()
}
