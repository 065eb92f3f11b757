//! Applies the node's interceptors to a client's messages, before they are routed.

use warren_message::Interceptors;
use warren_types::{Feature, Message};

use crate::audit::Protocol;
use crate::clock;
use crate::context::Broker;

/// The interceptors of one client. By default there are none.
#[derive(Default)]
pub(crate) struct Interception {
    interceptors: Interceptors,
    /// Whether every node is known to read the resulting messages.
    is_supported: bool,
}

impl Interception {
    pub(crate) fn new(broker: &Broker, protocol: Protocol) -> Self {
        let interceptors = Interceptors {
            timestamp: broker.config().set_header_timestamp,
            routing_node: broker.config().set_header_routing_node,
            is_mqtt: protocol == Protocol::Mqtt,
        };
        Self { interceptors, is_supported: false }
    }

    pub(crate) fn apply(&mut self, broker: &Broker, message: &mut Message) {
        if !self.interceptors.is_enabled() {
            return;
        }
        self.is_supported = self.is_supported || broker.catalogue().read().supports(Feature::Interceptors);
        if self.is_supported {
            self.interceptors.apply(message, clock::now(), &broker.config().node_name);
        }
    }
}
