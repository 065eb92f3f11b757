//! One page of all queues: searched, filtered and ordered by figures alone, so that 100,000 queues cost little
//! more than the hundred that are shown.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{Asked, NodeNames, queue_type};
use crate::answer::Answer;
use crate::error::ApiError;
use crate::figures::{Figure, Kept, Snapshot};
use crate::list::ListQuery;
use crate::table;

/// Reads a number that a list can be ordered by.
type Column = fn(&Figure) -> f64;

/// A property of queues that pages search for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Only {
    /// It has more messages each second.
    Grows,
    /// Messages are ready, and nobody consumes them.
    Unconsumed,
    NoConsumer,
    DeadLetters,
    /// Its host does not answer.
    Unknown,
}

impl Only {
    fn read(text: &str) -> Result<Self, ApiError> {
        Ok(match text {
            "grows" => Self::Grows,
            "unconsumed" => Self::Unconsumed,
            "no_consumer" => Self::NoConsumer,
            "dead_letters" => Self::DeadLetters,
            "unknown" => Self::Unknown,
            other => return Err(ApiError::BadRequest(format!("there is no filter {other}"))),
        })
    }
}

/// The numbers that a list can be ordered by, under their names in [`shape`].
fn column(name: &str) -> Option<Column> {
    Some(match name {
        "messages" => |figure| figure.messages() as f64,
        "messages_ready" => |figure| figure.ready as f64,
        "messages_unacknowledged" => |figure| figure.unacked as f64,
        "message_bytes" => |figure| figure.bytes as f64,
        "consumers" => |figure| f64::from(figure.consumers),
        "messages_details.rate" => |figure| f64::from(figure.growth()),
        "message_stats.publish_details.rate" => |figure| f64::from(figure.publish),
        "message_stats.deliver_get_details.rate" => |figure| f64::from(figure.deliver),
        "message_stats.ack_details.rate" => |figure| f64::from(figure.ack),
        _ => return None,
    })
}

/// What the queues are ordered by.
#[derive(Clone, Copy)]
enum Order {
    /// Virtual host and name.
    Usual,
    Name,
    Type,
    Number(Column),
}

impl Order {
    fn read(name: Option<&str>) -> Result<Self, ApiError> {
        Ok(match name {
            None | Some("vhost") => Self::Usual,
            Some("name") => Self::Name,
            Some("type") => Self::Type,
            Some(name) => {
                let unknown = || ApiError::BadRequest(format!("queues cannot be ordered by {name}"));
                Self::Number(column(name).ok_or_else(unknown)?)
            }
        })
    }
}

/// A search that needs no broker any more.
struct Search {
    snapshot: Arc<Snapshot>,
    /// The virtual hosts that are searched.
    vhosts: Vec<Arc<str>>,
    kind: Option<String>,
    only: Vec<Only>,
    order: Order,
    is_reverse: bool,
}

impl Search {
    /// The places of all queues that were searched for, in order, and the number of their messages.
    fn run(&self, list: &ListQuery) -> Result<(Vec<usize>, u64), ApiError> {
        let mut found: Vec<Kept<'_>> = self.snapshot.queues().filter(|kept| self.takes(kept)).collect();
        list.name.retain(&mut found, |kept| &kept.spec.name)?;
        match self.order {
            Order::Usual => {}
            Order::Name => found.sort_by(|one, other| one.spec.name.cmp(&other.spec.name)),
            Order::Type => found.sort_by_cached_key(|kept| queue_type(kept.spec)),
            Order::Number(of) => found.sort_by(|one, other| of(one.figure).total_cmp(&of(other.figure))),
        }
        if self.is_reverse {
            found.reverse();
        }
        let messages = found.iter().map(|kept| kept.figure.messages()).sum();
        Ok((found.into_iter().map(|kept| kept.place).collect(), messages))
    }

    fn takes(&self, kept: &Kept<'_>) -> bool {
        self.vhosts.contains(&kept.spec.vhost)
            && self.kind.as_ref().is_none_or(|kind| queue_type(kept.spec) == *kind)
            && self.only.iter().all(|only| self.is(kept, *only))
    }

    fn is(&self, kept: &Kept<'_>, only: Only) -> bool {
        let figure = kept.figure;
        match only {
            // A stream keeps what was read, too: that it grows is no trouble.
            Only::Grows => figure.grows() && queue_type(kept.spec) != "stream",
            Only::Unconsumed => {
                let waits = figure.is_known && figure.consumers == 0 && figure.ready > 0;
                waits && queue_type(kept.spec) != "stream"
            }
            Only::NoConsumer => figure.is_known && figure.consumers == 0,
            Only::DeadLetters => self.snapshot.has_dead_letters(kept),
            Only::Unknown => !figure.is_known,
        }
    }
}

impl Asked<'_> {
    /// Takes what `/api/queues` takes, and besides `vhost`, `type` and `only`, which may stand several times.
    pub(crate) async fn search_queues(&self) -> Result<Answer, ApiError> {
        let get = |key: &str| {
            let found = self.query.iter().find(|(name, value)| name == key && !value.is_empty());
            found.map(|(_, value)| value.as_str())
        };
        let only = self.query.iter().filter(|(key, value)| key == "only" && !value.is_empty());
        let only: Vec<Only> = only.map(|(_, value)| Only::read(value)).collect::<Result<_, _>>()?;
        let (list, order) = (ListQuery::read(self.query)?, Order::read(get("sort"))?);
        let (page, size) = list.page();
        let snapshot = self.figures.census.within(self.admin, self.age).await;
        if only.contains(&Only::DeadLetters) {
            snapshot.look_for_dead_letters(self.admin);
        }
        let seen = || snapshot.totals.iter().filter(|(name, _)| self.caller.sees(name));
        let total: usize = seen().map(|(_, totals)| totals.queues).sum();
        let all: Vec<Arc<str>> = seen().map(|(name, _)| Arc::clone(name)).collect();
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
        // Queues may have gone since the page was opened.
        let page = page.min(pages);
        let names = self.node_names();
        let shown = found.iter().skip((page - 1) * size).take(size).filter_map(|place| snapshot.at(*place));
        let items: Vec<Value> = shown.map(|kept| self.shape_found(&kept, &names)).collect();
        Ok(Answer::Document(json!({
            "filtered_count": found.len(),
            "item_count": items.len(),
            "items": items,
            "messages": messages,
            "page": page,
            "page_count": pages,
            "page_size": size,
            "total_count": total,
            "vhosts": all.iter().map(|name| &**name).collect::<Vec<&str>>(),
        })))
    }

    /// The queue under the names that `/api/queues` has.
    fn shape_found(&self, kept: &Kept<'_>, names: &NodeNames) -> Value {
        let (spec, figure) = (kept.spec, kept.figure);
        let info = self.admin.uncounted(spec);
        let rate = |rate: f32| json!({ "rate": f64::from(rate) });
        let mut shape = json!({
            "name": *spec.name,
            "vhost": *spec.vhost,
            "type": queue_type(spec),
            "durable": spec.durable,
            "auto_delete": spec.auto_delete,
            "exclusive": spec.exclusive.is_some(),
            "arguments": table::to_json(&spec.arguments),
            "policy": info.policy,
            "dead_letters": spec.arguments.contains_key("x-dead-letter-exchange")
                || info.effective_policy.contains_key("dead-letter-exchange"),
            "replicas": info.members.len(),
            "online": info.online.len(),
            "leader": info.leader.map(|node| names.get(node)),
        });
        if let (true, Value::Object(shape)) = (figure.is_known, &mut shape) {
            let mut put = |key: &str, value: Value| drop(shape.insert(key.to_owned(), value));
            put("messages", figure.messages().into());
            put("messages_details", rate(figure.growth()));
            put("messages_ready", figure.ready.into());
            put("messages_unacknowledged", figure.unacked.into());
            put("message_bytes", figure.bytes.into());
            put("consumers", figure.consumers.into());
            put(
                "message_stats",
                json!({
                    "publish_details": rate(figure.publish),
                    "deliver_get_details": rate(figure.deliver),
                    "ack_details": rate(figure.ack),
                }),
            );
        }
        shape
    }
}
