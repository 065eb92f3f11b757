//! A queue's settings, from its arguments and policies.

use std::ops::Deref;
use std::sync::Arc;

use warren_types::{Position, QueueSettings};

/// The number of bits for the TTL in a [`TtlMark`], which allows 34 years.
const TTL_BITS: u32 = 40;
const TTL_MASK: u64 = (1 << TTL_BITS) - 1;

/// A queue's TTL, as the mark of its settings lane. A mark can only rise, so the top bits count the changes. The
/// others hold the TTL plus 1, or 0 if there is none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TtlMark(u64);

impl TtlMark {
    pub(super) fn new(mark: Position) -> Self {
        Self(mark.0)
    }

    /// Whether the lane exists in the log, or is about to.
    pub(super) fn is_used(self) -> bool {
        self.0 > 0
    }

    fn ttl_ms(self) -> Option<u64> {
        (self.0 & TTL_MASK).checked_sub(1)
    }

    /// Returns the next mark, unless this one has the same TTL.
    fn changed_to(self, ttl_ms: Option<u64>) -> Option<Self> {
        let ttl = ttl_ms.map_or(0, |ms| ms.min(TTL_MASK - 1) + 1);
        (ttl != self.0 & TTL_MASK).then(|| Self((self.0 & !TTL_MASK).saturating_add(1 << TTL_BITS) | ttl))
    }
}

/// The settings as they were last read from the catalogue.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    current: Arc<QueueSettings>,
    is_known: bool,
    revision: u64,
    ttl_mark: TtlMark,
    /// Whether `ttl_mark` has the TTL that the previous leader used. Older releases do not store it.
    inherits_ttl: bool,
}

impl Settings {
    pub(crate) fn inherit_ttl(&mut self) {
        self.inherits_ttl = true;
    }

    pub(super) fn ttl_mark(&self) -> TtlMark {
        self.ttl_mark
    }

    pub(super) fn set_ttl_mark(&mut self, mark: TtlMark) {
        self.ttl_mark = mark;
    }

    /// Returns the mark to record, if the TTL differs from the stored one.
    pub(crate) fn update_ttl_mark(&mut self) -> Option<Position> {
        self.ttl_mark = self.ttl_mark.changed_to(self.message_ttl_ms).filter(|_| self.is_known)?;
        Some(Position(self.ttl_mark.0))
    }

    /// Whether the messages so far arrived under another TTL than this one.
    pub(super) fn had_other_ttl(&self, ttl_ms: Option<u64>) -> bool {
        if self.is_known {
            self.message_ttl_ms != ttl_ms
        } else {
            self.inherits_ttl && self.ttl_mark.changed_to(ttl_ms).is_some()
        }
    }

    /// The TTL that this leader or its predecessor has used last.
    pub(super) fn used_ttl_ms(&self) -> Option<u64> {
        if self.is_known { self.message_ttl_ms } else { self.ttl_mark.ttl_ms() }
    }

    pub(crate) fn is_default(&self) -> bool {
        // Every durable queue parks, but one without other settings has nothing to park.
        let QueueSettings { parks, supports_early_delivery, .. } = *self.current;
        *self.current == QueueSettings { parks, supports_early_delivery, ..QueueSettings::default() }
    }

    pub(super) fn replace(&mut self, settings: Arc<QueueSettings>) {
        (self.current, self.is_known) = (settings, true);
    }

    /// Whether the catalogue had the queue. Until it does, the settings are the defaults.
    pub(crate) fn is_known(&self) -> bool {
        self.is_known
    }

    /// The catalogue's revision at which the settings were read.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn set_revision(&mut self, revision: u64) {
        self.revision = revision;
    }
}

impl Deref for Settings {
    type Target = Arc<QueueSettings>;

    fn deref(&self) -> &Self::Target {
        &self.current
    }
}
