//! Limits the connections of a listener. When all places are taken, a new connection replaces the one that
//! has been idle for longest, unless an authenticated user waits there. So unauthenticated clients can take
//! every place but keep nobody out; least of all a supervisor's probes, which would restart a node that does
//! not answer.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// Larger responses may not fit into the socket's buffers at once.
const LONG_RESPONSE_BYTES: u64 = 64 * 1024;

/// What a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waits {
    /// Nothing: no request has come yet, or the last one has been answered. Whether an unauthenticated client
    /// reads the answer does not count, since one that reads nothing could otherwise stay.
    Idle,
    /// The answer to a request without credentials.
    Stranger,
    /// The answer to a request with credentials, including the sending of a long one: the connection keeps
    /// its place.
    Known,
}

/// The places of one listener.
#[derive(Debug)]
pub(crate) struct Places {
    most: usize,
    table: Mutex<Table>,
    /// A place was given up, or a connection waits for something else than before.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Table {
    /// A counter of events: the one with the smaller number came first.
    happened: u64,
    taken: BTreeMap<u64, Taken>,
}

#[derive(Debug)]
struct Taken {
    waits: Waits,
    since: u64,
    leave: CancellationToken,
}

impl Places {
    pub(crate) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, table: Mutex::default(), changed: Notify::new() })
    }

    /// Takes a place, as soon as there is one. One caller at a time. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>) -> Arc<Place> {
        loop {
            if let Some(place) = self.try_take() {
                return place;
            }
            self.changed.notified().await;
        }
    }

    /// Takes a free place. If there is none, one connection is told to close, if any may be.
    fn try_take(self: &Arc<Self>) -> Option<Arc<Place>> {
        let mut table = self.table();
        if table.taken.len() >= self.most {
            table.make_room();
            return None;
        }
        let (number, leave) = (table.tick(), CancellationToken::new());
        table.taken.insert(number, Taken { waits: Waits::Idle, since: number, leave: leave.clone() });
        Some(Arc::new(Place { places: Arc::clone(self), number, leave }))
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn tick(&mut self) -> u64 {
        self.happened += 1;
        self.happened
    }

    fn make_room(&mut self) {
        // A connection that was told to close may take a moment.
        if self.taken.values().any(|taken| taken.leave.is_cancelled()) {
            return;
        }
        let may_go = self.taken.values().filter(|taken| taken.waits != Waits::Known);
        // Idle connections do not go before served unauthenticated ones: a probe that has just connected is
        // idle, too.
        if let Some(taken) = may_go.min_by_key(|taken| taken.since) {
            taken.leave.cancel();
        }
    }
}

/// The place of one connection, until it is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    places: Arc<Places>,
    number: u64,
    leave: CancellationToken,
}

impl Place {
    /// Resolves when another connection needs the place.
    pub(crate) fn lost(&self) -> WaitForCancellationFuture<'_> {
        self.leave.cancelled()
    }

    /// Notes what the connection waits for, until the result is dropped; then it is idle.
    pub(crate) fn waiting(self: &Arc<Self>, waits: Waits) -> Waiting {
        self.note(waits);
        Waiting(Arc::clone(self))
    }

    fn note(&self, waits: Waits) {
        let mut table = self.places.table();
        let since = table.tick();
        if let Some(taken) = table.taken.get_mut(&self.number) {
            (taken.waits, taken.since) = (waits, since);
        }
        drop(table);
        self.places.changed.notify_one();
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.table().taken.remove(&self.number);
        self.places.changed.notify_one();
    }
}

/// A request whose answer is not there yet, or not sent.
#[derive(Debug)]
pub(crate) struct Waiting(Arc<Place>);

impl Waiting {
    /// Keeps the connection's place until the socket has taken all of a long body.
    pub(crate) fn until_sent(self, body: Body) -> Body {
        if body.size_hint().lower() <= LONG_RESPONSE_BYTES {
            return body;
        }
        Body::new(Guarded { inner: body, waiting: Arc::new(self) })
    }
}

/// A body, or one of its chunks, that keeps the request in flight. The chunks need their own guard because
/// hyper drops the body as soon as it has buffered the last one.
struct Guarded<T> {
    inner: T,
    waiting: Arc<Waiting>,
}

impl AsRef<[u8]> for Guarded<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.inner
    }
}

impl HttpBody for Guarded<Body> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let waiting = Arc::clone(&self.waiting);
        let guard = |inner| Bytes::from_owner(Guarded { inner, waiting });
        Pin::new(&mut self.inner).poll_frame(context).map_ok(|frame| frame.map_data(guard))
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.note(Waits::Idle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn whoever_has_been_idle_longest_makes_room() {
        let places = Places::new(3);
        let (first, second, third) = (places.take().await, places.take().await, places.take().await);
        drop(first.waiting(Waits::Known));
        let _served = second.waiting(Waits::Stranger);
        assert!(places.try_take().is_none());
        // No other connection has to close while this one does.
        assert!(places.try_take().is_none());
        let told = [&first, &second, &third].map(|place| place.leave.is_cancelled());
        assert_eq!(told, [false, false, true]);
        drop(third);
        assert!(places.try_take().is_some());
    }

    #[tokio::test]
    async fn strangers_make_room_even_while_they_are_served() {
        let places = Places::new(2);
        let (known, stranger) = (places.take().await, places.take().await);
        let _served = (known.waiting(Waits::Known), stranger.waiting(Waits::Stranger));
        assert!(places.try_take().is_none());
        assert_eq!((known.leave.is_cancelled(), stranger.leave.is_cancelled()), (false, true));
    }

    #[tokio::test]
    async fn who_has_just_come_stays_before_strangers_who_came_earlier() {
        let places = Places::new(2);
        let stranger = places.take().await;
        let _served = stranger.waiting(Waits::Stranger);
        let probe = places.take().await;
        assert!(places.try_take().is_none());
        assert_eq!((stranger.leave.is_cancelled(), probe.leave.is_cancelled()), (true, false));
    }

    #[tokio::test]
    async fn who_logged_in_has_his_answer_before_he_makes_room() {
        let places = Places::new(1);
        let known = places.take().await;
        let served = known.waiting(Waits::Known);
        let newcomer = tokio::spawn({
            let places = Arc::clone(&places);
            async move { places.take().await }
        });
        tokio::task::yield_now().await;
        assert!(!known.leave.is_cancelled());
        drop(served);
        known.lost().await;
        drop(known);
        assert!(!newcomer.await.unwrap().leave.is_cancelled());
    }
}
