//! The state machine of the standby's coordinator: what to fetch next, and whether to promote.
//!
//! Its durable state is a [`Progress`], which the caller stores with every batch before it acts on it. A planned
//! promotion has one point of no return, the stored [`Outcome`]. Until then it can be aborted, and afterwards any
//! coordinator completes it.

use warren_proto::standby::{
    Cursor, Cut, Divergence, Fetch, Fetched, Outcome, Pairing, Progress, Report, Stage, StreamEnds,
    Succession,
};

use crate::time::Timestamp;

/// How long a planned promotion waits for the standby to catch up, before it affects the primary.
const CATCH_UP_MAX_MS: u64 = 10_000;
/// The lag below which the standby counts as caught up.
const CAUGHT_UP_MS: u64 = 1_000;
/// How long the primary may stay without clients before a planned promotion is aborted.
const DRAIN_MAX_MS: u64 = 20_000;
/// How long after a response the primary counts as connected.
const CONNECTED_MS: u64 = 3_000;
/// The difference between the clusters' clocks that is reported. Expiry after a promotion is off by as much.
const CLOCK_SKEW_MAX_MS: u64 = 10_000;
/// The size of a response before compression, and the size to which a slow link reduces it. One large entry may exceed it.
pub const RESPONSE_BYTES: u64 = 8 << 20;
const RESPONSE_MIN_BYTES: u64 = 256 << 10;
/// The duration of a request above which responses shrink, so that they arrive well within their timeout.
const SLOW_REQUEST_MS: u64 = 30_000;

const REVERTED: &str = "replication is stopped, because the primary's log has gone backwards, as after a revert to a \
     disk snapshot; to keep the standby's data, run `warren standby promote --force` on it, or else rebuild it";

/// What the coordinator must do about a promotion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Nothing for now.
    Continue,
    /// Store the progress.
    Store,
    /// Store the progress, and report that the planned promotion has failed for this reason.
    Abort(String),
}

/// The coordinator's state.
#[derive(Clone, Debug)]
pub struct Follower {
    epoch: u64,
    progress: Progress,
    /// When the current step of a planned promotion times out, in monotonic time.
    deadline: Option<i64>,
    /// When the requests were sent that sampled the target and the last cut.
    target_requested: Timestamp,
    last_cut_requested: Timestamp,
    /// The last attempt that the primary has reported.
    primary_attempt: u64,
    last_response: Option<Timestamp>,
    error: String,
    /// The least difference between the clusters' clocks that explains the time of the newest cut.
    clock_skew_ms: u64,
    /// Why the primary has refused to yield.
    refusal: Option<String>,
    budget_bytes: u64,
}

impl Follower {
    /// Creates the state from the last stored progress, or else from the pairing.
    #[must_use]
    pub fn new(pairing: &Pairing, stored: Option<Progress>, now: Timestamp) -> Self {
        let progress = stored.unwrap_or_else(|| initial_progress(pairing.succession.as_ref(), now));
        let deadline = is_odd(progress.attempt).then_some(now.deadline(DRAIN_MAX_MS));
        Self {
            epoch: pairing.epoch,
            target_requested: now.convert_stored(progress.target_requested_ms),
            last_cut_requested: now.convert_stored(progress.last_cut_requested_ms),
            progress,
            deadline,
            primary_attempt: 0,
            last_response: None,
            error: String::new(),
            clock_skew_ms: 0,
            refusal: None,
            budget_bytes: RESPONSE_BYTES,
        }
    }

    /// Returns the state to store.
    #[must_use]
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Whether a planned promotion is waiting for the primary, or the primary has yet to learn of its abort.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        self.deadline.is_some() || self.has_unsent_abort()
    }

    /// Whether the primary may still be waiting for a promotion that was aborted.
    #[must_use]
    pub fn has_unsent_abort(&self) -> bool {
        !is_odd(self.progress.attempt) && self.primary_attempt < self.progress.attempt
    }

    /// Returns the next request. The caller adds what it knows of its cluster.
    #[must_use]
    pub fn fetch(&self, now: Timestamp) -> Fetch {
        Fetch {
            epoch: self.epoch,
            cursors: self.progress.cursors.clone(),
            target: self.progress.target.clone(),
            attempt: self.progress.attempt,
            report: Some(self.report(now)),
            // A log cannot go backwards without interrupting replication.
            checks_history: !self.error.is_empty() || !self.is_connected(now),
            reverted: self.progress.reverted.clone(),
            marks: self.progress.marks.clone(),
            budget_bytes: self.budget_bytes,
            ..Fetch::default()
        }
    }

    /// Adapts the size of responses to the duration of a request, whether it has succeeded or not.
    pub fn on_request_ended(&mut self, duration_ms: u64) {
        if duration_ms > SLOW_REQUEST_MS {
            self.budget_bytes = RESPONSE_MIN_BYTES.max(self.budget_bytes / 4);
        } else if duration_ms < SLOW_REQUEST_MS / 4 && self.error.is_empty() {
            self.budget_bytes = RESPONSE_BYTES.min(self.budget_bytes * 2);
        }
    }

    /// Advances by a response with `items` items, whose request was sent at `requested`.
    pub fn on_fetched(&mut self, fetched: &Fetched, items: usize, requested: Timestamp, now: Timestamp) {
        (self.last_response, self.primary_attempt) = (Some(now), fetched.attempt.min(u32::MAX.into()));
        self.error = if fetched.reverted.is_empty() { String::new() } else { REVERTED.to_owned() };
        self.refusal = Some(fetched.refusal.clone()).filter(|refusal| !refusal.is_empty());
        let progress = &mut self.progress;
        progress.reverted.clone_from(&fetched.reverted);
        if !fetched.marks.is_empty() {
            progress.marks.clone_from(&fetched.marks);
        }
        let is_new_copy = |(group, new): &(usize, &Cursor)| {
            let old = progress.cursors.get(*group).cloned().unwrap_or_default();
            let id = |cursor: &Cursor| cursor.transfer.map(|transfer| transfer.id);
            let has_begun = if new.is_complete {
                old.transfer.is_none()
            } else {
                id(new).is_some() && id(new) != id(&old)
            };
            !old.is_complete && has_begun
        };
        let copies = fetched.cursors.iter().enumerate().skip(1).filter(is_new_copy).count();
        progress.snapshots += copies as u64;
        progress.received_bytes += fetched.items.len() as u64;
        progress.cursors.clone_from(&fetched.cursors);
        if progress.target != fetched.target {
            if let Some(cut) = &fetched.target {
                self.clock_skew_ms =
                    requested.wall.0.saturating_sub(cut.time_ms).max(cut.time_ms.saturating_sub(now.wall.0));
            }
            (progress.target, progress.target_requested_ms) = (fetched.target.clone(), requested.wall.0);
            self.target_requested = requested;
        }
        progress.completes_cut = fetched.is_complete && progress.target.is_some();
        if progress.completes_cut {
            (progress.last_cut, progress.last_cut_requested_ms) =
                (progress.target.take(), progress.target_requested_ms);
            self.last_cut_requested = self.target_requested;
        }
        progress.first_item = progress.next_item;
        progress.next_item += items as u64;
    }

    /// Records why replication has failed.
    pub fn on_error(&mut self, error: String) {
        self.error = error;
    }

    /// Starts a planned promotion, unless one is in progress.
    ///
    /// # Errors
    /// Returns the reason if the first copy is not complete.
    pub fn promote(&mut self, now: Timestamp) -> Result<(), String> {
        self.check_has_cut()?;
        self.deadline.get_or_insert(now.deadline(CATCH_UP_MAX_MS));
        Ok(())
    }

    /// Decides to serve from the last cut. The progress must then be stored.
    ///
    /// # Errors
    /// Returns the reason if the first copy is not complete.
    pub fn force(&mut self) -> Result<(), String> {
        self.check_has_cut()?;
        self.mark(self.progress.attempt, Outcome::Forced);
        Ok(())
    }

    /// Aborts a planned promotion. The progress must then be stored.
    ///
    /// # Errors
    /// Returns the reason if there is none.
    pub fn abort(&mut self) -> Result<(), String> {
        self.deadline.take().ok_or("no planned promotion is in progress")?;
        self.mark(self.progress.attempt.next_multiple_of(2), Outcome::Undecided);
        Ok(())
    }

    /// Advances a planned promotion. `is_applied` is whether the standby has applied its last cut.
    pub fn decide(&mut self, is_applied: bool, now: Timestamp) -> Decision {
        let attempt = self.progress.attempt;
        if self.primary_attempt > attempt {
            self.mark(self.primary_attempt.next_multiple_of(2), Outcome::Undecided);
            if !is_odd(attempt) {
                return Decision::Store;
            }
            self.deadline = None;
            return Decision::Abort("the promotion was aborted on the primary".to_owned());
        }
        if let Some(refusal) = self.refusal.take().filter(|_| is_odd(attempt)) {
            self.deadline = None;
            self.mark(attempt + 1, Outcome::Undecided);
            return Decision::Abort(format!("the promotion was aborted: {refusal}"));
        }
        let Some(deadline) = self.deadline else { return Decision::Continue };
        let is_sealed = self.progress.last_cut.as_ref().is_some_and(|cut| cut.sealed == attempt);
        if is_applied && is_odd(attempt) && is_sealed {
            self.mark(attempt, Outcome::Planned);
            return Decision::Store;
        }
        let is_caught_up =
            self.error.is_empty() && self.last_response.is_some() && self.lag_ms(now) < CAUGHT_UP_MS;
        if is_applied && !is_odd(attempt) && is_caught_up {
            self.mark(attempt + 1, Outcome::Undecided);
            self.deadline = Some(now.deadline(DRAIN_MAX_MS));
            return Decision::Store;
        }
        if now.monotonic_ms < deadline {
            return Decision::Continue;
        }
        self.deadline = None;
        self.mark(attempt.next_multiple_of(2), Outcome::Undecided);
        let cause = match self.error.as_str() {
            "" if self.is_connected(now) => format!("the standby is {} s behind", self.lag_ms(now) / 1000),
            "" => "the primary does not respond".to_owned(),
            error => error.to_owned(),
        };
        Decision::Abort(format!("the promotion was aborted: {cause}; if the primary is lost, use --force"))
    }

    /// Returns what the new primary must remember. `resume` has this cluster's own log indexes, and `streams` the
    /// streams of each shard.
    #[must_use]
    pub fn succession(
        &self,
        last_queue: u64,
        resume: Vec<u64>,
        streams: Option<Vec<StreamEnds>>,
    ) -> Succession {
        let streams = streams.map(|shards| {
            let mut ends: Vec<_> = shards.into_iter().flat_map(|shard| shard.ends).collect();
            ends.sort_unstable_by_key(|end| end.queue);
            StreamEnds { ends }
        });
        let cut = self.progress.last_cut.clone().unwrap_or_default();
        // A reverted log has reused its indexes, so any of its messages may be unshipped.
        let indexes = if self.progress.reverted.is_empty() { cut.late } else { Vec::new() };
        let last_entry =
            |cursor: &Cursor| Cursor { index: cursor.index, checksum: cursor.checksum, ..Cursor::default() };
        let divergence = Some(Divergence {
            indexes,
            cursors: self.progress.cursors.iter().map(last_entry).collect(),
            marks: self.progress.marks.clone(),
            last_queue,
            cut_ms: cut.time_ms,
            streams,
            epoch: self.epoch,
        });
        match self.progress.outcome() {
            Outcome::Planned => Succession { divergence, attempt: self.progress.attempt, resume },
            Outcome::Forced | Outcome::Undecided => Succession { divergence, ..Succession::default() },
        }
    }

    /// Returns the progress for operators.
    #[must_use]
    pub fn report(&self, now: Timestamp) -> Report {
        let progress = &self.progress;
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let copying = count(progress.cursors.iter().filter(|cursor| !cursor.is_complete).count());
        let stage = match progress.outcome() {
            Outcome::Planned | Outcome::Forced => Stage::Promoting,
            Outcome::Undecided if is_odd(progress.attempt) => Stage::Draining,
            Outcome::Undecided if copying > 0 || progress.last_cut.is_none() => Stage::Copying,
            Outcome::Undecided => Stage::Following,
        };
        Report {
            stage: stage.into(),
            cut_ms: progress.last_cut.as_ref().map_or(0, |cut| cut.time_ms),
            lag_ms: self.lag_ms(now),
            copying,
            groups: count(progress.cursors.len()),
            snapshots: progress.snapshots,
            received_bytes: progress.received_bytes,
            is_connected: self.is_connected(now),
            error: match self.clock_skew_ms {
                skew if skew > CLOCK_SKEW_MAX_MS && self.error.is_empty() => format!(
                    "the clusters' clocks differ by {} s, so messages would expire at the wrong time after a promotion",
                    skew / 1000
                ),
                _ => self.error.clone(),
            },
        }
    }

    /// Uses this cluster's clock alone, so that the result is an upper bound even if the primary's clock differs.
    fn lag_ms(&self, now: Timestamp) -> u64 {
        self.progress.last_cut.as_ref().map_or(0, |_| now.ms_since(self.last_cut_requested))
    }

    fn is_connected(&self, now: Timestamp) -> bool {
        self.last_response.is_some_and(|at| now.ms_since(at) < CONNECTED_MS)
    }

    fn check_has_cut(&self) -> Result<(), String> {
        let incomplete = || "the standby has not finished its first copy of the primary".to_owned();
        self.progress.last_cut.as_ref().map(drop).ok_or_else(incomplete)
    }

    /// Turns the progress into that of a batch without items.
    fn mark(&mut self, attempt: u64, outcome: Outcome) {
        let progress = &mut self.progress;
        (progress.attempt, progress.completes_cut, progress.first_item) =
            (attempt, false, progress.next_item);
        progress.set_outcome(outcome);
    }
}

fn is_odd(attempt: u64) -> bool {
    attempt % 2 == 1
}

/// After a planned swap the shards already have their state. The catalogue is copied, since it names other nodes.
fn initial_progress(swap: Option<&Succession>, now: Timestamp) -> Progress {
    let empty = Progress { first_item: 1, next_item: 1, ..Progress::default() };
    let Some(swap) = swap else { return empty };
    let cursor =
        |(group, index): (usize, &u64)| Cursor { is_complete: group > 0, index: *index, ..Cursor::default() };
    let time_ms = swap.divergence.as_ref().map_or(0, |divergence| divergence.cut_ms);
    Progress {
        cursors: swap.resume.iter().enumerate().map(cursor).collect(),
        last_cut: Some(Cut {
            time_ms,
            indexes: swap.resume.clone(),
            late: swap.resume.clone(),
            ..Cut::default()
        }),
        last_cut_requested_ms: time_ms.min(now.wall.0),
        ..empty
    }
}

#[cfg(test)]
mod tests;
