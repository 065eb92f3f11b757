//! The event exchange, which is the only exchange with a reserved name that a command can create.

use warren_proto::catalogue::{ExchangeKind, ExchangeRecord};
use warren_types::FieldTable;

/// The name of the event exchange.
pub const EVENT_EXCHANGE: &str = "amq.rabbitmq.event";

/// Returns the definition of the event exchange.
#[must_use]
pub fn event_exchange() -> ExchangeRecord {
    ExchangeRecord {
        name: EVENT_EXCHANGE.to_owned(),
        kind: ExchangeKind::Topic,
        durable: true,
        auto_delete: false,
        internal: true,
        arguments: FieldTable::default(),
        hashing: crate::Hashing::default(),
    }
}

#[cfg(test)]
mod tests {
    use warren_proto::catalogue::{Command, Duty, NodeState};
    use warren_types::NodeId;

    use super::*;
    use crate::Catalogue;

    fn accepts(formats: &[u32], exchange: ExchangeRecord) -> bool {
        let mut catalogue = Catalogue::new();
        for (id, log_format) in (1..).map(NodeId).zip(formats.iter().copied()) {
            let (name, address) = (id.to_string(), String::new());
            let duty = Duty::Full;
            let node = NodeState {
                id,
                name,
                address,
                zone: None,
                http_address: None,
                incarnation: 1,
                duty,
                log_format,
            };
            catalogue.nodes.insert(id, node);
        }
        catalogue.apply(&Command::CreateVhost { name: "/".to_owned() }).unwrap();
        catalogue.apply(&Command::DeclareExchange { vhost: "/".to_owned(), exchange }).is_ok()
    }

    #[test]
    fn an_old_log_declares_the_event_exchange_only_from_format_6_on() {
        let (old, new) = (5, 6);
        assert!(accepts(&[new, new], event_exchange()));
        assert!(!accepts(&[new, old], event_exchange()));
        assert!(!accepts(&[], event_exchange()));
        assert!(!accepts(&[new], ExchangeRecord { internal: false, ..event_exchange() }));
    }
}
