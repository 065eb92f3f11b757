//! Limits the number of connections per listener. When all slots are taken, a new connection evicts the one
//! whose state has been unchanged the longest, skipping those that are serving an authenticated request.
//! Unauthenticated clients therefore cannot lock out other clients. This matters most for health probes,
//! because a supervisor restarts a node that does not respond.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::request::Parts;
use hyper::body::{Frame, SizeHint};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// The size above which a response may not fit into the socket's buffers at once.
const LONG_RESPONSE_BYTES: u64 = 64 * 1024;

/// The state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// No request is in flight. An unauthenticated client that has not read its response also counts as idle,
    /// because it could otherwise hold its slot forever.
    Idle,
    /// A request without credentials is in flight, or one that is waiting for an authentication backend.
    Unauthenticated,
    /// A request with credentials is in flight, or its large response is being sent. The connection cannot be
    /// evicted.
    Authenticated,
}

/// The connection slots of one listener.
#[derive(Debug)]
pub(crate) struct Slots {
    max_connections: usize,
    table: Mutex<Table>,
    /// Signalled when a slot is released or a connection changes its state.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Table {
    /// A logical clock that orders state changes.
    clock: u64,
    occupied: BTreeMap<u64, SlotState>,
}

#[derive(Debug)]
struct SlotState {
    activity: Activity,
    since: u64,
    evict: CancellationToken,
}

impl Slots {
    pub(crate) fn new(max_connections: usize) -> Arc<Self> {
        Arc::new(Self { max_connections, table: Mutex::default(), changed: Notify::new() })
    }

    /// Waits for a slot. Supports one caller at a time. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>) -> Arc<Slot> {
        loop {
            if let Some(slot) = self.try_acquire() {
                return slot;
            }
            self.changed.notified().await;
        }
    }

    /// Takes a free slot. If there is none, starts evicting a connection if possible, and returns `None`.
    fn try_acquire(self: &Arc<Self>) -> Option<Arc<Slot>> {
        let mut table = self.table();
        if table.occupied.len() >= self.max_connections {
            table.evict_one();
            return None;
        }
        let (number, evict) = (table.tick(), CancellationToken::new());
        table
            .occupied
            .insert(number, SlotState { activity: Activity::Idle, since: number, evict: evict.clone() });
        Some(Arc::new(Slot { slots: Arc::clone(self), number, evict }))
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn evict_one(&mut self) {
        // Wait for an eviction that is already in progress.
        if self.occupied.values().any(|occupied| occupied.evict.is_cancelled()) {
            return;
        }
        let evictable =
            self.occupied.values().filter(|occupied| occupied.activity != Activity::Authenticated);
        // Idle connections are not evicted ahead of busy unauthenticated ones, because a probe that has just connected
        // is idle too.
        if let Some(occupied) = evictable.min_by_key(|occupied| occupied.since) {
            occupied.evict.cancel();
        }
    }
}

/// One connection's slot, which is released on drop.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Arc<Slots>,
    number: u64,
    evict: CancellationToken,
}

impl Slot {
    /// Resolves when the connection is evicted.
    pub(crate) fn evicted(&self) -> WaitForCancellationFuture<'_> {
        self.evict.cancelled()
    }

    /// Sets the connection's state until the guard is dropped. The connection is then idle again.
    pub(crate) fn in_flight(self: &Arc<Self>, activity: Activity) -> InFlight {
        self.set_activity(activity);
        InFlight(Arc::clone(self))
    }

    fn set_activity(&self, activity: Activity) {
        let mut table = self.slots.table();
        let since = table.tick();
        if let Some(occupied) = table.occupied.get_mut(&self.number) {
            (occupied.activity, occupied.since) = (activity, since);
        }
        drop(table);
        self.slots.changed.notify_one();
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.table().occupied.remove(&self.number);
        self.slots.changed.notify_one();
    }
}

/// The slot of a request that is in the state [`Activity::Authenticated`], as an extension of the request. It is
/// weak because a write request can outlive its connection.
#[derive(Clone)]
pub(crate) struct ProtectedSlot(pub(crate) Weak<Slot>);

/// Runs a login or a permission check. If it has to wait for a backend, the connection can be evicted meanwhile,
/// so that a hung backend cannot fill all slots.
pub(crate) async fn evictable_while<T>(head: &Parts, check: impl Future<Output = T>) -> T {
    let mut check = pin!(check);
    if let Poll::Ready(result) = futures_util::poll!(&mut check) {
        return result;
    }
    let set = |activity| {
        if let Some(slot) = head.extensions.get().and_then(|ProtectedSlot(slot)| slot.upgrade()) {
            slot.set_activity(activity);
        }
    };
    set(Activity::Unauthenticated);
    let result = check.await;
    set(Activity::Authenticated);
    result
}

/// A guard that marks a request as in flight.
#[derive(Debug)]
pub(crate) struct InFlight(Arc<Slot>);

impl InFlight {
    /// Keeps the request in flight until the socket has accepted all of a large body.
    pub(crate) fn hold_until_sent(self, body: Body) -> Body {
        if body.size_hint().lower() <= LONG_RESPONSE_BYTES {
            return body;
        }
        Body::new(Guarded { inner: body, in_flight: Arc::new(self) })
    }
}

/// A body, or one of its chunks, that keeps the request in flight. The chunks need their own guard because
/// hyper drops the body as soon as it has buffered the last one.
struct Guarded<T> {
    inner: T,
    in_flight: Arc<InFlight>,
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
        let in_flight = Arc::clone(&self.in_flight);
        let guard = |inner| Bytes::from_owner(Guarded { inner, in_flight });
        Pin::new(&mut self.inner).poll_frame(context).map_ok(|frame| frame.map_data(guard))
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.set_activity(Activity::Idle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_longest_idle_connection_is_evicted() {
        let slots = Slots::new(3);
        let (first, second, third) = (slots.take().await, slots.take().await, slots.take().await);
        drop(first.in_flight(Activity::Authenticated));
        let _served = second.in_flight(Activity::Unauthenticated);
        assert!(slots.try_acquire().is_none());
        // No second connection is evicted while the first is closing.
        assert!(slots.try_acquire().is_none());
        let evicted = [&first, &second, &third].map(|slot| slot.evict.is_cancelled());
        assert_eq!(evicted, [false, false, true]);
        drop(third);
        assert!(slots.try_acquire().is_some());
    }

    #[tokio::test]
    async fn unauthenticated_requests_in_flight_can_be_evicted() {
        let slots = Slots::new(2);
        let (authenticated, anonymous) = (slots.take().await, slots.take().await);
        let _served = (
            authenticated.in_flight(Activity::Authenticated),
            anonymous.in_flight(Activity::Unauthenticated),
        );
        assert!(slots.try_acquire().is_none());
        assert_eq!((authenticated.evict.is_cancelled(), anonymous.evict.is_cancelled()), (false, true));
    }

    #[tokio::test]
    async fn a_new_connection_outlasts_older_unauthenticated_ones() {
        let slots = Slots::new(2);
        let anonymous = slots.take().await;
        let _served = anonymous.in_flight(Activity::Unauthenticated);
        let probe = slots.take().await;
        assert!(slots.try_acquire().is_none());
        assert_eq!((anonymous.evict.is_cancelled(), probe.evict.is_cancelled()), (true, false));
    }

    #[tokio::test]
    async fn an_authenticated_request_finishes_before_eviction() {
        let slots = Slots::new(1);
        let authenticated = slots.take().await;
        let served = authenticated.in_flight(Activity::Authenticated);
        let newcomer = tokio::spawn({
            let slots = Arc::clone(&slots);
            async move { slots.take().await }
        });
        tokio::task::yield_now().await;
        assert!(!authenticated.evict.is_cancelled());
        drop(served);
        authenticated.evicted().await;
        drop(authenticated);
        assert!(!newcomer.await.unwrap().evict.is_cancelled());
    }
}
