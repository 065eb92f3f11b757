//! A no-op replacement for the `base2histogram` crate.
//!
//! openraft records statistics in histograms that Warren never reads. The published crate builds 27 MB of
//! lookup tables for the first histogram, which would double the memory of an idle node.
//!
//! Only the API that openraft 0.10.0-alpha.37 uses is provided.

use std::fmt;
use std::marker::PhantomData;

/// A histogram that stays empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    #[must_use]
    pub const fn new() -> Self {
        Self(PhantomData)
    }

    /// Ignores the value.
    pub const fn record(&mut self, _value: u64) {}

    /// Ignores the values.
    pub const fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns statistics that are all zero.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The statistics of a histogram. All values are zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is the percentile of its name")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not counted")
    }
}

/// A chart that stays empty.
#[derive(Clone, Copy, Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates an empty chart.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }

    /// Ignores the histogram.
    #[must_use]
    pub const fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }

    /// Returns the printable form of the chart.
    #[must_use]
    pub const fn detailed(&self) -> &Self {
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not counted")
    }
}
