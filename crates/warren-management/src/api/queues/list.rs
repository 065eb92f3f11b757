//! RabbitMQ's list of queues. Only the queues in the response are described, unless the request has `search` or
//! sorts by an uncommon field. Only they are counted, unless their selection or order depends on counts.

use std::sync::Arc;

use serde_json::Value;
use warren_broker::admin::{Counts, QueueCounters, QueueInfo};

use super::describe::{describe_queue, state};
use crate::api::{ApiRequest, NodeNames};
use crate::error::ApiError;
use crate::offload::offload;
use crate::response::list::ListQuery;
use crate::response::listing::Listing;
use crate::response::order::SortKey;
use crate::response::reply::{Reply, to_value};
use crate::stats::{Directory, Entry, Growth, Position, QueueResponses, QueueTable, per_second};

/// The fields by which queues can be sorted without their counts.
const DIRECTORY_FIELDS: [&str; 3] = ["name", "vhost", "type"];
/// Maximum number of queues whose counts are requested by id. A longer listing requests all counts of their hosts.
const SELECTED_MAX: usize = 4_096;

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
        let (names, host) = (self.node_names(), self.requested_shard()?);
        let directory = self.stats.queues.directory(self.admin).await?;
        let is_listed =
            |name: &&Arc<str>| vhost.is_none_or(|vhost| ***name == *vhost) && self.caller.can_see(name);
        let vhosts: Vec<Arc<str>> =
            directory.vhosts().map(|(name, _)| name).filter(is_listed).cloned().collect();
        let (reader, list) = (self.admin.reader(), ListQuery::read(self.query)?);
        let has_filters = !filters.is_empty();
        let select = move |list: &ListQuery| {
            let mut positions = Vec::new();
            vhosts.iter().for_each(|vhost| directory.add_positions(vhost, &mut positions));
            if let Some(host) = host {
                positions
                    .retain(|position| directory.at(*position).is_some_and(|entry| entry.class.host == host));
            }
            if let Some(user) = user {
                let is_declarer = |entry: Entry<'_>| reader.is_declared_by(entry.vhost, entry.id, &user);
                positions.retain(|position| directory.at(*position).is_some_and(is_declarer));
            }
            let queues = Queues { directory, positions, table: None, names };
            let counted = queues_to_count(list, &queues, has_filters)?;
            Ok((queues, counted))
        };
        let (mut queues, counted) = list.offload(select).await?;
        let responses = match counted {
            Some(indexes) => {
                let entries = Vec::from_iter(indexes.into_iter().filter_map(|index| queues.entry(index)));
                QueueResponses::request_some(self.admin, &entries).await
            }
            None => {
                QueueResponses::request(self.admin, &queues.directory, &queues.directory.hosts(vhost), vhost)
                    .await
            }
        };
        let listing = offload(move || {
            let table = responses.into_table();
            if !filters.is_empty() {
                let passes = |info: QueueInfo| filters.iter().all(|passes| passes(&info));
                let info = |position| table.info(&queues.directory.at(position)?);
                queues.positions.retain(|position| info(*position).is_some_and(passes));
            }
            Queues { table: Some(table), ..queues }
        });
        Ok(Reply::Listing(Box::new(listing.await?)))
    }
}

/// Returns the indexes of the queues whose counts the response depends on, or `None` if there are very many.
fn queues_to_count(
    list: &ListQuery,
    queues: &dyn Listing,
    has_filters: bool,
) -> Result<Option<Vec<usize>>, ApiError> {
    let has_fixed_order = list.sort.as_deref().is_none_or(|field| DIRECTORY_FIELDS.contains(&field));
    if list.page.is_some() && has_fixed_order && list.search.is_none() && !has_filters {
        return Ok(Some(list.select(queues)?.0));
    }
    Ok((queues.count() <= SELECTED_MAX).then(|| (0..queues.count()).collect()))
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
    /// `None` until the counts have arrived.
    table: Option<QueueTable>,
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
        Some(to_value(&describe_queue(&self.table.as_ref()?.info(&self.entry(index)?)?, &self.names)))
    }

    fn sort_key(&self, field: &str) -> Option<SortKey<'_>> {
        Some(match field {
            "vhost" => SortKey::Text(Box::new(|index| self.entry(index).map_or("", |entry| entry.vhost))),
            "type" => {
                SortKey::Text(Box::new(|index| self.entry(index).map_or("", |entry| &entry.class.kind)))
            }
            field => {
                let of = numeric_field(field)?;
                let value = move |index| of(&self.table.as_ref()?.counts(&self.entry(index)?)?);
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

#[cfg(test)]
mod tests {
    use super::*;

    struct Unnamed(usize);

    impl Listing for Unnamed {
        fn count(&self) -> usize {
            self.0
        }

        fn name(&self, _: usize) -> &str {
            ""
        }

        fn item(&self, _: usize) -> Option<Value> {
            None
        }
    }

    #[test]
    fn only_a_page_is_counted_unless_counts_select_it() {
        let counted = |query, has_filters| {
            let list = ListQuery::read(&crate::request::query::pairs(query).unwrap()).unwrap();
            queues_to_count(&list, &Unnamed(20_000), has_filters).unwrap()
        };
        assert_eq!(counted("page=2&page_size=2", false), Some(vec![2, 3]));
        assert_eq!(counted("page=1&page_size=1&sort=name&sort_reverse=true", false), Some(vec![19_999]));
        assert_eq!(counted("page=1", true), None);
        for query in ["", "page=1&sort=messages", "page=1&search=running"] {
            assert_eq!(counted(query, false), None, "{query}");
        }
    }
}
