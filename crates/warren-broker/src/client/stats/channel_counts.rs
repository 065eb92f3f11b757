//! Per-channel counters for listings. Only the connection's task touches them.

use std::time::{Duration, Instant};

use warren_proto::operate::ChannelCounts;
use warren_types::{AckMode, ChannelNumber};

use crate::client::Client;
use crate::client::consuming::consumers::Consumer;

/// The minimum length of the window over which recent counts are measured.
const RECENT_INTERVAL: Duration = Duration::from_secs(5);

/// The counters of a connection's channels. A reopened channel inherits the counters of the previous channel
/// with the same number.
#[derive(Debug, Default)]
pub(crate) struct ChannelCounters {
    channels: Vec<Channel>,
    /// The index of the most recently updated channel, cached because the next update is usually for the same
    /// channel.
    last: usize,
    /// Number of channels that have published.
    published: usize,
}

#[derive(Debug)]
struct Channel {
    number: ChannelNumber,
    total: ChannelCounts,
    /// Two earlier samples of the counters.
    samples: [(ChannelCounts, Instant); 2],
}

/// The totals, their recent increase, and the interval of that increase in milliseconds.
pub(crate) type Sample = (ChannelCounts, ChannelCounts, u64);

impl ChannelCounters {
    /// Updates a channel's counters.
    pub(crate) fn count(&mut self, number: ChannelNumber, add: impl FnOnce(&mut ChannelCounts)) {
        if self.channels.get(self.last).is_none_or(|channel| channel.number != number) {
            let known = self.channels.iter().position(|channel| channel.number == number);
            self.last = known.unwrap_or(self.channels.len());
            if known.is_none() {
                let start = (ChannelCounts::default(), Instant::now());
                self.channels.push(Channel { number, total: ChannelCounts::default(), samples: [start; 2] });
            }
        }
        if let Some(channel) = self.channels.get_mut(self.last) {
            let before = channel.total.publish;
            add(&mut channel.total);
            self.published += usize::from(before == 0 && channel.total.publish > 0);
        }
    }

    /// Returns the number of channels that have published. Channel closes are not tracked, so the result is
    /// capped at `open`, the number of open channels.
    pub(crate) fn publishing(&self, open: usize) -> u32 {
        u32::try_from(self.published.min(open)).unwrap_or(u32::MAX)
    }

    fn snapshot(&mut self, number: ChannelNumber) -> Sample {
        let Some(channel) = self.channels.iter_mut().find(|channel| channel.number == number) else {
            return Sample::default();
        };
        let now = Instant::now();
        let [_, newer] = channel.samples;
        if now.saturating_duration_since(newer.1) >= RECENT_INTERVAL {
            channel.samples = [newer, (channel.total, now)];
        }
        let [(before, since), _] = channel.samples;
        let passed = now.saturating_duration_since(since).max(RECENT_INTERVAL);
        let passed = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX);
        (channel.total, channel.total.since(before), passed)
    }
}

impl Client {
    /// The traffic counters of a channel.
    pub(in crate::client) fn channel_counts(&mut self, channel: ChannelNumber) -> Sample {
        self.publisher.as_mut().map_or_else(Sample::default, |publisher| publisher.channels.snapshot(channel))
    }

    /// Counts deliveries to a consumer, and how many of them are redeliveries.
    pub(in crate::client) fn count_delivered(
        &mut self,
        consumer: &Consumer,
        messages: u64,
        redelivered: u64,
    ) {
        let automatic = consumer.ack_mode == AckMode::Automatic;
        self.update_channel_counts(consumer.channel, |counts| {
            *(if automatic { &mut counts.deliver_no_ack } else { &mut counts.deliver }) += messages;
            counts.redeliver += redelivered;
        });
    }

    pub(in crate::client) fn update_channel_counts(
        &mut self,
        channel: ChannelNumber,
        add: impl FnOnce(&mut ChannelCounts),
    ) {
        if let Some(publisher) = &mut self.publisher {
            publisher.channels.count(channel, add);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channels_are_counted_separately() {
        let mut counted = ChannelCounters::default();
        for (channel, publish) in [(1, 1), (1, 1), (2, 5), (1, 1), (3, 0)] {
            counted.count(ChannelNumber(channel), |counts| counts.publish += publish);
        }
        let (total, recent, ms) = counted.snapshot(ChannelNumber(1));
        assert_eq!((total.publish, recent.publish, ms), (3, 3, 5_000));
        assert_eq!(counted.snapshot(ChannelNumber(9)), Sample::default());
        assert_eq!((counted.publishing(5), counted.publishing(1), counted.publishing(0)), (2, 1, 0));
    }
}
