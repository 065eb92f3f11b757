//! The size, load and copies of shards, and the failures that the cluster tolerates. A scrape queries no other node.

use warren_api::tolerated_failures;
use warren_broker::admin::{Operator, ShardDetails};
use warren_types::QueueHost;
use warren_types::rates::PERIOD_MS;

use super::Page;
use crate::stats::{Directory, per_second};

pub(super) async fn write(page: &mut Page, admin: &Operator, directory: &Directory) {
    let groups = admin.current_shards();
    let details = admin.local_shard_details(&groups).await;
    page.gauge(
        "warren_tolerated_failures",
        "Node failures that the cluster tolerates now. Use the minimum over all nodes.",
        tolerated_failures(details.values().map(ShardDetails::voter_count)).unwrap_or(0),
    );
    let this = admin.nodes().into_iter().find(|node| node.this).map(|node| node.id);
    let (mut held, mut led) = (Vec::new(), Vec::new());
    for group in groups.iter().filter(|group| group.last_log.is_some()) {
        let (Some(shard), Some(details)) = (group.shard, details.get(&group.shard)) else { continue };
        if this.is_some() && group.leader == this {
            led.push((shard, details));
        }
        // Every voter reports the copies, because they matter most when the shard has no leader.
        if this.is_some_and(|this| details.voters.contains(&this)) {
            held.push((shard, details));
        }
    }
    let label = |shard| format!("shard=\"{shard}\"");
    let queues = directory.count_by_host();
    let count_on = |shard| queues.get(&QueueHost::Shard(shard)).map_or(0, |count| *count as u64);
    page.rows(
        "warren_shard_queues",
        "Queues in each shard that this node leads.",
        led.iter().map(|(shard, _)| (label(*shard), count_on(*shard))),
    );
    page.rows(
        "warren_shard_bytes",
        "Estimated disk space of one copy of each shard that this node leads.",
        led.iter().filter_map(|(shard, details)| Some((label(*shard), details.bytes?))),
    );
    page.formatted_gauge(
        "warren_shard_load",
        "Publishes and deliveries per second in each shard that this node leads.",
        led.iter().filter_map(|(shard, details)| {
            Some((format!("{{{}}}", label(*shard)), per_second(details.load?, PERIOD_MS).to_string()))
        }),
    );
    page.rows(
        "warren_shard_moving",
        "1 while a replica is moving, for each shard that this node leads.",
        led.iter().map(|(shard, details)| (label(*shard), u64::from(details.replica_move.is_some()))),
    );
    page.rows(
        "warren_shard_copies",
        "Running and sound voters of each shard in which this node votes.",
        held.iter().map(|(shard, details)| (label(*shard), details.voter_count().sound)),
    );
    page.rows(
        "warren_shard_wanted_copies",
        "Copies that each shard should have, for the shards in which this node votes.",
        held.iter().map(|(shard, details)| (label(*shard), details.wanted_copies as u64)),
    );
}
