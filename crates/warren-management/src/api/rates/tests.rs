//! Follows known traffic from the nodes' windows to the figures of the API, on a virtual clock.

use warren_broker::admin::{ChannelCounts, ChannelInfo, Counts, ExchangeFlow, VhostFlow};
use warren_types::UnixMillis;
use warren_types::rates::{RateWindow, SPAN_MS};

use super::*;
use crate::api::message_stats::{for_channels, for_exchange, for_vhost};

/// The interval at which a node samples its own counters and those of its virtual hosts.
const TICK_MS: u64 = 200;

/// A client that sends `batch` messages every `period_ms`, through its own node, exchange and queue.
struct Client {
    period_ms: u64,
    batch: u64,
    phase_ms: u64,
    sent: u64,
    /// Sampled with each change, like the counters of queues, channels and exchanges.
    on_change: RateWindow<1>,
    on_tick: RateWindow<1>,
}

impl Client {
    fn step(&mut self, now: UnixMillis) {
        if now.0 % self.period_ms == self.phase_ms {
            self.sent += self.batch;
            self.on_change.record([self.sent], now);
        }
        if now.0.is_multiple_of(TICK_MS) {
            self.on_tick.record([self.sent], now);
        }
    }

    fn rate(&self) -> f64 {
        per_second(self.batch, self.period_ms)
    }
}

/// Returns a number below `limit`, from a linear congruential generator.
fn random(state: &mut u64, limit: u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*state >> 33) % limit
}

/// Returns each figure that the API would show for the sum of `clients`.
fn figures(clients: &[Client], now: UnixMillis) -> Vec<(&'static str, f64)> {
    let (mut totals, mut flow, mut vhost) = (Totals::default(), Flow::default(), VhostFlow::default());
    let (mut exchange, mut channels, recent_ms) = (ExchangeFlow::default(), Vec::new(), PERIOD_MS);
    for client in clients {
        let ([rate], [ticked]) = (client.on_change.rates(now), client.on_tick.rates(now));
        let recent = QueueCounters::from_array([rate; QueueCounters::COUNT]);
        let mut counts = Counts { recent, recent_ms, ..Counts::default() };
        counts.detail.ready_growth = client.on_change.signed_rates(now)[0];
        totals.add(&counts);
        let recent = Traffic { publish: ticked, ..Traffic::default() };
        flow.add_node(&Flow { recent, recent_ms, ..Flow::default() });
        let all = |count| ChannelCounts::from_array([count; ChannelCounts::COUNT]);
        let mut own = VhostFlow { total: all(client.sent), recent: all(ticked), ..VhostFlow::default() };
        own.sockets.recent_ms = recent_ms;
        vhost.include(&own);
        exchange.add_node(&ExchangeFlow { recent_in: rate, recent_ms, ..ExchangeFlow::default() });
        channels.push(ChannelInfo {
            total: own.total,
            recent: all(rate),
            recent_ms,
            ..ChannelInfo::default()
        });
    }
    let mut overview = MessageCounters::from_totals(&totals).message_stats();
    let queue_publish = overview.publish_details.clone();
    add_publisher_counters(&mut overview, Some(&flow));
    let (vhost, connection) = (for_vhost(&vhost).unwrap(), for_channels(&channels).unwrap());
    let rates = [
        ("queue publish", queue_publish),
        ("overview publish", overview.publish_details),
        ("overview deliver", overview.deliver_details),
        ("overview get", overview.get_details),
        ("overview ack", overview.ack_details),
        ("growth", Some(Rate::new(totals.growth.messages()))),
        ("vhost publish", vhost.publish_details),
        ("vhost deliver", vhost.deliver_details),
        ("vhost ack", vhost.ack_details),
        ("exchange", for_exchange(&exchange).publish_in_details),
        ("connection publish", connection.publish_details),
        ("connection get", connection.get_details),
    ];
    rates.into_iter().map(|(name, rate)| (name, rate.unwrap().rate)).collect()
}

#[test]
fn every_rate_of_steady_and_occasional_traffic_is_within_five_percent() {
    for seed in 0..20 {
        let mut state = seed;
        let periods = [20, 1 + random(&mut state, 100), 100 + random(&mut state, 900), 1_000, 2_000, 3_000];
        let mut clients = periods.map(|period_ms| Client {
            period_ms,
            batch: 1 + random(&mut state, 5),
            phase_ms: random(&mut state, period_ms),
            sent: 0,
            on_change: RateWindow::default(),
            on_tick: RateWindow::default(),
        });
        for now in (0..3 * SPAN_MS).map(UnixMillis) {
            clients.iter_mut().for_each(|client| client.step(now));
            if now.0 < SPAN_MS + TICK_MS || random(&mut state, 500) > 0 {
                continue;
            }
            // A single client stands for one queue or channel.
            for some in clients.chunks(1).chain([clients.as_slice()]) {
                let expected: f64 = some.iter().map(Client::rate).sum();
                for (name, rate) in figures(some, now) {
                    let error = (rate / expected - 1.0).abs();
                    assert!(error < 0.05, "seed {seed}, {now:?}: {name} is {rate}, and not {expected}");
                }
            }
        }
    }
}

#[test]
fn the_counts_of_an_older_release_are_added_as_rates() {
    let mut totals = Totals::default();
    for (deliver, recent_ms) in [(250, 5_000), (5, 10_000), (2_000, PERIOD_MS)] {
        let recent = QueueCounters { deliver, ..QueueCounters::default() };
        totals.add(&Counts { recent, recent_ms, ..Counts::default() });
    }
    let stats = MessageCounters::from_totals(&totals).message_stats();
    assert_eq!(stats.deliver_get_details.unwrap().rate, 52.5);
    assert!(MessageCounters::default().is_zero());
    assert_eq!(per_second(5, 0), 0.0);
}
