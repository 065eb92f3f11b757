//! Whether this thread runs a simulation, and which deliberate faults it has.

use std::cell::Cell;

thread_local! {
    static ON: Cell<bool> = const { Cell::new(false) };
    static MEMORY_USED: Cell<u64> = const { Cell::new(0) };
    #[cfg(debug_assertions)]
    static PLANTED: Cell<Option<Planted>> = const { Cell::new(None) };
}

/// Begins a simulation on this thread: from now on blocking work is done in place, and no thread is started.
pub fn begin() {
    ON.set(true);
}

/// Whether this thread simulates.
#[must_use]
pub fn is_on() -> bool {
    ON.get()
}

/// Sets the memory that nodes on this thread seem to use from now on.
pub fn set_memory_used(bytes: u64) {
    MEMORY_USED.set(bytes);
}

/// The memory that the node on this thread seems to use.
#[must_use]
pub fn memory_used() -> u64 {
    MEMORY_USED.get()
}

/// A mistake that a simulation must find. None of them can be made in a release build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// The log is not synced.
    SkipSync,
    /// A leader takes a record for committed as soon as it has proposed it.
    ConfirmEarly,
    /// Replicas do not keep the last sequence of a session.
    ForgetSequence,
    /// A leader opens its shard before an entry of its own term is applied.
    ServeEarly,
    /// A leader takes for stored what it sends to a replica that takes nothing.
    CountUntaken,
    /// A stopping node closes its connections without waiting for their confirms.
    CloseEarly,
}

/// Makes the mistake on this thread from now on.
#[cfg(debug_assertions)]
pub fn plant(mistake: Planted) {
    PLANTED.set(Some(mistake));
}

/// Whether the mistake is to be made.
#[cfg(debug_assertions)]
#[must_use]
pub fn is_planted(mistake: Planted) -> bool {
    PLANTED.get() == Some(mistake)
}

/// Never, in a release build.
#[cfg(not(debug_assertions))]
#[must_use]
pub const fn is_planted(_mistake: Planted) -> bool {
    false
}
