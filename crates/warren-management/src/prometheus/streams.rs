//! The lag of this node's stream protocol consumers.

use std::collections::BTreeMap;

use warren_broker::admin::{Operator, StreamActivity};
use warren_types::QueueSpec;

use super::{Page, escape_label};

const LAG: &str = "stream_consumer_max_offset_lag";
const LAG_HELP: &str = "Largest offset lag among the stream protocol consumers on this node.";

pub(super) fn write_max_lag(page: &mut Page, activity: &StreamActivity) {
    let lag = activity.consumers.iter().map(|consumer| consumer.lag).max();
    page.gauge(&format!("rabbitmq_{LAG}"), LAG_HELP, lag.unwrap_or(0));
}

/// Writes a series for each selected stream that has consumers on this node.
pub(super) fn write_lag_per_stream(
    page: &mut Page,
    prefix: &str,
    admin: &Operator,
    is_selected: impl Fn(&QueueSpec) -> bool,
) {
    let mut lags: BTreeMap<(String, String), u64> = BTreeMap::new();
    for consumer in admin.local_stream_activity().consumers {
        let lag = lags.entry((consumer.owner.unwrap_or_default().vhost, consumer.stream)).or_default();
        *lag = consumer.lag.max(*lag);
    }
    lags.retain(|(vhost, stream), _| admin.spec(vhost, stream).is_some_and(|spec| is_selected(&spec)));
    let rows = lags.into_iter().map(|((vhost, stream), lag)| {
        (format!("vhost=\"{}\",queue=\"{}\"", escape_label(&vhost), escape_label(&stream)), lag)
    });
    page.rows(&format!("{prefix}_{LAG}"), LAG_HELP, rows);
}
