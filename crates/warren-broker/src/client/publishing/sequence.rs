//! Lets a connection pipeline publishes of which none may be stored after a refused one. The client asks for that with
//! [`warren_types::STOP_AT_REFUSAL_PROPERTY`].
//!
//! Hosts decide about each publish separately. So a publish that a length limit may refuse holds back the later ones
//! until it is confirmed, and all publishes after a refusal are nacked. A limit that is set while publishes are in flight
//! does not hold those back.

use std::sync::Arc;

use tokio::sync::oneshot;
use warren_catalogue::Catalogue;
use warren_types::{Overflow, PublishToken};

use super::router::Route;

#[derive(Debug, Default)]
pub(crate) struct Sequence {
    is_stopped: bool,
    /// The publish in flight that may be refused, and the sender that is dropped when its outcome is known.
    awaited: Option<(PublishToken, Option<oneshot::Sender<()>>)>,
    /// The latest route, the revision at which it was checked, and whether one of its queues may refuse a publish.
    checked: Option<(Arc<Route>, u64, bool)>,
}

impl Sequence {
    /// Whether a publish has been refused.
    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }

    /// Whether the next publish must wait for [`Self::outcome`].
    pub(super) fn must_wait(&self) -> bool {
        self.awaited.is_some()
    }

    /// Completes when the next publish need not wait any longer.
    pub(in crate::client) fn outcome(&mut self) -> impl Future<Output = ()> + Send + use<> {
        let (sender, receiver) = oneshot::channel();
        if let Some((_, waiter)) = &mut self.awaited {
            *waiter = Some(sender);
        }
        async move { drop(receiver.await) }
    }

    pub(super) fn on_routed(&mut self, token: PublishToken, route: &Arc<Route>, catalogue: &Catalogue) {
        let revision = catalogue.revision();
        self.checked.take_if(|(known, at, _)| !Arc::ptr_eq(known, route) || *at != revision);
        let (_, _, may_refuse) = self.checked.get_or_insert_with(|| {
            let mut queues = route.queues().filter_map(|id| catalogue.queue_by_id(id));
            let may_refuse = queues.any(|spec| catalogue.queue_settings(spec).overflow != Overflow::DropHead);
            (Arc::clone(route), revision, may_refuse)
        });
        if *may_refuse && token.number != 0 {
            self.awaited = Some((token, None));
        }
    }

    /// Records that these publishes are no longer in flight.
    pub(super) fn on_finished(&mut self, tokens: &[PublishToken]) {
        self.awaited.take_if(|(awaited, _)| tokens.contains(awaited));
    }
}
