//! Collects the unroutable publishes of one batch, so that the node's sample is locked only when the batch ends.

use warren_api::calls::UnroutableRoute;
use warren_api::problems::shortened_name;
use warren_types::{Message, ShortStr};

use crate::client::caller::Caller;
use crate::connections::unroutable::may_have_no_recipient;

/// Maximum number of routes that one batch adds to the sample.
const ROUTES_MAX: usize = 8;

/// Exchanges and routing keys, each with its number of messages.
#[derive(Default)]
pub(in crate::client) struct UnroutableBatch(Vec<(ShortStr, ShortStr, u64)>);

impl UnroutableBatch {
    #[cold]
    pub(in crate::client) fn add(&mut self, message: &Message) {
        let Message { exchange, routing_key, .. } = message;
        if let Some((.., count)) =
            self.0.iter_mut().find(|route| route.0 == *exchange && route.1 == *routing_key)
        {
            *count += 1;
        } else if self.0.len() < ROUTES_MAX && !may_have_no_recipient(message) {
            self.0.push((exchange.clone(), routing_key.clone(), 1));
        }
    }

    pub(in crate::client) fn flush(&mut self, caller: &Caller) {
        for (exchange, key, messages) in std::mem::take(&mut self.0) {
            let (exchange, key) = (exchange.to_string_lossy(), key.to_string_lossy());
            let set_client = |route: &mut UnroutableRoute| set_client(route, caller);
            caller.broker.clients.unroutable.record(&caller.vhost, (&exchange, &key), messages, set_client);
        }
    }
}

fn set_client(route: &mut UnroutableRoute, caller: &Caller) {
    route.user = caller.user.to_string();
    // A publish through the HTTP API has no connection.
    let (name, provided_name) =
        caller.broker.clients.get(caller.connection).map_or_else(Default::default, |entry| {
            let info = entry.info.lock();
            (info.name.clone(), info.user_provided_name.clone())
        });
    let client_id = || (!caller.client_id.is_empty()).then(|| caller.client_id.to_string());
    route.connection = name;
    route.user_provided_name = provided_name.or_else(client_id).map(|name| shortened_name(&name).to_owned());
}
