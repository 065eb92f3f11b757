//! The queue search of the management UI. It scans the directory of queues on a blocking thread, and describes only
//! the requested page.

use std::sync::Arc;

use warren_api::{MessageStats, QueueSearchResult, QueueSummary, Rate};
use warren_broker::admin::{CatalogueReader, is_internal_queue};
use warren_types::QueueHost;

use crate::api::{ApiRequest, NodeNames};
use crate::error::ApiError;
use crate::field_table;
use crate::response::list::ListQuery;
use crate::response::order::{SortKey, Window};
use crate::response::reply::Reply;
use crate::stats::{Entry, Position, QueueStats, Snapshot, age_ms};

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
        "messages_details.rate" => |stats| f64::from(stats.growth),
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
    reader: Arc<CatalogueReader>,
    /// The virtual hosts that are searched, in order.
    vhosts: Vec<Arc<str>>,
    /// Whether any policy sets a dead-letter exchange.
    has_dead_letter_policy: bool,
    kind: Option<String>,
    host: Option<QueueHost>,
    only: Vec<Filter>,
    order: Order,
    names: NodeNames,
}

impl Search {
    /// Returns the requested page, without the fields that do not depend on the search.
    fn run(&self, list: &ListQuery) -> Result<QueueSearchResult, ApiError> {
        let directory = &self.snapshot.directory;
        let (mut found, mut messages): (Vec<Position>, u64) = (Vec::new(), 0);
        let mut matcher = list.name.matcher()?;
        for entry in self.vhosts.iter().flat_map(|vhost| directory.queues(vhost)) {
            let stats = self.stats(&entry);
            if self.kind.as_ref().is_none_or(|kind| entry.class.kind == *kind)
                && self.host.is_none_or(|host| entry.class.host == host)
                && self.only.iter().all(|only| self.passes(&entry, &stats, *only))
                && matcher.matches(entry.name)
            {
                found.push(entry.position);
                messages += stats.messages();
            }
        }
        matcher.finish()?;

        let (page, size) = list.page();
        let pages = found.len().div_ceil(size).max(1);
        // Queues may have been deleted since the client loaded the previous page.
        let page = page.min(pages);
        let entry = |index: usize| directory.at(*found.get(index)?);
        let key = match self.order {
            Order::Default => None,
            Order::Name => Some(SortKey::Text(Box::new(|index| entry(index).map_or("", |one| one.name)))),
            Order::Type => {
                Some(SortKey::Text(Box::new(|index| entry(index).map_or("", |one| &one.class.kind))))
            }
            Order::Number(of) => Some(SortKey::Number(Box::new(move |index| {
                entry(index).map_or(0.0, |one| of(&self.stats(&one)))
            }))),
        };
        let window = Window { ranks: (page - 1) * size..page * size, is_reverse: list.reverse };
        let shown = window.select(0..found.len(), key.as_ref());
        let items: Vec<_> = shown.into_iter().filter_map(|index| self.summarize(&entry(index)?)).collect();
        Ok(QueueSearchResult {
            filtered_count: found.len() as u64,
            item_count: items.len() as u64,
            items,
            messages,
            page: page as u64,
            page_count: pages as u64,
            page_size: size as u64,
            ..QueueSearchResult::default()
        })
    }

    fn stats(&self, entry: &Entry<'_>) -> QueueStats {
        self.snapshot.stats(entry.id, entry.class.host)
    }

    fn passes(&self, entry: &Entry<'_>, stats: &QueueStats, only: Filter) -> bool {
        match only {
            Filter::Growing => stats.is_growing() && entry.has_backlog(),
            Filter::Unconsumed => {
                let is_served = stats.consumers > 0 || stats.is_polled || stats.is_delay_queue;
                stats.is_known && !is_served && stats.ready > 0 && entry.has_backlog()
            }
            Filter::NoConsumer => stats.is_known && stats.consumers == 0 && !is_internal_queue(entry.name),
            Filter::DeadLetters => {
                entry.class.has_dead_letter_argument
                    || (self.has_dead_letter_policy
                        && self.snapshot.directory.has_dead_letter_exchange(entry.position, &self.reader))
            }
            Filter::Paused => stats.is_paused,
            Filter::Unknown => !stats.is_known,
        }
    }

    /// Describes a queue, or returns `None` if it has been deleted since the snapshot was taken.
    fn summarize(&self, entry: &Entry<'_>) -> Option<QueueSummary> {
        let info = self.reader.queue_info(self.reader.spec_by_id(entry.id)?, None);
        let (spec, stats) = (&info.spec, self.stats(entry));
        let summary = QueueSummary {
            name: spec.name.to_string(),
            vhost: spec.vhost.to_string(),
            kind: entry.class.kind.clone(),
            durable: spec.durable,
            auto_delete: spec.auto_delete,
            exclusive: spec.exclusive.is_some(),
            internal: is_internal_queue(entry.name),
            arguments: field_table::to_map(&spec.arguments),
            shard: info.shard().map(|shard| shard.0),
            policy: info.policy,
            dead_letters: spec.arguments.contains_key("x-dead-letter-exchange")
                || info.effective_policy.contains_key("dead-letter-exchange"),
            paused: stats.is_paused,
            policy_conflict: info.policy_conflict,
            group_by: info.group_by.as_ref().map(ToString::to_string),
            oldest_message_age_ms: age_ms(stats.oldest_ready_at),
            replicas: info.members.len() as u64,
            online: info.online.len() as u64,
            leader: info.leader.map(|node| self.names.get(node)),
            ..QueueSummary::default()
        };
        if !stats.is_known {
            return Some(summary);
        }
        let rate = |rate: f32| Some(Rate::new(rate.into()));
        Some(QueueSummary {
            messages: Some(stats.messages()),
            messages_details: rate(stats.growth),
            messages_ready: Some(stats.ready),
            messages_scheduled: Some(stats.scheduled).filter(|count| *count > 0),
            messages_held: stats.has_held_groups.then_some(stats.held),
            messages_parked: Some(stats.parked).filter(|count| *count > 0),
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
        })
    }
}

impl ApiRequest<'_> {
    /// Searches the queues. Accepts the query parameters of `/api/queues`, plus `vhost`, `type`, `shard` and any
    /// number of `only` filters.
    pub(crate) async fn search_queues(&self) -> Result<Reply, ApiError> {
        let get = |key: &str| {
            let found = self.query.iter().find(|(name, value)| name == key && !value.is_empty());
            found.map(|(_, value)| value.as_str())
        };
        let only = self.query.iter().filter(|(key, value)| key == "only" && !value.is_empty());
        let only: Vec<Filter> = only.map(|(_, value)| Filter::read(value)).collect::<Result<_, _>>()?;
        let (list, order) = (ListQuery::read(self.query)?, Order::read(get("sort"))?);
        let snapshot = self.snapshot().await?;
        let visible = || snapshot.totals.iter().filter(|(name, _)| self.caller.can_see(name));
        let total: usize = visible().map(|(_, totals)| totals.queues).sum();
        let all: Vec<Arc<str>> = visible().map(|(name, _)| Arc::clone(name)).collect();
        let vhosts = all.iter().filter(|name| get("vhost").is_none_or(|vhost| vhost == &***name)).cloned();
        let has_dead_letter_policy = only.contains(&Filter::DeadLetters)
            && [false, true]
                .into_iter()
                .flat_map(|operator| self.admin.policies(get("vhost"), operator))
                .any(|policy| policy.definition.contains_key("dead-letter-exchange"));
        let search = Search {
            snapshot: Arc::clone(&snapshot),
            reader: self.admin.reader(),
            vhosts: vhosts.collect(),
            has_dead_letter_policy,
            kind: get("type").map(str::to_owned),
            host: self.requested_shard()?,
            only,
            order,
            names: self.node_names(),
        };
        let page = list.offload(move |list| search.run(list)).await?;
        let vhosts = all.iter().map(ToString::to_string).collect();
        Ok(Reply::document(&QueueSearchResult { total_count: total as u64, vhosts, ..page }))
    }
}
