//! Performance measurements. Run them with `cargo test --release -p warren-catalogue --test speed --
//! --ignored --nocapture`.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a measurement reads the clock"
)]

#[path = "suite/world/mod.rs"]
mod world;

use std::time::Instant;

use warren_catalogue::Catalogue;
use warren_catalogue::routing::{RouteInput, RouteSet};
use warren_proto::catalogue::{Command, DeclareQueue};
use world::*;

fn route_time_ns(catalogue: &Catalogue, exchange: &str, keys: &[String]) -> u128 {
    let mut set = RouteSet::default();
    let begin = Instant::now();
    for key in keys {
        catalogue.route("/", exchange, RouteInput::new(&[key], &|| None), &mut set).unwrap();
        assert_eq!(set.len(), 1);
    }
    begin.elapsed().as_nanos() / keys.len() as u128
}

/// The resident memory of this process, in bytes.
fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() * 1024
}

#[test]
#[ignore = "a measurement"]
fn routing_and_apply_speed_with_100_000_queues() {
    let mut catalogue = world();
    let quorum = |i| DeclareQueue {
        arguments: table([("x-queue-type", text("quorum"))]),
        ..queue(&format!("queue-{i}"))
    };
    let (before, begin) = (resident_bytes(), Instant::now());
    let ids: Vec<_> = (0..100_000).map(|i| declared(&mut catalogue, quorum(i))).collect();
    println!("declare: {} ns", begin.elapsed().as_nanos() / 100_000);
    println!("memory: {} bytes per queue", (resident_bytes() - before - size_of_val(&*ids)) / 100_000);
    let begin = Instant::now();
    for i in 0..10_000 {
        let topic = format!("region.{}.*.device-{i}.#", i % 100);
        apply(&mut catalogue, Command::Bind(to_queue("amq.topic", &format!("queue-{i}"), &topic)));
        apply(
            &mut catalogue,
            Command::Bind(to_queue("amq.direct", &format!("queue-{i}"), &format!("key-{i}"))),
        );
        apply(&mut catalogue, Command::Bind(to_queue("amq.fanout", &format!("queue-{i}"), "")));
    }
    println!("bind: {} ns", begin.elapsed().as_nanos() / 30_000);
    let keys = |key: &dyn Fn(usize) -> String| -> Vec<String> { (0..10_000).map(key).collect() };
    let topics = keys(&|i| format!("region.{}.eu.device-{i}.alarm", i % 100));
    println!("route topic: {} ns", route_time_ns(&catalogue, "amq.topic", &topics));
    println!("route direct: {} ns", route_time_ns(&catalogue, "amq.direct", &keys(&|i| format!("key-{i}"))));
    println!("route default: {} ns", route_time_ns(&catalogue, "", &keys(&|i| format!("queue-{}", i * 10))));
    let begin = Instant::now();
    let frozen = catalogue.freeze();
    println!("freeze: {} us", begin.elapsed().as_micros());
    let begin = Instant::now();
    let bytes = frozen.encode();
    println!("encode: {} ms, {} bytes", begin.elapsed().as_millis(), bytes.len());
    let begin = Instant::now();
    assert_eq!(Catalogue::decode(&bytes).unwrap().queue_count(), 100_000);
    println!("decode: {} ms", begin.elapsed().as_millis());
    let begin = Instant::now();
    for queue in &ids {
        apply(&mut catalogue, Command::DeleteQueue { queue: *queue, deletion: None });
    }
    println!("delete: {} ns", begin.elapsed().as_nanos() / 100_000);
    assert_eq!(catalogue.bindings("/").count(), 0);
}
