//! The generations of a shard. Each recovery starts one, with its own range of Raft terms.

use crate::Term;

/// The number of terms in a generation. One election per second would take three years to use them.
const TERMS: u64 = 100_000_000;

/// The part of a shard's history between two recoveries. A shard starts in generation 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

impl Generation {
    /// The last generation. Terms must fit in 32 bits, because a leader numbers its consumers from `term << 32`.
    pub const MAX: Self = Self(u32::MAX as u64 / TERMS - 1);

    /// Returns the generation that a term belongs to.
    #[must_use]
    pub const fn of(term: Term) -> Self {
        Self(term.0 / TERMS)
    }

    /// Returns the lowest term of this generation.
    #[must_use]
    pub const fn first_term(self) -> Term {
        Term(self.0.saturating_mul(TERMS))
    }

    /// Returns the generation after this one, unless this is the last.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        (self < Self::MAX).then(|| Self(self.0 + 1))
    }
}
