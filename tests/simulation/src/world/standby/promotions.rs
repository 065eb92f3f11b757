//! The kinds of promotion. Each leaves a primary and a standby behind.

use warren_broker::admin::{AdminError, Promotion, Role, Stage};

use super::operator::{RETRY_INTERVAL_MS, Request};
use super::{STEP_TIMEOUT_MS, StandbyRun, Step};

/// How the standby loses its primary before a forced promotion.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Disaster {
    PrimaryDies,
    /// The primary continues to serve the clients that reach it.
    Partition,
}

impl StandbyRun {
    pub(super) fn promote_somehow(&mut self) -> Step {
        match self.rng.range(0, if self.has_other_workloads() { 9 } else { 20 }) {
            0..3 => self.promote_planned(),
            3..6 => self.interrupt_planned(),
            6..9 => self.abort_planned(),
            9..11 => self.force_during_planned(),
            11..16 => self.force(Disaster::PrimaryDies),
            _ => self.force(Disaster::Partition),
        }
    }

    /// Swaps the roles once or twice, and checks that the former primary needs no copy.
    pub(super) fn swap_without_faults(&mut self) -> Step {
        for swap in 0..self.rng.of([1, 2]) {
            self.promote_planned()?;
            let status = self.await_catch_up()?;
            // A small log may be purged before the new standby's first request.
            if !self.has_small_log {
                if status.snapshots > 0 {
                    return Err(format!("snapshot: the former primary needed a copy: {status:?}"));
                }
                self.count(if swap == 0 { "SwapsWithoutCopy" } else { "SwapsBackWithoutCopy" });
            }
        }
        Ok(())
    }

    fn promote_planned(&mut self) -> Step {
        let request = self.request_promotion(Promotion::Planned);
        self.complete_planned(request)
    }

    /// Crashes nodes during a planned promotion, and resumes it.
    fn interrupt_planned(&mut self) -> Step {
        let request = self.start_planned()?;
        let region = if self.rng.chance_permille(600) { self.standby } else { self.primary };
        if !self.is_promoted() {
            self.count("InterruptedPromotions");
        }
        self.crash_some(region);
        self.complete_planned(request)
    }

    fn abort_planned(&mut self) -> Step {
        let request = self.start_planned()?;
        let is_severed = self.rng.chance_permille(600);
        if is_severed {
            self.sever_link();
        }
        let abort = self.send(self.standby, |admin| async move { admin.standby_abort(false).await });
        if self.await_response("abort", abort)?.is_err() {
            self.count("FailedAborts");
            self.restore_link();
            return self.complete_planned(request);
        }
        if self.await_response("promote", request)?.is_ok() {
            return Err("abort: both the promotion and its abort succeeded".to_owned());
        }
        self.count("Aborts");
        // From here on the next epoch is a violation.
        self.is_promoting = false;
        if is_severed && self.rng.chance_permille(500) {
            let forced = self.retry_unless(
                self.primary,
                "abort on the primary",
                |admin| async move { admin.standby_abort(true).await },
                |run| run.all_have_role(run.primary, Role::Primary),
            )?;
            self.workload.ledger().count("AbortsOnPrimary", forced.is_some().into());
        }
        self.restore_link();
        self.wait_until("the primary to serve again", |run| {
            run.all_have_role(run.primary, Role::Primary) && run.has_clients(run.primary)
        })
    }

    /// Loses the primary during a planned promotion.
    fn force_during_planned(&mut self) -> Step {
        let request = self.start_planned()?;
        self.count("DisastersDuringPromotion");
        self.kill_primary();
        let forced = self.request_promotion(Promotion::Forced);
        let is_promoted = self.complete_promotion(Promotion::Forced, forced)?;
        drop(self.await_response("promote", request)?);
        if !is_promoted {
            return self.recover_without_promotion();
        }
        let epoch = self.epoch + 1;
        let status = self.await_status(self.standby, "the new epoch", |status| status.epoch == epoch)?;
        if status.stage == Stage::AwaitingRejoin {
            return self.fail_back(Disaster::PrimaryDies);
        }
        // The planned promotion was past its point of no return.
        self.revive(self.primary);
        self.finish_planned()
    }

    fn force(&mut self, disaster: Disaster) -> Step {
        if self.rng.chance_permille(850) {
            self.skew_cuts()?;
        }
        self.status(self.standby)?;
        match disaster {
            Disaster::PrimaryDies => self.kill_primary(),
            Disaster::Partition => self.sever_link(),
        }
        self.workload.set_rush_host(None);
        self.sleep_up_to(400);
        let request = self.request_promotion(Promotion::Forced);
        if self.rng.chance_permille(250) {
            self.sleep_up_to(80);
            if !self.is_promoted() {
                self.count("InterruptedForcedPromotions");
            }
            self.crash_some(self.standby);
        }
        if self.complete_promotion(Promotion::Forced, request)? {
            self.fail_back(disaster)
        } else {
            self.recover_without_promotion()
        }
    }

    /// Records a forced promotion, brings the former primary back, and rejoins it.
    fn fail_back(&mut self, disaster: Disaster) -> Step {
        let epoch = self.epoch + 1;
        let status = self.await_status(self.standby, "the promoted cut", |status| {
            (status.role, status.epoch) == (Role::Primary, epoch) && status.last_cut.is_some()
        })?;
        let Some(cut) = status.last_cut.filter(|cut| Some(*cut) >= self.known_cut) else {
            return Err(format!(
                "cut: the standby had reported {:?}, but promoted {status:?}",
                self.known_cut
            ));
        };
        self.workload.ledger().record_forced_promotion(self.epoch, cut);
        self.swap_regions();
        self.sleep_up_to(600);
        match disaster {
            Disaster::PrimaryDies => {
                self.count("ForcedAfterDeath");
                self.restart_former_primary()?;
            }
            Disaster::Partition if self.rng.chance_permille(700) => {
                self.count("ForcedInPartition");
                self.restore_link();
                self.await_fencing()?;
                self.count("FencedByLink");
            }
            Disaster::Partition => {
                self.count("ForcedInPartition");
                self.count("FencedByOperator");
            }
        }
        self.rejoin()?;
        self.restore_link();
        // Otherwise the next promotion may meet an incomplete copy.
        if self.rng.chance_permille(700) {
            self.await_catch_up()?;
        }
        Ok(())
    }

    fn restart_former_primary(&mut self) -> Step {
        // A starting node asks its peer for the epoch. Without faults it gets a response, and so never serves.
        let must_refuse = self.is_healthy_except(self.standby);
        if must_refuse {
            self.fault_times_ms.clear();
            self.standby.hosts().for_each(|host| self.workload.ledger().set_refusing(host, true));
        }
        self.revive(self.standby);
        self.await_fencing()?;
        self.count(if must_refuse { "FencedAtStartup" } else { "FencedByLink" });
        Ok(())
    }

    fn await_fencing(&mut self) -> Step {
        self.wait_until("the former primary to stop serving", |run| {
            run.all_have_role(run.standby, Role::Fenced) && !run.has_clients(run.standby)
        })
    }

    /// Ends a disaster in which the standby had no complete copy to promote.
    fn recover_without_promotion(&mut self) -> Step {
        self.count("RefusedPromotions");
        self.is_promoting = false;
        self.revive(self.primary);
        self.restore_link();
        self.await_catch_up().map(drop)
    }

    fn request_promotion(&mut self, promotion: Promotion) -> Request<()> {
        self.world.trace.record(format_args!("promoting nodes {:?}: {promotion:?}", self.standby.hosts()));
        self.is_promoting = true;
        self.standby.hosts().for_each(|host| self.workload.ledger().set_epoch(host, self.epoch + 1));
        self.send(self.standby, |admin| async move { admin.standby_promote(promotion).await })
    }

    /// Requests a planned promotion, and returns at a random point of it.
    fn start_planned(&mut self) -> Step<Request<()>> {
        let request = self.request_promotion(Promotion::Planned);
        if self.rng.chance_permille(800) {
            let deadline = self.now_ms() + 1500;
            self.wait_until("the primary to yield", |run| {
                run.has_role(run.primary, Role::Yielding, run.epoch) || run.now_ms() >= deadline
            })?;
        }
        let max_ms = self.rng.of([20, 100, 400]);
        self.sleep_up_to(max_ms);
        Ok(request)
    }

    fn complete_planned(&mut self, request: Request<()>) -> Step {
        self.complete_promotion(Promotion::Planned, request)?;
        self.finish_planned()
    }

    fn finish_planned(&mut self) -> Step {
        self.count("PlannedPromotions");
        self.swap_regions();
        self.wait_until("the former primary to follow", |run| {
            run.has_role(run.standby, Role::Standby, run.epoch)
        })
    }

    /// Repeats a promotion until the standby is the primary. Returns false if a forced promotion is refused because the
    /// standby has no complete copy yet.
    fn complete_promotion(&mut self, promotion: Promotion, mut request: Request<()>) -> Step<bool> {
        let deadline = self.now_ms() + STEP_TIMEOUT_MS;
        loop {
            let Err(error) = self.await_response("promote", request)? else {
                // The node may have crashed since its response.
                self.wait_until("the new epoch", |run| run.is_promoted())?;
                return Ok(true);
            };
            self.sleep(RETRY_INTERVAL_MS);
            if self.is_promoted() {
                return Ok(true);
            }
            if promotion == Promotion::Forced
                && matches!(error, AdminError::Refused(_))
                && self.status(self.standby)?.stage == Stage::Copying
                && self.known_cut.is_none()
            {
                return Ok(false);
            }
            if self.now_ms() >= deadline {
                return Err(format!("stuck: failed to promote: {error}; {:?}", self.status(self.standby)?));
            }
            self.count("RepeatedPromotionRequests");
            request = self.request_promotion(promotion);
        }
    }

    pub(super) fn is_promoted(&self) -> bool {
        self.has_role(self.standby, Role::Primary, self.epoch + 1)
    }

    fn swap_regions(&mut self) {
        std::mem::swap(&mut self.primary, &mut self.standby);
        self.world.serving = self.primary.hosts();
        self.epoch += 1;
        self.is_promoting = false;
        self.known_cut = None;
        self.known_snapshots = None;
    }
}
