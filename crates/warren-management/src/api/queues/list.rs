//! RabbitMQ's list of queues. Only the queues in the response are described, unless the request has `search` or
//! sorts by an uncommon field.

use std::sync::Arc;

use serde_json::Value;
use warren_broker::admin::{Counts, QueueCounters, QueueInfo};

use super::describe::{describe_queue, state};
use crate::api::{ApiRequest, NodeNames};
use crate::error::ApiError;
use crate::offload::offload;
use crate::response::listing::Listing;
use crate::response::order::SortKey;
use crate::response::reply::{Reply, to_value};
use crate::stats::{Directory, Entry, Growth, Position, QueueResponses, QueueTable, per_second};

impl ApiRequest<'_> {
    pub(crate) async fn queues(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        self.list_queues(vhost, None).await
    }

    pub(crate) async fn queues_of_user(&self, user: &str) -> Result<Reply, ApiError> {
        self.list_queues(None, Some(user.to_owned())).await
    }

    async fn list_queues(&self, vhost: Option<&str>, user: Option<String>) -> Result<Reply, ApiError> {
        let only = self.query.iter().filter(|(key, value)| key == "only" && !value.is_empty());
        let filters: Vec<Filter> = only.map(|(_, value)| filter(value)).collect::<Result<_, _>>()?;
        let names = self.node_names();
        let directory = self.stats.queues.directory(self.admin).await?;
        let is_listed =
            |name: &&Arc<str>| vhost.is_none_or(|vhost| ***name == *vhost) && self.caller.can_see(name);
        let vhosts: Vec<Arc<str>> =
            directory.vhosts().map(|(name, _)| name).filter(is_listed).cloned().collect();
        let responses = QueueResponses::request(self.admin, &directory, &directory.hosts(vhost), vhost).await;
        let reader = self.admin.reader();
        let listing = offload(move || {
            let table = responses.into_table();
            let passes = |entry: &Entry<'_>| {
                filters.is_empty()
                    || table.info(entry).is_some_and(|info| filters.iter().all(|passes| passes(&info)))
            };
            let entries = vhosts.iter().flat_map(|vhost| directory.queues(vhost));
            let entries = entries.filter(|entry| {
                user.as_ref().is_none_or(|user| reader.is_declared_by(entry.vhost, entry.id, user))
            });
            let positions = entries.filter(passes).map(|entry| entry.position).collect();
            Queues { directory, positions, table, names }
        });
        Ok(Reply::Listing(Box::new(listing.await?)))
    }
}

type Filter = fn(&QueueInfo) -> bool;

/// Returns the filter for a value of the `only` query parameter.
fn filter(name: &str) -> Result<Filter, ApiError> {
    Ok(match name {
        "needs_attention" => |queue| {
            let is_unconsumed = queue.consumers == Some(0) && queue.ready > Some(0);
            let is_held = queue.detail.is_some_and(|detail| detail.held_groups > 0);
            is_unconsumed || is_held || queue.policy_conflict.is_some() || state(queue) != "running"
        },
        "dead_letters" => |queue| {
            queue.spec.arguments.contains_key("x-dead-letter-exchange")
                || queue.effective_policy.contains_key("dead-letter-exchange")
        },
        other => {
            let reason = format!("unknown filter '{other}'; expected needs_attention or dead_letters");
            return Err(ApiError::BadRequest(reason));
        }
    })
}

struct Queues {
    directory: Arc<Directory>,
    /// The queues that the caller can see.
    positions: Vec<Position>,
    table: QueueTable,
    names: NodeNames,
}

impl Queues {
    fn entry(&self, index: usize) -> Option<Entry<'_>> {
        self.directory.at(*self.positions.get(index)?)
    }
}

impl Listing for Queues {
    fn count(&self) -> usize {
        self.positions.len()
    }

    fn name(&self, index: usize) -> &str {
        self.entry(index).map_or("", |entry| entry.name)
    }

    fn item(&self, index: usize) -> Option<Value> {
        Some(to_value(&describe_queue(&self.table.info(&self.entry(index)?)?, &self.names)))
    }

    fn sort_key(&self, field: &str) -> Option<SortKey<'_>> {
        Some(match field {
            "vhost" => SortKey::Text(Box::new(|index| self.entry(index).map_or("", |entry| entry.vhost))),
            "type" => {
                SortKey::Text(Box::new(|index| self.entry(index).map_or("", |entry| &entry.class.kind)))
            }
            field => {
                let of = numeric_field(field)?;
                let value = move |index| of(&self.table.counts(&self.entry(index)?)?);
                SortKey::Number(Box::new(move |index| value(index).unwrap_or(f64::NEG_INFINITY)))
            }
        })
    }
}

/// Returns a function that computes a numeric field as [`describe_queue`] does, or `None` where it is absent.
fn numeric_field(field: &str) -> Option<fn(&Counts) -> Option<f64>> {
    fn rate(counts: &Counts, recent: u64) -> Option<f64> {
        (counts.total != QueueCounters::default()).then(|| per_second(recent, counts.recent_ms))
    }
    Some(match field {
        "messages" => |counts| Some((counts.ready + counts.unacked + counts.detail.retrying) as f64),
        "messages_ready" => |counts| Some(counts.ready as f64),
        "messages_unacknowledged" => |counts| Some(counts.unacked as f64),
        "messages_delayed" => |counts| Some(counts.delayed as f64),
        "message_bytes" => |counts| Some(counts.ready_bytes.saturating_add(counts.unacked_bytes) as f64),
        "message_bytes_ready" => |counts| Some(counts.ready_bytes as f64),
        "message_bytes_unacknowledged" => |counts| Some(counts.unacked_bytes as f64),
        "memory" => |counts| Some(counts.detail.loaded_bytes as f64),
        "consumers" => |counts| Some(counts.consumers.into()),
        "messages_details.rate" => |counts| Some(Growth::of(counts).messages()),
        "message_stats.publish_details.rate" => |counts| rate(counts, counts.recent.publish),
        "message_stats.ack_details.rate" => |counts| rate(counts, counts.recent.ack),
        "message_stats.deliver_get_details.rate" => |counts| {
            let QueueCounters { deliver, deliver_no_ack, get, get_no_ack, .. } = counts.recent;
            rate(counts, deliver + deliver_no_ack + get + get_no_ack)
        },
        _ => return None,
    })
}
