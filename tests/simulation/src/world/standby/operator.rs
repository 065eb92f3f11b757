//! Sends an operator's requests to the nodes while the simulation runs.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use warren_broker::admin::{AdminError, Operator, Role, StandbyStatus};

use super::{Region, STEP_TIMEOUT_MS, StandbyRun, Step};
use crate::standby::Ledger;

/// The pause before a failed request is repeated.
pub(super) const RETRY_INTERVAL_MS: u64 = 100;

/// A request in flight. The channel closes if the node's process ends.
pub(super) type Request<T> = oneshot::Receiver<Result<T, AdminError>>;

impl StandbyRun {
    /// Sends a request to a random node, preferably one that is running.
    pub(super) fn send<T, F>(
        &mut self,
        region: Region,
        request: impl FnOnce(Arc<Operator>) -> F,
    ) -> Request<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let machines = region.hosts().filter_map(|host| self.world.machines.get(host - 1));
        let running: Vec<_> = machines
            .filter(|machine| {
                machine.node().is_some() && !self.world.paused_until.contains_key(&machine.host)
            })
            .collect();
        let (sender, response) = oneshot::channel();
        if let Some(machine) = running.get(self.rng.index(running.len())) {
            machine.with_admin(|admin| {
                let request = request(admin);
                async move { drop(sender.send(request.await)) }
            });
        }
        response
    }

    /// Waits for a response. A request is never abandoned, because it could take effect in a later step.
    pub(super) fn await_response<T>(
        &mut self,
        what: &str,
        mut request: Request<T>,
    ) -> Step<Result<T, AdminError>> {
        let mut response = Err(AdminError::Unavailable("the node is down".to_owned()));
        self.wait_until(&format!("the response to '{what}'"), |_| match request.try_recv() {
            Ok(received) => {
                response = received;
                true
            }
            Err(error) => error == TryRecvError::Closed,
        })?;
        if let Err(error) = &response {
            self.world.trace.record(format_args!("failed to {what}: {error}"));
        }
        Ok(response)
    }

    /// Repeats a request until it succeeds.
    pub(super) fn retry<T, F>(
        &mut self,
        region: Region,
        what: &str,
        request: impl Fn(Arc<Operator>) -> F,
    ) -> Step<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let response = self.retry_unless(region, what, request, |_| false)?;
        response.ok_or_else(|| format!("failed to {what}"))
    }

    /// Repeats a request until it succeeds, or until `is_done` shows that an attempt without a response took effect.
    pub(super) fn retry_unless<T, F>(
        &mut self,
        region: Region,
        what: &str,
        request: impl Fn(Arc<Operator>) -> F,
        is_done: impl Fn(&Self) -> bool,
    ) -> Step<Option<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let deadline = self.now_ms() + STEP_TIMEOUT_MS;
        loop {
            let sent = self.send(region, &request);
            match self.await_response(what, sent)? {
                Ok(response) => return Ok(Some(response)),
                Err(error) if self.now_ms() >= deadline => {
                    return Err(format!("stuck: failed to {what}: {error}"));
                }
                Err(_) => self.sleep(RETRY_INTERVAL_MS),
            }
            if is_done(self) {
                return Ok(None);
            }
        }
    }

    pub(super) fn status(&mut self, region: Region) -> Step<StandbyStatus> {
        let status =
            self.retry(region, "get the status", |admin| async move { Ok(admin.standby_status().await) })?;
        if (status.role, status.epoch) == (Role::Standby, self.epoch) {
            self.known_cut = self.known_cut.max(status.last_cut);
        }
        Ok(status)
    }

    pub(super) fn await_status(
        &mut self,
        region: Region,
        what: &str,
        condition: impl Fn(&StandbyStatus) -> bool,
    ) -> Step<StandbyStatus> {
        let deadline = self.now_ms() + STEP_TIMEOUT_MS;
        loop {
            let status = self.status(region)?;
            if condition(&status) {
                self.world.trace.record(format_args!("{status:?}"));
                return Ok(status);
            }
            if self.now_ms() >= deadline {
                return Err(format!("stuck: timed out waiting for {what}: {status:?}"));
            }
            self.sleep(RETRY_INTERVAL_MS / 2);
        }
    }

    /// Waits until the standby has everything that is confirmed by now.
    pub(super) fn await_catch_up(&mut self) -> Step<StandbyStatus> {
        let (epoch, now) = (self.epoch, Ledger::now());
        let status = self.await_status(self.standby, "the standby to catch up", |status| {
            (status.role, status.epoch) == (Role::Standby, epoch) && status.last_cut > Some(now)
        })?;
        let earlier = self.known_snapshots.replace(status.snapshots);
        let counter = if earlier.is_some() { "LaterSnapshots" } else { "FirstSnapshots" };
        self.workload.ledger().count(counter, status.snapshots.saturating_sub(earlier.unwrap_or(0)));
        Ok(status)
    }

    pub(super) fn verify(&mut self) -> Step {
        let result =
            self.retry(self.standby, "verify", |admin| async move { admin.standby_verify().await })?;
        if result.definitions_differ || !result.differing_shards.is_empty() {
            return Err(format!("verify: the clusters differ: {result:?}"));
        }
        // The backlog is only consumed at the end.
        if result.messages == 0 {
            return Err(format!("verify: no message was compared: {result:?}"));
        }
        self.count("Verifications");
        Ok(())
    }

    pub(super) fn add_shard(&mut self) -> Step {
        // The count is unknown while all nodes are down.
        let deadline = self.now_ms() + STEP_TIMEOUT_MS;
        while self.world.shard_count() == 0 && self.now_ms() < deadline {
            self.sleep(RETRY_INTERVAL_MS);
        }
        let total = self.world.shard_count() + 1;
        self.retry(self.primary, "add a shard", |admin| async move { admin.set_shard_count(total).await })?;
        self.count("AddedShards");
        Ok(())
    }
}
