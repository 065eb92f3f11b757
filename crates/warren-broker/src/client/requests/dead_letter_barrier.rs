//! Makes a client's own dead letters visible to its next request. A client may reject a message and then
//! immediately look for it in the dead-letter queue. RabbitMQ does not guarantee that this works, but it is
//! fast enough that clients rely on it. Before a request that inspects a queue, the connection therefore
//! waits briefly until the queues that may have dead-lettered its messages report that the dead letters have
//! arrived.

use std::sync::Arc;
use std::time::Duration;

use warren_catalogue::queue_settings;
use warren_proto::session::SessionRequest;
use warren_types::link::LinkRequest;
use warren_types::request::Request;
use warren_types::{DeliveryRef, QueueHost, QueueId};

use crate::client::publishing::router::Route;
use crate::context::Broker;

/// Maximum number of routes and queues that are remembered between requests.
const TRACKED_MAX: usize = 16;
/// The maximum time that a request waits. A limit is needed because a queue that dead-letters constantly
/// always has dead letters in flight.
const TIMEOUT: Duration = Duration::from_millis(250);

/// Tracks the queues that may have dead-lettered this connection's messages since the last wait.
#[derive(Default)]
pub(crate) struct DeadLetterBarrier {
    /// The routes that the connection has published to.
    routes: Vec<Arc<Route>>,
    /// The queues whose deliveries the connection has rejected.
    queues: Vec<(QueueHost, QueueId)>,
}

impl DeadLetterBarrier {
    pub(crate) fn published(&mut self, route: &Arc<Route>) {
        let known = |known: &Arc<Route>| Arc::ptr_eq(known, route);
        if !self.routes.last().is_some_and(known)
            && self.routes.len() < TRACKED_MAX
            && !self.routes.iter().any(known)
        {
            self.routes.push(Arc::clone(route));
        }
    }

    pub(in crate::client) fn rejected(&mut self, delivery: &DeliveryRef) {
        let queue = (delivery.host, delivery.queue);
        if self.queues.len() < TRACKED_MAX && !self.queues.contains(&queue) {
            self.queues.push(queue);
        }
    }

    /// Clears the tracked queues and returns those that have a dead-letter exchange.
    fn take(&mut self, broker: &Broker) -> Vec<(QueueHost, QueueId)> {
        let mut queues = std::mem::take(&mut self.queues);
        for route in self.routes.drain(..) {
            for (host, ids) in &route.targets {
                queues.extend(ids.iter().map(|id| (*host, *id)));
            }
        }
        if queues.is_empty() {
            return queues;
        }
        queues.sort_unstable();
        queues.dedup();
        let catalogue = broker.catalogue().read();
        queues.retain(|(_, id)| {
            let arguments = catalogue.queue_by_id(*id).map(|spec| catalogue.effective_arguments(spec));
            arguments.is_some_and(|arguments| queue_settings(&arguments).dead_letter_exchange.is_some())
        });
        queues.truncate(TRACKED_MAX);
        queues
    }

    /// Waits for in-flight dead letters to arrive if the request inspects the contents of a queue.
    pub(in crate::client) fn before(
        &mut self,
        request: &Request,
        broker: &Arc<Broker>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let queues = match request {
            Request::Get(_) | Request::QueueDeclare(_) | Request::QueuePurge(_) | Request::QueueDelete(_) => {
                self.take(broker)
            }
            Request::Link(request)
                if matches!(**request, LinkRequest::DescribeQueue(_) | LinkRequest::DescribeDeclared(_)) =>
            {
                self.take(broker)
            }
            Request::Link(_)
            | Request::ExchangeDeclare(_)
            | Request::ExchangeDelete(_)
            | Request::ExchangeBind(_)
            | Request::ExchangeUnbind(_)
            | Request::QueueBind(_)
            | Request::QueueUnbind(_)
            | Request::Consume(_)
            | Request::Cancel(_)
            | Request::Recover(_)
            | Request::TxCommit(_)
            | Request::UpdateSecret(_) => Vec::new(),
        };
        let broker = Arc::clone(broker);
        async move {
            if queues.is_empty() {
                return;
            }
            let told =
                queues.into_iter().map(|(host, queue)| {
                    let session = broker.session(host);
                    async move {
                        session.ask(SessionRequest::Info { queue, uses: false, after_deaths: true }).await
                    }
                });
            // After the timeout, the request proceeds without the missing responses.
            let _late = tokio::time::timeout(TIMEOUT, futures_util::future::join_all(told)).await;
        }
    }
}
