//! The queue search of the management UI. It filters and sorts a compact snapshot and describes only the requested
//! page, so 100,000 queues cost little more than 100.

use std::sync::Arc;

use warren_api::{MessageStats, QueueSearchResult, QueueSummary, Rate};

use crate::api::{ApiRequest, NodeNames, queue_type};
use crate::error::ApiError;
use crate::field_table;
use crate::response::list::ListQuery;
use crate::response::reply::Reply;
use crate::stats::{QueueEntry, QueueStats, Snapshot, age_ms};

/// A function that extracts a numeric sort key from a queue's statistics.
type Column = fn(&QueueStats) -> f64;

/// A queue filter, selected by the `only` query parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Filter {
    /// The backlog is growing.
    Growing,
    /// The queue has ready messages but no consumers.
    Unconsumed,
    NoConsumer,
    DeadLetters,
    Paused,
    /// The queue's leader did not respond.
    Unknown,
}

impl Filter {
    fn read(text: &str) -> Result<Self, ApiError> {
        Ok(match text {
            "grows" => Self::Growing,
            "unconsumed" => Self::Unconsumed,
            "no_consumer" => Self::NoConsumer,
            "dead_letters" => Self::DeadLetters,
            "paused" => Self::Paused,
            "unknown" => Self::Unknown,
            other => return Err(ApiError::BadRequest(format!("unknown filter '{other}'"))),
        })
    }
}

/// Returns the numeric sort key for a field name of [`QueueSummary`].
fn column(name: &str) -> Option<Column> {
    Some(match name {
        "messages" => |stats| stats.messages() as f64,
        "messages_ready" => |stats| stats.ready as f64,
        "messages_unacknowledged" => |stats| stats.unacked as f64,
        "message_bytes" => |stats| stats.bytes as f64,
        // The key does not read the clock, because it must not change during the sort.
        "oldest_message_age_ms" => |stats| match stats.oldest_ready_at {
            0 => f64::NEG_INFINITY,
            arrived_at => -(arrived_at as f64),
        },
        "consumers" => |stats| f64::from(stats.consumers),
        "messages_details.rate" => |stats| f64::from(stats.growth()),
        "message_stats.publish_details.rate" => |stats| f64::from(stats.publish),
        "message_stats.deliver_get_details.rate" => |stats| f64::from(stats.deliver),
        "message_stats.ack_details.rate" => |stats| f64::from(stats.ack),
        _ => return None,
    })
}

/// The sort key.
#[derive(Clone, Copy)]
enum Order {
    /// Sort by virtual host, then by name.
    Default,
    Name,
    Type,
    Number(Column),
}

impl Order {
    fn read(name: Option<&str>) -> Result<Self, ApiError> {
        Ok(match name {
            None | Some("vhost") => Self::Default,
            Some("name") => Self::Name,
            Some("type") => Self::Type,
            Some(name) => {
                let unknown = || ApiError::BadRequest(format!("queues cannot be sorted by '{name}'"));
                Self::Number(column(name).ok_or_else(unknown)?)
            }
        })
    }
}

/// A search that owns its data, so that it can run on a blocking thread.
struct Search {
    snapshot: Arc<Snapshot>,
    /// The virtual hosts that are searched.
    vhosts: Vec<Arc<str>>,
    kind: Option<String>,
    only: Vec<Filter>,
    order: Order,
    is_reverse: bool,
}

impl Search {
    /// Returns the snapshot indices of the matching queues in order, and their total number of messages.
    fn run(&self, list: &ListQuery) -> Result<(Vec<usize>, u64), ApiError> {
        let mut found: Vec<QueueEntry<'_>> =
            self.snapshot.queues().filter(|entry| self.matches(entry)).collect();
        list.name.retain(&mut found, |entry| &entry.spec.name)?;
        match self.order {
            Order::Default => {}
            Order::Name => found.sort_by(|one, other| one.spec.name.cmp(&other.spec.name)),
            Order::Type => found.sort_by_cached_key(|entry| queue_type(entry.spec)),
            Order::Number(of) => found.sort_by(|one, other| of(one.stats).total_cmp(&of(other.stats))),
        }
        if self.is_reverse {
            found.reverse();
        }
        let messages = found.iter().map(|entry| entry.stats.messages()).sum();
        Ok((found.into_iter().map(|entry| entry.index).collect(), messages))
    }

    fn matches(&self, entry: &QueueEntry<'_>) -> bool {
        self.vhosts.contains(&entry.spec.vhost)
            && self.kind.as_ref().is_none_or(|kind| queue_type(entry.spec) == *kind)
            && self.only.iter().all(|only| self.passes(entry, *only))
    }

    fn passes(&self, entry: &QueueEntry<'_>, only: Filter) -> bool {
        let stats = entry.stats;
        match only {
            // A stream retains consumed messages, so its growth is normal.
            Filter::Growing => stats.is_growing() && queue_type(entry.spec) != "stream",
            Filter::Unconsumed => {
                let is_backlogged = stats.is_known && stats.consumers == 0 && stats.ready > 0;
                is_backlogged && queue_type(entry.spec) != "stream"
            }
            Filter::NoConsumer => stats.is_known && stats.consumers == 0,
            Filter::DeadLetters => self.snapshot.has_dead_letters(entry),
            Filter::Paused => stats.is_paused,
            Filter::Unknown => !stats.is_known,
        }
    }
}

impl ApiRequest<'_> {
    /// Searches the queues. Accepts the query parameters of `/api/queues`, plus `vhost`, `type` and any
    /// number of `only` filters.
    pub(crate) async fn search_queues(&self) -> Result<Reply, ApiError> {
        let get = |key: &str| {
            let found = self.query.iter().find(|(name, value)| name == key && !value.is_empty());
            found.map(|(_, value)| value.as_str())
        };
        let only = self.query.iter().filter(|(key, value)| key == "only" && !value.is_empty());
        let only: Vec<Filter> = only.map(|(_, value)| Filter::read(value)).collect::<Result<_, _>>()?;
        let (list, order) = (ListQuery::read(self.query)?, Order::read(get("sort"))?);
        let (page, size) = list.page();
        let snapshot = self.stats.census.get_or_refresh(self.admin, self.age).await;
        if only.contains(&Filter::DeadLetters) {
            snapshot.load_dead_lettering(self.admin);
        }
        let visible = || snapshot.totals.iter().filter(|(name, _)| self.caller.can_see(name));
        let total: usize = visible().map(|(_, totals)| totals.queues).sum();
        let all: Vec<Arc<str>> = visible().map(|(name, _)| Arc::clone(name)).collect();
        let vhosts = all.iter().filter(|name| get("vhost").is_none_or(|vhost| vhost == &***name)).cloned();
        let search = Search {
            snapshot: Arc::clone(&snapshot),
            vhosts: vhosts.collect(),
            kind: get("type").map(str::to_owned),
            only,
            order,
            is_reverse: self.flag("sort_reverse"),
        };
        let (found, messages) = list.offload(move |list| search.run(list)).await?;
        let pages = found.len().div_ceil(size).max(1);
        // Queues may have been deleted since the client loaded the previous page.
        let page = page.min(pages);
        let names = self.node_names();
        let shown = found.iter().skip((page - 1) * size).take(size).filter_map(|index| snapshot.at(*index));
        let items: Vec<_> = shown.map(|entry| self.summarize(&entry, &names)).collect();
        Ok(Reply::document(&QueueSearchResult {
            filtered_count: found.len() as u64,
            item_count: items.len() as u64,
            items,
            messages,
            page: page as u64,
            page_count: pages as u64,
            page_size: size as u64,
            total_count: total as u64,
            vhosts: all.iter().map(ToString::to_string).collect(),
        }))
    }

    fn summarize(&self, entry: &QueueEntry<'_>, names: &NodeNames) -> QueueSummary {
        let (spec, stats) = (entry.spec, entry.stats);
        let info = self.admin.queue_info_without_counts(spec);
        let summary = QueueSummary {
            name: spec.name.to_string(),
            vhost: spec.vhost.to_string(),
            kind: queue_type(spec),
            durable: spec.durable,
            auto_delete: spec.auto_delete,
            exclusive: spec.exclusive.is_some(),
            arguments: field_table::to_map(&spec.arguments),
            policy: info.policy,
            dead_letters: spec.arguments.contains_key("x-dead-letter-exchange")
                || info.effective_policy.contains_key("dead-letter-exchange"),
            paused: stats.is_paused,
            policy_conflict: info.policy_conflict,
            group_by: info.group_by.as_ref().map(ToString::to_string),
            oldest_message_age_ms: age_ms(stats.oldest_ready_at),
            replicas: info.members.len() as u64,
            online: info.online.len() as u64,
            leader: info.leader.map(|node| names.get(node)),
            ..QueueSummary::default()
        };
        if !stats.is_known {
            return summary;
        }
        let rate = |rate: f32| Some(Rate::new(rate.into()));
        QueueSummary {
            messages: Some(stats.messages()),
            messages_details: rate(stats.growth()),
            messages_ready: Some(stats.ready),
            messages_unacknowledged: Some(stats.unacked),
            message_bytes: Some(stats.bytes),
            consumers: Some(stats.consumers.into()),
            message_stats: Some(MessageStats {
                publish_details: rate(stats.publish),
                deliver_get_details: rate(stats.deliver),
                ack_details: rate(stats.ack),
                ..MessageStats::default()
            }),
            ..summary
        }
    }
}
