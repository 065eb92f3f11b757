//! Counts the consumers that use the stream protocol. They read from any replica, so a stream's leader does not
//! know about them.

use std::collections::HashMap;

use warren_broker::admin::{Operator, QueueInfo, StreamActivity};
use warren_types::QueueId;

use super::directory::Directory;

/// Lists the stream protocol's clients on all nodes. Sends no request if `vhost`, or the cluster, has no streams.
pub(super) async fn stream_activity(
    admin: &Operator,
    directory: &Directory,
    vhost: Option<&str>,
) -> StreamActivity {
    if directory.has_streams(vhost) { admin.stream_activity().await } else { StreamActivity::default() }
}

/// Adds the consumers in `activity` to the counts of their streams. Unknown counts stay unknown.
pub(crate) fn add_stream_consumers(admin: &Operator, queues: &mut [QueueInfo], activity: &StreamActivity) {
    let counts = count_by_stream(admin, activity);
    if counts.is_empty() {
        return;
    }
    for queue in queues {
        if let (Some(consumers), Some(count)) = (&mut queue.consumers, counts.get(&queue.spec.id)) {
            *consumers += count;
        }
    }
}

pub(crate) fn count_by_stream(admin: &Operator, activity: &StreamActivity) -> HashMap<QueueId, u32> {
    let mut counts = HashMap::new();
    for consumer in &activity.consumers {
        if let Some(spec) =
            consumer.owner.as_ref().and_then(|owner| admin.spec(&owner.vhost, &consumer.stream))
        {
            *counts.entry(spec.id).or_default() += 1;
        }
    }
    counts
}
