//! Publishers are throttled when an in-memory queue grows although its consumers run at full speed.

use crate::kit::*;
use warren_proto::session::SessionRequest;
use warren_queue::{Input, LeaderConfig};
use warren_types::{Message, NodeId, QueueHost};

const BODY: usize = 64 << 10;

fn in_memory() -> Bench {
    let config = LeaderConfig { host: QueueHost::Node(NodeId(1)), ..config() };
    let mut bench = Bench::with(config, Directory::with([1]));
    bench.attach(1, 1, 1);
    bench
}

fn publish(bench: &mut Bench, count: usize) {
    let message = Message { body: vec![7; BODY].into(), ..Message::default() };
    bench.publish_messages(1, vec![message; count]);
}

/// Consumes deliveries as fast as they arrive for one second.
fn take_for_a_second(bench: &mut Bench) {
    for _ in 0..50 {
        bench.now.0 += 20;
        let count = bench.take_deliveries(1, 10).len();
        bench.credit(1, 10, count as u32, (count * BODY) as u64);
        bench.settle_all(1);
    }
}

#[test]
fn publishers_are_throttled_only_while_the_queue_is_long() {
    let mut bench = in_memory();
    bench.subscribe(1, 10, 0);
    publish(&mut bench, 1_000);
    bench.now.0 += 100;
    let count = bench.take_deliveries(1, 10).len();
    assert!(count < 500, "{count}: the window bounds what is in flight");
    bench.credit(1, 10, count as u32, (count * BODY) as u64);
    assert!(matches!(bench.paces[..], [(Q, pause)] if pause > 0), "{:?}", bench.paces);
    take_for_a_second(&mut bench);
    assert_eq!(bench.counts().0, 0, "all is taken");
    assert_eq!(bench.paces.last(), Some(&(Q, 0)));
}

#[test]
fn publishers_are_not_throttled_if_consumers_are_absent_or_at_their_prefetch() {
    let mut bench = in_memory();
    publish(&mut bench, 1_000);
    bench.wait(500);
    bench.subscribe(1, 10, 10);
    for _ in 0..20 {
        publish(&mut bench, 10);
        bench.wait(50);
    }
    assert_eq!(bench.paces, []);
}

#[test]
fn throttling_ends_when_consumers_stop_or_the_queue_is_purged_or_deleted() {
    for end in 0..3 {
        let mut bench = in_memory();
        bench.subscribe(1, 10, 0);
        publish(&mut bench, 1_000);
        bench.now.0 += 100;
        let count = bench.take_deliveries(1, 10).len();
        bench.credit(1, 10, count as u32, (count * BODY) as u64);
        assert!(matches!(bench.paces[..], [(Q, pause)] if pause > 0), "{:?}", bench.paces);
        match end {
            0 => (0..10).for_each(|_| bench.wait(250)),
            1 => drop(bench.request(1, SessionRequest::Purge { queue: Q })),
            _ => bench.input(Input::QueueDeleted(Q)),
        }
        assert_eq!(bench.paces.last(), Some(&(Q, 0)), "{end}");
    }
}

#[test]
fn a_replicated_queue_never_throttles_publishers() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.subscribe(1, 10, 0);
    publish(&mut bench, 1_000);
    take_for_a_second(&mut bench);
    assert_eq!(bench.paces, []);
}
