//! Routing benchmarks: `cargo bench -p warren-catalogue --bench routing`. Each iteration routes a
//! different message, so no result can be reused.

#![allow(clippy::unwrap_used, clippy::panic, missing_docs, reason = "a measurement")]

#[path = "../tests/suite/world/mod.rs"]
mod world;

use std::cell::Cell;

use divan::Bencher;
use warren_catalogue::routing::{RouteInput, RouteSet};
use warren_catalogue::{Catalogue, ExchangeKind};
use warren_proto::catalogue::Command;
use world::*;

const BINDINGS: usize = 10_000;

fn main() {
    divan::main();
}

fn route(bencher: Bencher, catalogue: &Catalogue, exchange: &str, key: impl Fn(usize) -> String + Sync) {
    let keys: Vec<String> = (0..BINDINGS).map(key).collect();
    let place = Cell::new(0);
    let mut set = RouteSet::default();
    bencher.bench_local(|| {
        let index = place.get();
        place.set((index + 1) % keys.len());
        let key = keys.get(index).map(String::as_str).unwrap_or_default();
        catalogue.route("/", exchange, RouteInput::new(&[key], &|| None), &mut set).unwrap();
        assert!(!set.is_empty());
    });
}

/// A topic exchange with 10,000 five-word bindings that use `*` and `#`, each to its own queue.
#[divan::bench]
fn topic_with_10_000_bindings(bencher: Bencher) {
    let mut catalogue = world();
    for i in 0..BINDINGS {
        declared(&mut catalogue, queue(&format!("q{i}")));
        let key = format!("region.{}.*.device-{i}.#", i % 100);
        apply(&mut catalogue, Command::Bind(to_queue("amq.topic", &format!("q{i}"), &key)));
    }
    route(bencher, &catalogue, "amq.topic", |i| format!("region.{}.eu.device-{i}.alarm", i % 100));
}

/// A topic exchange with 10,000 bindings that start with `*` or `#`. Each message fails to match 100
/// patterns.
#[divan::bench]
fn topic_with_10_000_bindings_that_begin_with_wildcards(bencher: Bencher) {
    let mut catalogue = world();
    for i in 0..BINDINGS {
        declared(&mut catalogue, queue(&format!("q{i}")));
        let key = if i % 2 == 0 { format!("*.{i}.a") } else { format!("#.{i}") };
        apply(&mut catalogue, Command::Bind(to_queue("amq.topic", &format!("q{i}"), &key)));
    }
    route(bencher, &catalogue, "amq.topic", |i| {
        if i % 2 == 0 { format!("x.{i}.a") } else { format!("x.y.z.{i}") }
    });
}

/// A direct exchange with 10,000 bindings.
#[divan::bench]
fn direct_with_10_000_bindings(bencher: Bencher) {
    let mut catalogue = world();
    for i in 0..BINDINGS {
        declared(&mut catalogue, queue(&format!("q{i}")));
        apply(&mut catalogue, Command::Bind(to_queue("amq.direct", &format!("q{i}"), &format!("k{i}"))));
    }
    route(bencher, &catalogue, "amq.direct", |i| format!("k{i}"));
}

/// A consistent-hash exchange with 10 or 100 bound queues.
#[divan::bench(args = [10, 100])]
fn consistent_hash(bencher: Bencher, queues: usize) {
    let mut catalogue = world();
    apply(&mut catalogue, declare(exchange("h", ExchangeKind::ConsistentHash)));
    for i in 0..queues {
        declared(&mut catalogue, queue(&format!("q{i}")));
        apply(&mut catalogue, Command::Bind(to_queue("h", &format!("q{i}"), "1")));
    }
    route(bencher, &catalogue, "h", |i| format!("key-{i}"));
}
