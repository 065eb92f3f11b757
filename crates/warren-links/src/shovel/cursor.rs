//! Follows a shovel's deliveries from a stream on one connection, and derives where the next connection must start.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use warren_message::Properties;
use warren_message::amqp10::Sections;
use warren_types::table::integer;
use warren_types::{Message, MessageFormat, fnv};

use crate::client::{ClientError, Delivery};

/// The consumer argument that selects the start, and the header with a delivery's offset.
pub(super) const STREAM_OFFSET: &str = "x-stream-offset";
/// The number of checks without any delivery after which an expected offset counts as missing.
const SILENT_CHECKS_MAX: u32 = 3;
/// How much of a body its digest covers.
const DIGEST_MAX_BYTES: usize = 1024;

/// Where a shovel continues in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Resume {
    /// At this offset.
    At(u64),
    /// At this message.
    With(Anchor),
    /// After this message.
    After(Anchor),
}

/// A message that the shovel has seen. The shovel requests it again, to detect that the stream was replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Anchor {
    pub(super) offset: u64,
    digest: u64,
}

impl Resume {
    /// The offset that a consumer must request.
    pub(super) fn requested(self) -> u64 {
        match self {
            Self::At(offset) | Self::With(Anchor { offset, .. }) | Self::After(Anchor { offset, .. }) => {
                offset
            }
        }
    }

    /// The first offset that has not been forwarded.
    pub(super) fn next(self) -> u64 {
        self.requested().saturating_add(matches!(self, Self::After(_)).into())
    }

    pub(super) fn anchor(self) -> Option<Anchor> {
        match self {
            Self::At(_) => None,
            Self::With(anchor) | Self::After(anchor) => Some(anchor),
        }
    }
}

impl Anchor {
    /// Stands for any message at this offset that cannot be parsed.
    pub(super) fn invalid(offset: u64) -> Self {
        Self { offset, digest: 0 }
    }

    /// Returns the error of a shovel that has not found this message.
    pub(super) fn missing_error(self) -> ClientError {
        ClientError::Protocol(format!(
            "the stream no longer has the shovel's message at offset {}; restarting at its first message",
            self.offset
        ))
    }

    /// Returns `None` unless the message has an offset.
    pub(super) fn of(message: &Message) -> Option<Self> {
        let properties = Properties::new(&message.properties);
        let offset = integer(&properties.header(STREAM_OFFSET)?)?.try_into().ok()?;
        let body = stable_body(message);
        // The end is used, because messages of one publisher often start alike.
        let tail = body.get(body.len().saturating_sub(DIGEST_MAX_BYTES)..).unwrap_or_default();
        let numbers = [body.len() as u64, properties.timestamp().unwrap_or_default()].map(u64::to_be_bytes);
        let id = properties.message_id().unwrap_or_default();
        Some(Self { offset, digest: fnv::hash64([numbers.as_flattened(), id.as_bytes(), tail].concat()) })
    }
}

/// A position, and the tag of the last delivery that it covers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) resume: Option<Resume>,
    pub(super) tag: Option<u64>,
}

/// The deliveries of one connection that the position does not cover yet.
#[derive(Default)]
pub(super) struct Cursor {
    pub(super) progress: watch::Sender<Progress>,
    /// The last tag whose position is committed, if acks wait for that. The prefetch then bounds the duplicates.
    pub(super) committed: Option<watch::Receiver<u64>>,
    /// The position that the consumer has requested, if the source is certain to be a stream.
    pub(super) requested: Option<Resume>,
    /// Whether the consumer has a filter. The requested message has then passed it.
    pub(super) has_filter: bool,
    /// Whether the source expects no acks.
    pub(super) is_settled: bool,
    /// Each delivery's tag, its message, and whether it has been forwarded.
    pending: VecDeque<(u64, Message, bool)>,
    has_delivered: bool,
    silent_checks: u32,
}

impl Cursor {
    /// Whether the source may be a stream.
    pub(super) fn is_needed(&self) -> bool {
        !self.has_delivered || self.committed.is_some() || self.progress.borrow().resume.is_some()
    }

    /// Tracks a delivery. Returns false if an earlier connection has forwarded it.
    pub(super) fn on_delivery(&mut self, delivery: &Delivery) -> Result<bool, ClientError> {
        if !self.verify_start(|| Anchor::of(&delivery.message))? {
            return Ok(false);
        }
        self.pending.push_back((delivery.tag, delivery.message.clone(), false));
        if self.is_settled {
            self.on_ack(delivery.tag, true);
        }
        Ok(true)
    }

    /// Handles a message that cannot be parsed, at which the source has stopped.
    pub(super) fn on_stall(&mut self, offset: u64) -> Result<(), ClientError> {
        self.verify_start(|| Some(Anchor::invalid(offset))).map(drop)
    }

    /// Makes a connection's first message the position. Returns false if an earlier connection has forwarded it.
    fn verify_start(&mut self, message: impl FnOnce() -> Option<Anchor>) -> Result<bool, ClientError> {
        if !std::mem::replace(&mut self.has_delivered, true)
            && let Some(first) = message()
        {
            match self.requested.and_then(Resume::anchor) {
                // Retention may have removed the message, but it does not change it. A filter could also hide a new
                // stream's message at that offset. If retention was the cause, a restart repeats nothing.
                Some(anchor) if first != anchor && (first.offset <= anchor.offset || self.has_filter) => {
                    return Err(self.rewind(anchor));
                }
                _ if self.requested == Some(Resume::After(first)) => return Ok(false),
                Some(_) | None => self.set(Resume::With(first)),
            }
        }
        Ok(true)
    }

    /// Advances the position up to the oldest delivery that has not been forwarded.
    pub(super) fn on_ack(&mut self, acked: u64, multiple: bool) {
        let end = self.pending.partition_point(|(tag, ..)| *tag <= acked);
        let covered = self.pending.range_mut(..end).rev().take_while(|(tag, ..)| multiple || *tag == acked);
        covered.for_each(|(.., is_forwarded)| *is_forwarded = true);
        let forwarded = std::iter::from_fn(|| self.pending.pop_front_if(|(.., is_forwarded)| *is_forwarded));
        if let Some((tag, message, _)) = forwarded.last() {
            let resume = Anchor::of(&message).map(Resume::After);
            self.progress.send_modify(|progress| {
                *progress = Progress { resume: resume.or(progress.resume), tag: Some(tag) };
            });
        }
    }

    /// Handles a periodic check of the source that found no new delivery.
    pub(super) fn on_silence(&mut self) -> Result<(), ClientError> {
        self.silent_checks = self.silent_checks.saturating_add(1);
        match self.requested.and_then(Resume::anchor) {
            Some(anchor) if !self.has_delivered && self.silent_checks >= SILENT_CHECKS_MAX => {
                Err(self.rewind(anchor))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn rewind(&self, missing: Anchor) -> ClientError {
        self.set(Resume::At(0));
        missing.missing_error()
    }

    fn set(&self, resume: Resume) {
        self.progress.send_modify(|progress| progress.resume = Some(resume));
    }
}

/// Returns a message's body, without the annotations that differ between deliveries.
pub(super) fn stable_body(message: &Message) -> &[u8] {
    let sections = (message.format == MessageFormat::AMQP_10).then(|| Sections::parse(&message.body).ok());
    sections.flatten().map_or(&*message.body, |sections| sections.from_properties)
}
