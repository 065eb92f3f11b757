//! Seeded random numbers.

/// SplitMix64: a small generator that is good enough for choosing faults.
#[derive(Clone, Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0xd134_2543_de82_ef95).wrapping_add(0x632b_e59b_d9b4_e019))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut x = self.0;
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }

    /// Returns an independent generator, which later draws from this one do not affect.
    pub(crate) fn fork(&mut self) -> Self {
        Self::new(self.next())
    }

    /// Returns a random number in `from..to`, or `from` if the range is empty.
    pub(crate) fn range(&mut self, from: u64, to: u64) -> u64 {
        let width = to.saturating_sub(from);
        if width == 0 { from } else { from + self.next() % width }
    }

    pub(crate) fn index(&mut self, count: usize) -> usize {
        usize::try_from(self.range(0, count as u64)).unwrap_or_default()
    }

    /// Picks one of `choices`.
    pub(crate) fn of<T: Copy + Default, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices.get(self.index(N)).copied().unwrap_or_default()
    }

    /// Returns true with a probability of `times` in 1,000.
    pub(crate) fn chance_permille(&mut self, times: u64) -> bool {
        self.range(0, 1000) < times
    }
}
