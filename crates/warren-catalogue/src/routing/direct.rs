//! The `direct` exchange routes to the bindings whose key equals the routing key (AMQP 0-9-1, section
//! 3.1.3.1).

use std::sync::Arc;

use super::{Target, Targets};
use crate::binding_key::BindingKey;
use crate::lookup::Lookup;

#[derive(Clone, Debug, Default)]
pub(crate) struct Direct(Lookup<Arc<str>, Targets>);

impl Direct {
    pub(super) fn insert(&mut self, key: &BindingKey) {
        self.0.or_default(Arc::clone(&key.routing_key)).add(&key.target);
    }

    pub(super) fn remove(&mut self, key: &BindingKey) {
        if let Some(targets) = self.0.get_mut(&key.routing_key) {
            targets.remove(&key.target);
            if targets.is_empty() {
                self.0.remove(&key.routing_key);
            }
        }
    }

    pub(super) fn visit<'a>(&'a self, routing_key: &str, found: &mut impl FnMut(&'a Target)) {
        if let Some(targets) = self.0.get(routing_key) {
            targets.visit(found);
        }
    }
}
