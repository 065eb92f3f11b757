//! Server-sent events for the management UI. `GET /api/warren/events?get=/overview&get=/nodes` sends the
//! current value of each resource, and then the changes every two seconds.
//!
//! Each event is a [`warren_api::Event`] in JSON.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use warren_api::Event;

use super::ApiRequest;
use crate::audit::Details;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::external::RECHECK_INTERVAL;
use crate::request::body::Object;
use crate::request::query;
use crate::response::list::ListQuery;
use crate::response::{render, reply};
use crate::routes::{self, Effect, Handler, Resource};
use crate::server::peer::Peer;
use crate::session::Login;
use crate::stats::SNAPSHOT_MAX_AGE;
use crate::{Management, dispatch};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum ratio of the poll interval to the duration of a poll, which limits the load from slow polls.
const IDLE_FACTOR: u32 = 10;
/// The limit of that pause. A poll that waits for an unresponsive node is slow without causing load.
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// The maximum silence of a stream. The UI reports a longer one as a lost connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
const KEEP_ALIVE: &str = ":\n\n";
/// Maximum duration of a stream. The UI reconnects when a stream ends.
const LIFETIME: Duration = Duration::from_secs(120);
/// Maximum number of resources per stream.
const WATCHES_MAX: usize = 8;
/// Maximum size of a watched document. The size is limited because each stream keeps the previous version in
/// memory.
const DOCUMENT_MAX_BYTES: usize = 1024 * 1024;
/// Maximum number of streams per node.
const STREAMS_MAX: usize = 64;
/// Maximum number of streams per user on one node. Above this limit, the UI falls back to polling.
const STREAMS_PER_USER_MAX: usize = 16;

/// The number of open streams, by user.
#[derive(Default)]
pub(crate) struct OpenStreams(Mutex<HashMap<String, usize>>);

/// A guard that counts towards a user's stream limit until it is dropped.
struct Permit {
    streams: Arc<OpenStreams>,
    user: String,
}

impl OpenStreams {
    fn acquire(self: &Arc<Self>, user: &str) -> Result<Permit, ApiError> {
        let mut counts = self.counts();
        if counts.get(user).is_some_and(|count| *count >= STREAMS_PER_USER_MAX) {
            let reason = format!("a user can have at most {STREAMS_PER_USER_MAX} event streams per node");
            return Err(ApiError::TooManyRequests(reason));
        }
        if counts.values().sum::<usize>() >= STREAMS_MAX {
            return Err(ApiError::Unavailable(format!("the node already has {STREAMS_MAX} event streams")));
        }
        *counts.entry(user.to_owned()).or_default() += 1;
        Ok(Permit { streams: Arc::clone(self), user: user.to_owned() })
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<String, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.streams.counts().retain(|user, count| {
            *count -= usize::from(*user == self.user);
            *count > 0
        });
    }
}

struct Watch {
    path: String,
    /// The result that was last sent.
    last: Option<Result<Value, ApiError>>,
}

struct Stream {
    management: Management,
    login: Login,
    watches: Vec<Watch>,
    stop: CancellationToken,
    ends: Instant,
    next_poll: Instant,
    _permit: Permit,
}

/// Opens an event stream for the resources named by the `get` query parameters.
///
/// # Errors
/// Returns 400 if there are no resources or too many, 429 if the user has too many streams, or 503 if the
/// node has too many.
pub(crate) fn open(
    management: &Management,
    caller: Caller,
    peer: Peer,
    head: &Parts,
    query: &[(String, String)],
) -> Result<Response, ApiError> {
    let watches: Vec<Watch> = query
        .iter()
        .filter(|(key, _)| key == "get")
        .map(|(_, path)| Watch { path: format!("/api{path}"), last: None })
        .collect();
    if watches.is_empty() || watches.len() > WATCHES_MAX {
        return Err(ApiError::BadRequest(format!("1 to {WATCHES_MAX} resources can be watched")));
    }
    let now = Instant::now();
    let stream = Stream {
        management: management.clone(),
        login: Login::new(management.running()?.as_ref(), &caller, &head.headers, peer),
        watches,
        stop: head.extensions.get().cloned().unwrap_or_default(),
        ends: now + if caller.external().is_some() { RECHECK_INTERVAL } else { LIFETIME },
        next_poll: now,
        _permit: management.streams.acquire(&caller.qualified_name())?,
    };
    let events = stream::unfold(stream, |mut stream| async move {
        let events = stream.next().await?;
        Some((events, stream))
    });
    // The inner stream owns the poll, which therefore continues after a timeout.
    let events = stream::unfold(events.boxed(), |mut events| async move {
        let next = tokio::time::timeout(KEEP_ALIVE_INTERVAL, events.next()).await;
        let bytes = next.unwrap_or_else(|_| Some(Bytes::from_static(KEEP_ALIVE.as_bytes())))?;
        Some((Ok::<_, Infallible>(bytes), events))
    });
    let mut response = reply::text("text/event-stream", Body::from_stream(events));
    // Stop nginx from buffering the events.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

impl Stream {
    /// Returns the next events or a keep-alive comment, or `None` when the stream ends.
    async fn next(&mut self) -> Option<Bytes> {
        if self.next_poll >= self.ends {
            return None;
        }
        let stop = self.stop.clone();
        tokio::select! {
            () = stop.cancelled() => None,
            events = self.poll() => events,
        }
    }

    async fn poll(&mut self) -> Option<Bytes> {
        tokio::time::sleep_until(self.next_poll).await;
        let started = Instant::now();
        let mut events = String::new();
        for (index, watch) in self.watches.iter_mut().enumerate() {
            // Permissions can change while the stream is open. End the stream if the user's access was
            // revoked.
            let caller = self.management.sessions.revalidate(self.management.admin()?.as_ref(), &self.login);
            let new = read(&self.management, &caller.ok()?, self.login.peer, watch).await;
            let new = new.map_err(ApiError::for_ui);
            if let Some(event) = event(index, watch.last.as_ref(), &new) {
                events.push_str(&format!("data: {}\n\n", reply::to_value(&event)));
            }
            watch.last = Some(new);
        }
        if events.is_empty() {
            events.push_str(KEEP_ALIVE);
        }
        let took = started.elapsed();
        self.next_poll = started + POLL_INTERVAL.max((took * IDLE_FACTOR).min(took + PAUSE_MAX));
        Some(events.into())
    }
}

/// Returns the document that the caller would get from a GET of the watched path.
async fn read(
    management: &Management,
    caller: &Caller,
    peer: Peer,
    watch: &Watch,
) -> Result<Value, ApiError> {
    let target = watch.path.as_str();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let resource = Resource::find(routes::API, path)?;
    let route = resource.route(&Method::GET)?;
    let admin = management.running()?.as_ref();
    dispatch::authorize(admin, route, &Method::GET, &resource.params, caller).await?;
    let query = query::pairs(query)?;
    let list = ListQuery::read(&query)?;
    let request = ApiRequest {
        admin,
        caller,
        route: None,
        query: &query,
        body: &Object::default(),
        listeners: &management.listeners(),
        links: management.links()?,
        plugins: management.plugins,
        partition_limit: management.partition_limit,
        stats: management.stats(),
        long_calls: &management.long_calls,
        set_log_level: management.set_log_level,
        age: SNAPSHOT_MAX_AGE,
        details: Details::default(),
    };
    let reply = match (route.handler, route.effect) {
        (Handler::Api(handler), Effect::Read | Effect::AuditedRead) => {
            handler(&request, &resource.params, &HeaderMap::new()).await?
        }
        (Handler::Probe(probe), Effect::Read) => probe(management),
        _ => return Err(ApiError::ObjectNotFound),
    };
    if route.effect == Effect::Read && !request.details.is_empty() {
        return Err(ApiError::BadRequest("a response that is audited cannot be watched".to_owned()));
    }
    let document = render::document(reply, list).await?;
    if exceeds(&document, DOCUMENT_MAX_BYTES) {
        return Err(ApiError::BadRequest("the response is too large to watch; request a page".to_owned()));
    }
    // The client receives the document only if it has changed.
    let is_known = || matches!(&watch.last, Some(Ok(last)) if *last == document);
    if route.effect == Effect::AuditedRead && !is_known() {
        request.details.write_read(admin, &peer.requester(&caller.name), &format!("GET {path}"));
    }
    Ok(document)
}

/// Returns whether the serialized document is longer than `max_bytes`. Serialization stops at that length.
fn exceeds(document: &Value, max_bytes: usize) -> bool {
    struct Budget(usize);
    impl std::fmt::Write for Budget {
        fn write_str(&mut self, text: &str) -> std::fmt::Result {
            self.0 = self.0.checked_sub(text.len()).ok_or(std::fmt::Error)?;
            Ok(())
        }
    }
    std::fmt::write(&mut Budget(max_bytes), format_args!("{document}")).is_err()
}

fn event(
    index: usize,
    old: Option<&Result<Value, ApiError>>,
    new: &Result<Value, ApiError>,
) -> Option<Event> {
    let event = Event { n: index as u64, ..Event::default() };
    match (old, new) {
        (Some(Ok(old)), Ok(new)) => {
            let mut changes = Vec::new();
            compare(old, new, &mut Vec::new(), &mut changes);
            (!changes.is_empty()).then_some(Event { changes: Some(changes), ..event })
        }
        (None | Some(Err(_)), Ok(new)) => Some(Event { value: Some(new.clone()), ..event }),
        (Some(Err(old)), Err(new)) if old == new => None,
        (_, Err(error)) => {
            let reason = error.error_and_reason().map_or(Value::Null, |(_, reason)| reason);
            Some(Event { error: Some(error.status().as_u16()), reason: Some(reason), ..event })
        }
    }
}

/// Appends the differences between `old` and `new` to `changes`. A list whose length changed is sent in full,
/// because detecting moved items is not worth the effort.
fn compare(old: &Value, new: &Value, path: &mut Vec<Value>, changes: &mut Vec<Vec<Value>>) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, value) in new {
                path.push(key.as_str().into());
                match old.get(key) {
                    Some(old) => compare(old, value, path, changes),
                    None => changes.push(vec![path.clone().into(), value.clone()]),
                }
                path.pop();
            }
            for gone in old.keys().filter(|key| !new.contains_key(*key)) {
                path.push(gone.as_str().into());
                changes.push(vec![path.clone().into()]);
                path.pop();
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                path.push(index.into());
                compare(old, new, path, changes);
                path.pop();
            }
        }
        (old, new) if old == new => {}
        (_, new) => changes.push(vec![path.clone().into(), new.clone()]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(
        index: usize,
        old: Option<&Result<Value, ApiError>>,
        new: &Result<Value, ApiError>,
    ) -> Option<Value> {
        super::event(index, old, new).as_ref().map(reply::to_value)
    }

    #[test]
    fn only_differences_are_sent() {
        let old = json!({ "a": 1, "b": [{ "c": 2 }, { "c": 3 }], "gone": 0, "list": [1] });
        let new = json!({ "a": 1, "b": [{ "c": 2 }, { "c": 4 }], "list": [1, 2], "new": null });
        assert_eq!(event(1, Some(&Ok(old.clone())), &Ok(old.clone())), None);
        let sent = event(1, Some(&Ok(old)), &Ok(new)).unwrap();
        let changes = json!([[["b", 1, "c"], 4], [["list"], [1, 2]], [["new"], null], [["gone"]]]);
        assert_eq!(sent, json!({ "n": 1, "changes": changes }));
    }

    #[test]
    fn an_error_event_is_sent_once() {
        let refused = Err(ApiError::ObjectNotFound);
        let sent = event(0, None, &refused).unwrap();
        assert_eq!(sent, json!({ "n": 0, "error": 404, "reason": "Not Found" }));
        assert_eq!(event(0, Some(&refused), &refused), None);
        assert_eq!(event(0, Some(&refused), &Ok(json!(1))), Some(json!({ "n": 0, "value": 1 })));
    }
}
