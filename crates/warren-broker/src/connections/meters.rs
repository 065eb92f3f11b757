//! Ties a node's counters to the lifetime of an exchange. Those of a virtual host follow its default exchange.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::RwLock;
use warren_raft::CatalogueHandle;

/// The counters of one exchange. An exchange that is deleted and declared again gets new ones.
#[derive(Debug)]
pub(crate) struct Meter<T> {
    pub(crate) vhost: Arc<str>,
    exchange: Weak<str>,
    pub(crate) counters: T,
}

impl<T> Meter<T> {
    /// Returns whether the exchange is gone.
    pub(crate) fn is_deleted(&self) -> bool {
        self.exchange.strong_count() == 0
    }
}

/// Meters by the address of their exchange's identity, which the meter's weak reference keeps from being reused.
#[derive(Debug, Default)]
pub(crate) struct Meters<T>(RwLock<HashMap<usize, Arc<Meter<T>>>>);

impl<T: Default> Meters<T> {
    /// Returns an exchange's meter, or `None` if the exchange does not exist.
    pub(crate) fn of(
        &self,
        catalogue: &CatalogueHandle,
        vhost: &Arc<str>,
        name: &str,
    ) -> Option<Arc<Meter<T>>> {
        let exchange = Arc::downgrade(catalogue.read().exchange_identity(vhost, name)?);
        let key = exchange.as_ptr().addr();
        if let Some(meter) = self.0.read().get(&key) {
            return Some(Arc::clone(meter));
        }
        let create = || Arc::new(Meter { vhost: Arc::clone(vhost), exchange, counters: T::default() });
        Some(Arc::clone(self.0.write().entry(key).or_insert_with(create)))
    }

    /// Like [`Self::of`], but does not create the meter.
    pub(crate) fn find(&self, catalogue: &CatalogueHandle, vhost: &str, name: &str) -> Option<Arc<Meter<T>>> {
        let exchange = Arc::downgrade(catalogue.read().exchange_identity(vhost, name)?);
        self.0.read().get(&exchange.as_ptr().addr()).cloned()
    }

    /// Returns the meters of the exchanges that exist, each with the exchange's name.
    pub(crate) fn list(&self, catalogue: &CatalogueHandle) -> Vec<(String, Arc<Meter<T>>)> {
        let meters: Vec<_> = self.0.read().values().cloned().collect();
        let named = meters.into_iter().filter_map(|meter| {
            let exchange = meter.exchange.upgrade()?;
            let is_current =
                Arc::ptr_eq(catalogue.read().exchange_identity(&meter.vhost, &exchange)?, &exchange);
            is_current.then(|| (exchange.to_string(), meter))
        });
        named.collect()
    }

    /// Frees the meters of deleted exchanges.
    pub(crate) fn prune(&self) {
        let mut meters = self.0.write();
        meters.retain(|_, meter| !meter.is_deleted());
        let capacity = 2 * meters.len();
        meters.shrink_to(capacity);
    }
}
