//! The table of `warren find`, with one row for each queue that a message has entered.

use serde_json::Value;
use warren_api::{BrowsedMessage, FindResult, HistoryEntry, MessageHolder, QueuedMatch, RemovedMatch};
use warren_types::dates::format_time;
use warren_types::parking::ParkCause;

use crate::operator::messages::payload_preview;
use crate::operator::table::{Table, or_dash};

/// Lists the matches in the order of their arrival.
pub(super) fn table(all: &FindResult) -> Table {
    let removed = all.removed.iter().map(|one| {
        let HistoryEntry { message, reason, parked, arrived_at, .. } = &one.entry;
        let state = if parked.is_some() { "parked" } else { reason };
        (*arrived_at, &one.queue, state, message, removal(one))
    });
    let queued = all
        .queued
        .iter()
        .map(|one| (one.arrived_at, &one.queue, one.message.state.as_str(), &one.message, location(one)));
    let mut rows = Vec::from_iter(removed.chain(queued));
    // A dead letter can arrive in the same millisecond as its original.
    rows.sort_by_key(|(arrived_at, _, _, message, _)| (*arrived_at, origin(message).is_some()));
    let columns = ["arrived", "queue", "position", "state", "details", "id", "payload"];
    let mut table = Table::new(&columns, columns.len());
    for (arrived_at, queue, state, message, details) in rows {
        let details = Vec::from_iter([origin(message)].into_iter().chain(details).flatten());
        let id = ["message_id", "correlation_id"]
            .into_iter()
            .find_map(|key| message.properties.get(key)?.as_str());
        table.row([
            or_dash((arrived_at > 0).then(|| format_time(arrived_at))),
            queue.clone(),
            message.position.to_string(),
            state.to_owned(),
            or_dash((!details.is_empty()).then(|| details.join("; "))),
            or_dash(id),
            payload_preview(message),
        ]);
    }
    table
}

/// Describes the last death of a dead letter. It is known even if that queue keeps no history.
fn origin(message: &BrowsedMessage) -> Option<String> {
    let death = message.properties.get("headers")?.get("x-death")?.get(0)?;
    let field = |key| death.get(key).and_then(Value::as_str);
    Some(format!("dead letter from '{}' ({})", field("queue")?, field("reason")?))
}

fn location(found: &QueuedMatch) -> Vec<Option<String>> {
    let exchange = found.dead_letter_exchange.as_deref().zip(found.reason.as_deref());
    vec![
        found.message.due_at.map(|time| format!("due at {}", format_time(time))),
        found.holder.as_ref().map(holder),
        exchange.map(|(exchange, reason)| {
            format!(
                "{reason}, being dead-lettered to {}",
                route(exchange, "routes", found.dead_letter_queues.as_deref())
            )
        }),
    ]
}

fn holder(
    MessageHolder { user, consumer, fetched, connection, user_provided_name, .. }: &MessageHolder,
) -> String {
    let client = names([
        ("user", user),
        ("consumer", consumer),
        ("client", user_provided_name),
        ("connection", connection),
    ]);
    match (fetched, client) {
        (true, Some(client)) => format!("fetched with basic.get by {client}"),
        (true, None) => "fetched with basic.get".to_owned(),
        (false, client) => format!("held by {}", client.as_deref().unwrap_or("a cancelled consumer")),
    }
}

fn removal(found: &RemovedMatch) -> Vec<Option<String>> {
    let HistoryEntry {
        removed_at,
        deliveries,
        user,
        consumer,
        host,
        connection,
        client_name,
        dead_letter_exchange,
        reason,
        parked,
        ..
    } = &found.entry;
    let actor = names([("user", user), ("consumer", consumer)]).map(|actor| format!(" by {actor}"));
    let destination = |exchange| route(exchange, "routed", found.dead_letter_queues.as_deref());
    vec![
        Some(format!("removed at {}{}", format_time(*removed_at), actor.unwrap_or_default())),
        names([("client", client_name), ("connection", connection), ("host", host)]),
        (*deliveries > 1).then(|| format!("{deliveries} deliveries")),
        match parked.as_deref() {
            Some(cause) => Some(format!(
                "{reason}, and parked because {}",
                ParkCause::named(cause).map_or(cause, |cause| cause.description())
            )),
            None => dead_letter_exchange
                .as_deref()
                .map(|exchange| format!("dead-lettered to {}", destination(exchange))),
        },
    ]
}

/// Joins the names that are known, each with its label.
fn names<const N: usize>(labelled: [(&str, &Option<String>); N]) -> Option<String> {
    let known =
        labelled.into_iter().filter_map(|(label, name)| Some(format!("{label} '{}'", name.as_ref()?)));
    Some(Vec::from_iter(known).join(", ")).filter(|text| !text.is_empty())
}

fn route(exchange: &str, verb: &str, queues: Option<&[String]>) -> String {
    let exchange = if exchange.is_empty() {
        "the default exchange".to_owned()
    } else {
        format!("exchange '{exchange}'")
    };
    match queues {
        None => exchange,
        Some([]) => format!("{exchange}, which {verb} it to no queue"),
        Some(queues) => format!("{exchange}, which {verb} it to '{}'", queues.join("', '")),
    }
}
