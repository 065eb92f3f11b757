//! Keeps the queues' settings in line with the catalogue.
//!
//! A declaration costs one lookup, and so does each queue of a narrow policy. Only a leader change or a change that may
//! affect many queues starts a scan of all of the host's queues. The scan runs in small steps, so that it never stalls
//! the host, and a queue that is used in the meantime gets its new settings immediately.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use warren_types::{QueueId, QueueSettings, UnixMillis};

use super::HostLeader;
use super::used_settings::UsedSettings;
use crate::QueueDirectory;

/// Maximum number of queues of each kind (declared, in use, idle) that one step of a scan visits.
const QUEUES_PER_STEP: usize = 256;
/// Number of queues inherited from an earlier leader whose first message is checked per tick. Their reads
/// share the cache.
const HEAD_CHECKS_PER_TICK: usize = 64;
/// The pause between the steps of a scan.
const STEP_INTERVAL_MS: u64 = 10;
/// The number of distinct settings that are remembered for sharing.
const SHARED_SETTINGS_MAX: usize = 8;

/// A scan of the queues with an id in `after + 1..=up_to`.
#[derive(Clone, Copy, Debug)]
struct Scan {
    after: QueueId,
    up_to: QueueId,
    /// The catalogue's settings revision when the scan began.
    settings_revision: u64,
}

/// How far the queues have followed the catalogue.
#[derive(Debug, Default)]
pub(super) struct CatalogueSync {
    refreshed_at: Option<u64>,
    /// The catalogue's settings revision that all queues in use are up to date with.
    refreshed_settings_revision: u64,
    configured_at: u64,
    /// The id up to which newly declared queues have been refreshed.
    refreshed_to: QueueId,
    /// The running scan for changed settings.
    scan: Option<Scan>,
    /// When to continue a refresh that is incomplete.
    next_refresh: Option<UnixMillis>,
    /// The most recent distinct settings. Queues are usually declared alike, and then share one copy.
    shared: VecDeque<Arc<QueueSettings>>,
    /// Queues that have moved here, although this node's catalogue still places them elsewhere.
    unannounced: BTreeSet<QueueId>,
    /// Queues inherited from an earlier leader whose first message has not been checked for expiry yet.
    unexamined: Vec<QueueId>,
    /// Inherited queues that have yet to read the sizes of the messages below their delivered marks. Only the last
    /// one reads, unless a limit needs the sizes.
    unmeasured: Vec<QueueId>,
    used: UsedSettings,
}

impl CatalogueSync {
    pub(super) fn new(used: UsedSettings) -> Self {
        Self { used, ..Self::default() }
    }

    pub(super) fn used(&self) -> &UsedSettings {
        &self.used
    }

    pub(super) fn used_mut(&mut self) -> &mut UsedSettings {
        &mut self.used
    }

    /// The catalogue's revision at the last refresh.
    pub(super) fn revision(&self) -> Option<u64> {
        self.refreshed_at
    }

    /// The catalogue's last revision that all queues in use are up to date with.
    pub(super) fn configured_at(&self) -> u64 {
        self.configured_at
    }

    pub(super) fn has_stale_settings(&self, directory: &dyn QueueDirectory) -> bool {
        self.refreshed_settings_revision != directory.settings_revision()
    }

    pub(super) fn share(&mut self, settings: Arc<QueueSettings>) -> Arc<QueueSettings> {
        if let Some(shared) = self.shared.iter().find(|shared| **shared == settings) {
            return Arc::clone(shared);
        }
        self.shared.truncate(SHARED_SETTINGS_MAX - 1);
        self.shared.push_front(Arc::clone(&settings));
        settings
    }

    /// Records that the host has started to serve a queue.
    pub(super) fn add(&mut self, id: QueueId, directory: &dyn QueueDirectory) {
        self.unannounced.extend(directory.is_on_other_host(id).then_some(id));
    }

    pub(super) fn remove(&mut self, id: QueueId) {
        self.unannounced.remove(&id);
    }

    pub(super) fn is_unannounced(&self, id: QueueId) -> bool {
        self.unannounced.contains(&id)
    }

    pub(super) fn remove_announced(&mut self, directory: &dyn QueueDirectory) {
        self.unannounced.retain(|id| directory.is_on_other_host(*id));
    }
}

impl HostLeader {
    /// Returns when the leader needs a tick ahead of the periodic one, to expire a queue or to continue a scan.
    #[must_use]
    pub fn next_tick(&self) -> Option<UnixMillis> {
        self.next_expiry_check()
            .into_iter()
            .chain(self.catalogue.next_refresh)
            .chain(self.phase.reattach_deadline().filter(|_| !self.resends.is_loading()))
            .chain(self.resends.is_unread().then_some(UnixMillis(0)))
            .min()
    }

    /// Refreshes newly declared queues, and starts or continues a scan of the others if their settings may have changed.
    pub(super) fn refresh(&mut self, now: UnixMillis, directory: &dyn QueueDirectory) {
        let (newest, settings_revision) = (directory.newest(), directory.settings_revision());
        if self.catalogue.refreshed_at.replace(directory.revision()).is_none() {
            for id in Vec::from_iter(self.queues.keys().copied()) {
                self.configure_inherited(now, directory, id);
            }
            (self.catalogue.refreshed_to, self.catalogue.refreshed_settings_revision) =
                (newest, settings_revision);
            self.catalogue.scan = Some(Scan { after: QueueId(0), up_to: newest, settings_revision });
        } else if self.catalogue.scan.is_none()
            && self.catalogue.refreshed_settings_revision != settings_revision
        {
            // A running scan is never restarted, because frequent changes would keep it from reaching the last queues.
            self.follow_settings(now, directory);
        }
        self.catalogue.refreshed_to = self.refresh_step(now, directory, self.catalogue.refreshed_to, newest);
        if let Some(scan) = self.catalogue.scan {
            let after = self.refresh_step(now, directory, scan.after, scan.up_to);
            self.catalogue.scan = (after < scan.up_to).then_some(Scan { after, ..scan });
            if self.catalogue.scan.is_none() {
                self.catalogue.refreshed_settings_revision = scan.settings_revision;
            }
        }
        if self.catalogue.used.is_before(settings_revision)
            && !directory.leases(self.config.host, QueueId(0), 1).is_empty()
        {
            self.store_revision(settings_revision);
        }
        let is_current = self.catalogue.refreshed_settings_revision == settings_revision
            && self.catalogue.refreshed_to == newest;
        if is_current {
            self.catalogue.configured_at = directory.revision();
        }
        self.catalogue.next_refresh = (!is_current || self.catalogue.scan.is_some())
            .then_some(UnixMillis(now.0.saturating_add(STEP_INTERVAL_MS)));
    }

    /// Refreshes the queues whose settings may have changed, or starts a scan if the catalogue cannot name them.
    fn follow_settings(&mut self, now: UnixMillis, directory: &dyn QueueDirectory) {
        let (up_to, settings_revision) = (self.catalogue.refreshed_to, directory.settings_revision());
        let Some(changed) = directory.settings_changed_since(self.catalogue.refreshed_settings_revision)
        else {
            self.catalogue.scan = Some(Scan { after: QueueId(0), up_to, settings_revision });
            return;
        };
        for id in changed.into_iter().filter(|id| *id <= up_to) {
            self.refresh_step(now, directory, QueueId(id.0.saturating_sub(1)), id);
        }
        self.catalogue.refreshed_settings_revision = settings_revision;
    }

    /// Applies changed settings to a queue.
    pub(super) fn reconfigure(&mut self, now: UnixMillis, id: QueueId, directory: &dyn QueueDirectory) {
        let revision = directory.settings_revision();
        // A queue can be used here before its declaration arrives, which does not change the
        // settings revision.
        let is_due = self
            .queues
            .get(&id)
            .is_some_and(|queue| !queue.settings.is_known() || queue.settings.revision() != revision);
        // A queue that has moved away keeps its old revision, so that `Self::queue` refuses it.
        if !is_due || self.has_moved_away(id, directory) {
            return;
        }
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.settings.set_revision(revision);
        let Some(settings) = directory.settings(id) else { return };
        let is_new = !queue.settings.is_known();
        if is_new || settings != *queue.settings {
            if let Some(lease) = settings.expires_ms {
                if queue.settings.expires_ms != Some(lease) {
                    queue.usage.record_use(now);
                }
                self.expiry_checks.schedule(id, UnixMillis(queue.usage.last_used().0.saturating_add(lease)));
            }
            queue.configure(self.catalogue.share(settings));
            self.worklist.touch(queue);
            self.store_settings(id, is_new, directory);
        }
    }

    /// Configures a queue that an earlier leader left with messages or other state.
    pub(super) fn configure_inherited(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: QueueId,
    ) {
        self.track(id);
        self.reconfigure(now, id, directory);
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if queue.inventory.live() > 0 || queue.inventory.scheduled().is_some() {
            self.catalogue.unexamined.push(id);
        }
        self.catalogue.unmeasured.extend(queue.inventory.defers_sizes().then_some(id));
        // Publishes and deliveries wait until these keys and side lanes are read.
        if queue.window.is_some() || queue.has_side_lanes() {
            self.worklist.touch(queue);
        }
    }

    /// Checks the first messages of some inherited queues for expiry. After the takeover, it also lets one read sizes.
    pub(super) fn examine_inherited(&mut self) {
        for _ in 0..HEAD_CHECKS_PER_TICK {
            let Some(id) = self.catalogue.unexamined.pop() else { break };
            self.touch(id);
        }
        self.measure_inherited();
    }

    /// Lets the next inherited queue read sizes once the previous one has finished.
    pub(super) fn measure_inherited(&mut self) {
        for _ in 0..HEAD_CHECKS_PER_TICK {
            let Some(id) = self.catalogue.unmeasured.last().filter(|_| !self.phase.is_taking_over()) else {
                break;
            };
            if let Some(queue) = self.queues.get_mut(id) {
                if queue.inventory.defers_sizes() {
                    queue.inventory.stop_deferring_sizes();
                    self.worklist.touch(queue);
                }
                if queue.inventory.is_measuring() {
                    break;
                }
            }
            self.catalogue.unmeasured.pop();
        }
    }

    /// Refreshes the first queues with an id in `after + 1..=up_to`, and returns the id up to which it has got.
    fn refresh_step(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        after: QueueId,
        up_to: QueueId,
    ) -> QueueId {
        if after >= up_to {
            return up_to;
        }
        let range = (Bound::Excluded(after), Bound::Included(up_to));
        let limit = usize::try_from(up_to.0 - after.0).unwrap_or(usize::MAX).min(QUEUES_PER_STEP);
        let declared = directory.leases(self.config.host, after, limit);
        let in_use: Vec<QueueId> =
            self.queues.range(range).map(|(id, _)| *id).take(QUEUES_PER_STEP).collect();
        let idle: Vec<QueueId> = self.idle.ids(range).take(QUEUES_PER_STEP).collect();
        let last = QUEUES_PER_STEP - 1;
        let limits = [declared.get(last).map(|(id, _)| id), in_use.get(last), idle.get(last)];
        let end = limits.into_iter().flatten().fold(up_to, |end, id| end.min(*id));
        for id in in_use.into_iter().chain(idle).filter(|id| *id <= end) {
            if self.is_gone(id, directory) {
                self.track(id);
            } else {
                self.reconfigure(now, id, directory);
            }
        }
        for (id, lease) in declared {
            if let Some(idle) = self.idle.get_mut(id) {
                idle.set_lease(now, lease);
            }
            let Some(lease) = lease.filter(|_| id <= end && !self.queues.contains_key(&id)) else { continue };
            if directory.settings(id).is_some_and(|settings| settings.is_linked) {
                // A migration counts as a use until it ends, which only the full state keeps track of.
                self.queue(now, id, directory);
            } else {
                let idle = self.idle.get_or_insert(id, now);
                idle.set_lease(now, Some(lease));
                self.expiry_checks.schedule(id, UnixMillis(idle.last_used.0.saturating_add(lease)));
            }
        }
        end
    }
}
