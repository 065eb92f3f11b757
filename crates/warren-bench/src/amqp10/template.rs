//! The prebuilt transfer frames of a message. Publishing copies them, and fills in the delivery ID and the stamp.

use warren_amqp10::{Value, descriptor};

use crate::amqp::wire::Field;
use crate::arguments::Plan;
use crate::message::Message;
use crate::stamp::{Stamp, noise};

/// The bytes of each frame that are reserved for the performative and the sections before the body. Reserving them
/// in every frame gives the messages of all links the same number of frames.
const RESERVED_BYTES: usize = 128;
/// Offsets in the first frame.
const DELIVERY_ID_AT: usize = 20;
const DELIVERY_TAG_AT: usize = 26;

/// The frames of one message on one link.
#[derive(Debug)]
pub(crate) struct Template {
    frames: Vec<u8>,
    stamp_at: usize,
}

impl Template {
    /// Builds the message for queue number `queue`, on the link `handle`.
    pub(super) fn new(plan: &Plan, queue: usize, handle: u32, frame_max: usize) -> Self {
        let (mut frames, mut stamp_at) = (Vec::new(), 0);
        let (body, last) = (noise(plan.body_bytes), frames_per_message(plan.body_bytes, frame_max) - 1);
        let boolean = |value| if value { 0x41 } else { 0x42 };
        for (index, chunk) in (0..).zip(body.chunks(frame_max - RESERVED_BYTES)) {
            // The delivery ID and the tag have a fixed width, so that they can be overwritten.
            let delivery: &[u8] =
                if index == 0 { b"\x70\0\0\0\0\xa0\x04\0\0\0\0\x43" } else { b"\x40\x40\x40" };
            let flags = [boolean(plan.confirm_window.is_none()), boolean(index < last)];
            let fields = [&[0x70][..], &handle.to_be_bytes(), delivery, &flags].concat();
            let list = [0, 0x53, descriptor::TRANSFER as u8, 0xc0, fields.len() as u8 + 1, 6];
            let sections = if index == 0 { sections_before_body(plan, queue) } else { Vec::new() };
            let head = [&[2, 0, 0, 0][..], &list, &fields, &sections].concat();
            frames.extend(((4 + head.len() + chunk.len()) as u32).to_be_bytes());
            frames.extend(head);
            if index == 0 {
                stamp_at = frames.len();
            }
            frames.extend(chunk);
        }
        Self { frames, stamp_at }
    }
}

impl Message for Template {
    #[inline]
    fn put(&self, out: &mut Vec<u8>, stamp: Stamp) {
        let start = out.len();
        out.extend_from_slice(&self.frames);
        // A session has one producer, whose sequence numbers fit in 32 bits.
        let id = (stamp.sequence as u32).to_be_bytes();
        overwrite(out, start + DELIVERY_ID_AT, id);
        overwrite(out, start + DELIVERY_TAG_AT, id);
        overwrite(out, start + self.stamp_at, stamp.to_bytes());
    }
}

/// Returns the number of transfer frames of each message.
pub(super) fn frames_per_message(body_bytes: usize, frame_max: usize) -> u64 {
    body_bytes.div_ceil(frame_max - RESERVED_BYTES) as u64
}

/// Returns the header, the application properties that a headers exchange routes on, and the start of the data section.
fn sections_before_body(plan: &Plan, queue: usize) -> Vec<u8> {
    let mut out =
        Value::composite(descriptor::HEADER, vec![Value::Bool(plan.persistent)]).to_bytes().to_vec();
    let mut properties = Vec::new();
    for (name, field) in plan.envelope(queue).headers {
        if let Field::Integer(number) = field {
            properties.push((Value::String(name), Value::Long(number)));
        }
    }
    if !properties.is_empty() {
        out.extend(Value::described(descriptor::APPLICATION_PROPERTIES, Value::Map(properties)).to_bytes());
    }
    out.extend([0, 0x53, descriptor::DATA as u8, 0xb0]);
    out.extend((plan.body_bytes as u32).to_be_bytes());
    out
}

#[inline]
fn overwrite<const N: usize>(out: &mut [u8], at: usize, bytes: [u8; N]) {
    if let Some(place) = out.get_mut(at..).and_then(<[u8]>::first_chunk_mut) {
        *place = bytes;
    }
}
