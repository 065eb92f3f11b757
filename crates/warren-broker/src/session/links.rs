//! Reports to protocols with links the length of a consumer's queue, and the queue that rejected a publish.

use warren_catalogue::queue_settings;
use warren_proto::session::{LeaderFrame, SessionRequest, SessionResponse};
use warren_types::link::LinkEvent;
use warren_types::{Overflow, RequestId, SubscriptionId};

use super::SessionTask;
use crate::connections::registry::ClientEvent;

impl SessionTask {
    pub(super) fn query_available(&mut self, subscription: SubscriptionId) {
        let Some(consumer) = self.consumers.get(&subscription) else { return };
        let info = SessionRequest::Info { queue: consumer.subscribe.queue, uses: false, after_deaths: false };
        self.next_request += 1;
        self.queries.insert(RequestId(self.next_request), subscription);
        self.home.send_request(RequestId(self.next_request), info, &mut self.outputs);
    }

    pub(super) fn report_available(&self, subscription: SubscriptionId, response: &SessionResponse) {
        let available = if let SessionResponse::Info(counts) = response { counts.ready } else { 0 };
        self.report_to(subscription, LinkEvent::Available(subscription, available));
    }

    pub(super) fn report_to(&self, subscription: SubscriptionId, event: LinkEvent) {
        if let Some(consumer) = self.consumers.get(&subscription) {
            let _gone = consumer.mailbox.push(ClientEvent::Link(event));
        }
    }

    /// Names the full queue to the publishers that `frame` rejects. Call it before the frame is handled. The leader
    /// does not say which queue is full, so of several destinations this is the first that can reject messages.
    pub(super) fn report_overflows(&self, frame: &LeaderFrame) {
        let LeaderFrame::Confirmed { rejected, .. } = frame else { return };
        for (token, queues) in rejected.iter().filter_map(|seq| self.home.unconfirmed_publish(*seq)) {
            let client = self.sessions.clients.get(token.connection);
            let Some(client) = client.filter(|client| token.number != 0 && client.uses_links()) else {
                continue;
            };
            let catalogue = self.sessions.cluster.catalogue().read();
            let mut specs = queues.iter().filter_map(|queue| catalogue.queue_by_id(*queue));
            let rejects = |arguments| queue_settings(&arguments).overflow != Overflow::DropHead;
            if let Some(spec) = specs.find(|spec| rejects(catalogue.effective_arguments(spec))) {
                let _gone =
                    client.mailbox.push(ClientEvent::Link(LinkEvent::Overflowed(token, spec.name.clone())));
            }
        }
    }
}
