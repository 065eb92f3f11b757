//! Lists the queues that have parked messages. The history's routes list, return and erase the messages.

use warren_broker::admin::CountsTimeout;

use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::{Reply, to_value};
use crate::stats::parked;

impl ApiRequest<'_> {
    pub(crate) async fn parked_queues(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let snapshot = self.stats.queues.take_snapshot(self.admin, CountsTimeout::Long).await?;
        if !snapshot.has_all_shards() {
            return Err(ApiError::Unavailable(
                "failed to count parked messages: a shard has no leader or does not respond".to_owned(),
            ));
        }
        let mut queues = parked::queues(&snapshot, self.admin.reader().as_ref());
        queues.retain(|queue| {
            vhost.is_none_or(|name| name == queue.vhost) && self.caller.can_see(&queue.vhost)
        });
        Ok(Reply::List(queues.iter().map(to_value).collect()))
    }
}
