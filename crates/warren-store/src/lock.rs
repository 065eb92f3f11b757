//! The order of the store's locks, which debug builds check on every acquisition. A wrong order then fails the first
//! test that takes it, instead of deadlocking a node in a rare race.
//!
//! A lock that is private to one module, and under which no other module runs, needs no rank.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

/// A thread may take a lock only if it holds none of the same or a later rank.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Rank {
    /// The corrupt store whose files are reused.
    Donor,
    /// Serializes checkpoints and snapshot installations.
    Checkpoint,
    /// The map of replicas.
    Replicas,
    /// The state of one replica.
    Replica,
    /// The map of logs.
    Logs,
    /// The state of one group's log.
    Log,
    /// The end of the write-ahead log.
    WalCursor,
    /// The index of the write-ahead log.
    WalIndex,
    /// A lock under which no other ranked lock is taken.
    Leaf,
}

thread_local! {
    /// One bit for each rank that this thread holds.
    static HELD: Cell<u16> = const { Cell::new(0) };
}

/// A mutex with a place in the lock order. In a release build it is a plain mutex.
#[derive(Debug)]
pub(crate) struct RankedMutex<T> {
    rank: Rank,
    mutex: Mutex<T>,
}

/// Unlocks a [`RankedMutex`] when it is dropped.
#[clippy::has_significant_drop]
pub(crate) struct RankedGuard<'a, T> {
    guard: MutexGuard<'a, T>,
    _held: HeldRank,
}

impl<T> RankedMutex<T> {
    pub(crate) fn new(rank: Rank, value: T) -> Self {
        Self { rank, mutex: Mutex::new(value) }
    }

    #[inline]
    #[track_caller]
    pub(crate) fn lock(&self) -> RankedGuard<'_, T> {
        let held = HeldRank::new(self.rank);
        RankedGuard { guard: self.mutex.lock(), _held: held }
    }

    #[track_caller]
    pub(crate) fn try_lock_for(&self, timeout: Duration) -> Option<RankedGuard<'_, T>> {
        let held = HeldRank::new(self.rank);
        Some(RankedGuard { guard: self.mutex.try_lock_for(timeout)?, _held: held })
    }
}

impl<T> Deref for RankedGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for RankedGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

/// Records that this thread holds a rank.
struct HeldRank(Rank);

impl HeldRank {
    #[inline]
    #[track_caller]
    fn new(rank: Rank) -> Self {
        if cfg!(debug_assertions) {
            let held = HELD.get();
            debug_assert!(
                held >> rank as u16 == 0,
                "lock order violated: {rank:?} taken under ranks {held:#b}"
            );
            HELD.set(held | 1 << rank as u16);
        }
        Self(rank)
    }
}

impl Drop for HeldRank {
    #[inline]
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            HELD.set(HELD.get() & !(1 << self.0 as u16));
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    fn locks<const N: usize>(ranks: [Rank; N]) -> [RankedMutex<()>; N] {
        ranks.map(|rank| RankedMutex::new(rank, ()))
    }

    #[test]
    fn locks_are_taken_in_order_and_released_in_any_order() {
        let [checkpoint, replicas, replica] = locks([Rank::Checkpoint, Rank::Replicas, Rank::Replica]);
        let (first, second) = (checkpoint.lock(), replicas.lock());
        drop(first);
        drop((second, replica.lock()));
        drop(checkpoint.lock());
    }

    #[test]
    #[should_panic(expected = "lock order violated: Checkpoint")]
    fn an_earlier_rank_is_refused_without_a_race() {
        let [checkpoint, replicas] = locks([Rank::Checkpoint, Rank::Replicas]);
        drop((replicas.lock(), checkpoint.lock()));
    }

    #[test]
    #[should_panic(expected = "lock order violated: Replica")]
    fn two_locks_of_one_rank_are_refused() {
        let [one, other] = locks([Rank::Replica, Rank::Replica]);
        drop((one.lock(), other.lock()));
    }
}
