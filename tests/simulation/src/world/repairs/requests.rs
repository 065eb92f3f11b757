//! An operator who changes the numbers of copies. Each request goes to a random node once, and may fail.

use std::sync::Arc;

use warren_broker::admin::{AdminError, Operator, QueueCopiesChange};
use warren_types::{AMQPValue, FieldTable};

use crate::world::World;

/// How long the last requests may take.
const REQUEST_TIMEOUT_MS: u64 = 60_000;
/// The prefix of the queues that exist only to ask for copies.
const PREFIX: &str = "copies-";

impl World {
    pub(super) fn change_cluster_copies(&mut self) {
        let present = self.best_informed().map(|admin| admin.copies());
        let lowest = if self.repairs.may_lose_nodes { 3 } else { 1 };
        let others = Vec::from_iter((lowest..=5).filter(|copies| Some(*copies) != present));
        let Some(copies) = others.get(self.rng.index(others.len())).copied() else { return };
        self.request("CopyChanges", format!("{copies} copies"), |admin| async move {
            admin.set_copies(copies).await
        });
    }

    /// Declares a queue that asks for more copies, deletes one, or raises the number of any queue.
    pub(super) fn change_queue_copies(&mut self) {
        let queues = self.best_informed().map(|admin| admin.queue_specs(Some("/"))).unwrap_or_default();
        let mut names = Vec::from_iter(queues.iter().map(|queue| queue.name.to_string()));
        names.sort();
        let (own, any) = (names.iter().find(|name| name.starts_with(PREFIX)), self.rng.index(names.len()));
        let copies = self.rng.of([4, 5, 5, 7]);
        if let Some(name) = own.filter(|_| self.rng.chance_permille(750)).cloned() {
            self.request("WithdrawnCopyRequests", format!("deleting {name}"), |admin| async move {
                admin.delete_queue("/", &name, false, false).await
            });
        } else if let Some(name) = names.get(any).filter(|_| self.rng.chance_permille(250)).cloned() {
            self.request("CopyRequests", format!("{copies} copies of {name}"), |admin| async move {
                admin.change_queue_copies("/", &name, QueueCopiesChange::RaiseTo(copies)).await
            });
        } else {
            self.repairs.declared_queues += 1;
            let name = format!("{PREFIX}{}", self.repairs.declared_queues);
            let mut arguments = FieldTable::default();
            arguments.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
            arguments.insert("x-quorum-initial-group-size".into(), AMQPValue::LongLongInt(copies.into()));
            self.request("CopyRequests", format!("declaring {name} with {copies} copies"), |admin| async move {
                admin.declare_queue("/", &name, true, false, arguments).await.map(drop)
            });
        }
    }

    pub(super) fn await_requests(&mut self) {
        if !self.until(REQUEST_TIMEOUT_MS, |world| Arc::strong_count(&world.repairs.granted) == 1) {
            self.history.violation(format_args!("stuck: a request for copies has no response"));
        }
    }

    fn request<F>(&mut self, counter: &'static str, what: String, send: impl FnOnce(Arc<Operator>) -> F)
    where
        F: Future<Output = Result<(), AdminError>> + Send + 'static,
    {
        self.faults += 1;
        let index = self.rng.index(self.reachable_machines().count());
        let Some(machine) = self.reachable_machines().nth(index) else { return };
        let (trace, granted) = (self.trace.clone(), Arc::clone(&self.repairs.granted));
        machine.with_admin(|admin| {
            let response = send(admin);
            async move {
                let result = response.await;
                trace.record(format_args!("{what}: {result:?}"));
                granted.lock().extend(result.ok().map(|()| counter));
            }
        });
    }
}
