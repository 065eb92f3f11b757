//! The task that pulls the primary's logs into this standby, and carries out the operator's orders. It runs on the
//! leader of the first shard, whose log stores its state. A former coordinator can therefore decide nothing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::{info, warn};
use warren_catalogue::NodeState;
use warren_proto::standby::change::Kind as Change;
use warren_proto::standby::order::Kind;
use warren_proto::standby::{
    Encoding as _, Fetch, Fetched, Item, OrderResult, Outcome, PeerUpdate, RemoteRequest, Role,
    remote_request,
};
use warren_raft::blocking;
use warren_rpc::Throttle;
use warren_rpc::remote::{Keys, RemoteClient};
use warren_standby::{Decision, Follower, Timestamp, items};
use warren_types::Condition;

use super::batches::Batches;
use super::hold::HoldTimer;
use super::state::{PendingOrder, StandbyNode, TimedReport};
use super::writer::ShardWriter;
use super::{promotion, sampling, verify};
use crate::clock;
use crate::cluster::pairing::keys;
use crate::random::random_u64;

/// Interval between cuts, and the longer one while the primary is idle.
const CUT_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_CUT_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Timeout for a response, which may be large. The link detects a failed peer sooner.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum interval between decisions while a request is in flight.
const DECISION_INTERVAL: Duration = Duration::from_millis(500);
/// How long a verification waits for a cut.
const VERIFY_START_TIMEOUT: Duration = Duration::from_secs(15);

/// A validated response and its items.
type Response = Result<(Fetched, Vec<Item>), String>;
type Reply = oneshot::Sender<OrderResult>;

struct Coordinator {
    standby: Arc<StandbyNode>,
    epoch: u64,
    /// The origin of the follower's monotonic time.
    started: Instant,
    follower: Follower,
    batches: Batches,
    client: Arc<RemoteClient>,
    /// Selects one of the primary's addresses. It advances after every failure.
    address: usize,
    next_fetch: Instant,
    /// The operators that wait for a planned promotion.
    promoting: Vec<Reply>,
    /// The operator that waits for a verification to start, and until when.
    verifying: Option<(Reply, Instant)>,
    errors: Throttle,
    hold: HoldTimer,
}

/// Coordinates until this cluster is promoted or this node no longer leads.
pub(super) async fn run(
    standby: Arc<StandbyNode>,
    epoch: u64,
    writer: Arc<ShardWriter>,
) -> Result<(), String> {
    while standby.broker.linearize().await.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let pairing = standby.broker.pairing();
    let is_closed = writer.is_closed(epoch).await;
    let (batches, stored) = Batches::recover(Arc::clone(&standby), epoch, writer).await?;
    if pairing.role() != Role::Standby || pairing.epoch != epoch || (is_closed && stored.is_none()) {
        return Ok(());
    }
    let (inbox, orders) = mpsc::channel(16);
    let started = Instant::now();
    let coordinator = Coordinator {
        client: Arc::new(RemoteClient::new(standby.broker.peers())),
        standby,
        epoch,
        started,
        follower: Follower::new(&pairing, stored, read_clocks(started)),
        batches,
        address: 0,
        next_fetch: Instant::now(),
        promoting: Vec::new(),
        verifying: None,
        errors: Throttle::default(),
        hold: HoldTimer::new(started),
    };
    coordinator.publish_report();
    *coordinator.standby.state.orders.lock() = Some(inbox);
    coordinator.run(orders).await
}

fn read_clocks(started: Instant) -> Timestamp {
    let monotonic_ms = i64::try_from(started.elapsed().as_millis()).unwrap_or(i64::MAX);
    Timestamp { wall: clock::now(), monotonic_ms }
}

fn refuse(reply: Reply, refusal: String) {
    // The operator may have stopped waiting.
    drop(reply.send(OrderResult { refusal, ..OrderResult::default() }));
}

fn accept(reply: Reply) {
    refuse(reply, String::new());
}

impl Coordinator {
    async fn run(mut self, mut orders: mpsc::Receiver<PendingOrder>) -> Result<(), String> {
        let mut in_flight = None;
        while self.follower.progress().outcome() == Outcome::Undecided {
            let is_applied = self.apply().await;
            if self.decide(is_applied).await? {
                // The request in flight has an outdated attempt.
                in_flight = None;
                continue;
            }
            if in_flight.is_none() && (self.follower.has_unsent_abort() || (is_applied && self.check_disks()))
            {
                in_flight = Some(Box::pin(self.fetch()));
            }
            let pause = if is_applied { DECISION_INTERVAL } else { RETRY_DELAY };
            tokio::select! {
                biased;
                Some(order) = orders.recv() => self.on_order(order).await?,
                Some((requested, response)) = OptionFuture::from(in_flight.as_mut()) => {
                    in_flight = None;
                    self.on_response(requested, response).await?;
                }
                () = tokio::time::sleep(pause) => {}
            }
        }
        self.promoting.drain(..).for_each(accept);
        drop(in_flight);
        self.promote(orders).await
    }

    /// Completes the promotion, and meanwhile answers orders.
    async fn promote(mut self, mut orders: mpsc::Receiver<PendingOrder>) -> Result<(), String> {
        let is_forced = self.follower.progress().outcome() == Outcome::Forced;
        info!(epoch = self.epoch + 1, is_forced, "promoting this cluster to primary");
        let answer = async {
            while let Some((kind, reply)) = orders.recv().await {
                match kind {
                    Kind::Promote | Kind::Force | Kind::Status => accept(reply),
                    Kind::Abort | Kind::Verify => {
                        refuse(reply, "the promotion can no longer be aborted".to_owned())
                    }
                }
            }
        };
        let complete = async {
            while let Err(error) =
                promotion::complete(&self.standby.broker, self.epoch, &self.follower, &mut self.batches).await
            {
                self.on_error(error);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        tokio::select! { () = answer => {}, () = complete => {} }
        Ok(())
    }

    /// Applies all complete cuts, and returns whether that has succeeded.
    async fn apply(&mut self) -> bool {
        loop {
            match self.batches.apply_next().await {
                Ok(true) => {}
                Ok(false) => return true,
                Err(error) => {
                    self.on_error(error);
                    return false;
                }
            }
        }
    }

    /// Returns whether the disks can take more. A copy may be of any size, and a full disk could not store a promotion.
    /// Log entries and the catalogue are always fetched, because acks free space.
    fn check_disks(&mut self) -> bool {
        if self.follower.progress().cursors.iter().skip(1).all(|cursor| cursor.is_complete) {
            return true;
        }
        let Some(node) = self.node_low_on_disk() else { return true };
        self.on_error(format!(
            "the copy is paused, because node {node} of the standby is low on disk; add disk space"
        ));
        false
    }

    fn node_low_on_disk(&self) -> Option<String> {
        let is_full =
            |node: &&NodeState| self.standby.broker.alarms.since(node.id, Condition::LowDisk).is_some();
        self.standby.broker.catalogue().read().nodes().find(is_full).map(|node| node.name.clone())
    }

    /// Advances a planned promotion and a verification. Returns whether the attempt or the outcome has changed.
    async fn decide(&mut self, is_applied: bool) -> Result<bool, String> {
        if let Some((reply, _)) = self.verifying.take_if(|(_, deadline)| *deadline <= Instant::now()) {
            refuse(
                reply,
                "the standby has not reached a new cut in time; see `warren standby status`".to_owned(),
            );
        }
        let decision = self.follower.decide(is_applied, self.now());
        if decision == Decision::Continue {
            return Ok(false);
        }
        self.store_decision().await?;
        if let Decision::Abort(reason) = decision {
            warn!("{reason}");
            self.promoting.drain(..).for_each(|reply| refuse(reply, reason.clone()));
        }
        Ok(true)
    }

    async fn store_decision(&mut self) -> Result<(), String> {
        self.batches.store(self.follower.progress(), Bytes::new(), Vec::new()).await?;
        self.next_fetch = Instant::now();
        self.publish_report();
        Ok(())
    }

    async fn on_order(&mut self, (kind, reply): PendingOrder) -> Result<(), String> {
        let decided = match kind {
            Kind::Status => Ok(()),
            Kind::Promote => match self.node_low_on_disk() {
                Some(node) => {
                    Err(format!("node {node} of the standby is low on disk, so it would block publishers"))
                }
                None => self.follower.promote(self.now()),
            },
            Kind::Force => self.follower.force(),
            Kind::Abort => self.follower.abort(),
            Kind::Verify if self.verifying.is_some() => Err("another verification is starting".to_owned()),
            Kind::Verify => Ok(()),
        };
        match (decided, kind) {
            (Err(refusal), _) => refuse(reply, refusal),
            (Ok(()), Kind::Status) => accept(reply),
            (Ok(()), Kind::Promote) => self.promoting.push(reply),
            (Ok(()), Kind::Verify) => self.verifying = Some((reply, Instant::now() + VERIFY_START_TIMEOUT)),
            (Ok(()), Kind::Force | Kind::Abort) => {
                self.store_decision().await?;
                accept(reply);
                if kind == Kind::Abort {
                    self.promoting
                        .drain(..)
                        .for_each(|reply| refuse(reply, "the promotion was aborted".to_owned()));
                }
            }
        }
        Ok(())
    }

    /// Returns the address to call, and the keys.
    fn primary(&self) -> Result<(String, Keys), String> {
        let pairing = self.standby.broker.pairing();
        let addresses = pairing.peer.as_ref().map_or(&[][..], |peer| &peer.addresses);
        let address = addresses.get(self.address % addresses.len().max(1)).cloned();
        address.zip(keys(&pairing)).ok_or_else(|| "the primary has no address".to_owned())
    }

    /// Returns a future that sends the next request when it is due.
    fn fetch(&self) -> impl Future<Output = (Timestamp, Response)> + use<> {
        let (client, primary, due) = (Arc::clone(&self.client), self.primary(), self.next_fetch);
        // In a field below, the guard would last until the end of the statement. A second read then deadlocks with a
        // waiting writer.
        let log_format = self.standby.broker.catalogue().read().common_log_format();
        let mut fetch = Fetch {
            digests: if self.verifying.is_some() { random_u64() | 1 } else { 0 },
            log_format,
            is_held: self.hold.is_held(self.has_hold(), Instant::now()),
            addresses: self.standby.broker.as_peer().addresses,
            ..self.follower.fetch(self.now())
        };
        let (started, built) = (self.started, self.now());
        async move {
            tokio::time::sleep_until(due).await;
            let requested = read_clocks(started);
            fetch.report.iter_mut().for_each(|report| report.lag_ms += requested.ms_since(built));
            (requested, request(&client, primary, fetch).await)
        }
    }

    async fn on_response(&mut self, requested: Timestamp, response: Response) -> Result<(), String> {
        self.follower.on_request_ended(self.now().ms_since(requested));
        self.hold.observe(self.has_hold(), Instant::now());
        let response = match response {
            Ok((Fetched { needed_log_format: needed @ 1.., .. }, _)) => Err(self.lift_hold(needed).await),
            response => response,
        };
        let (fetched, items) = match response {
            Ok(response) => response,
            Err(error) => {
                (self.address, self.next_fetch) = (self.address + 1, Instant::now() + RETRY_DELAY);
                self.on_error(error);
                return Ok(());
            }
        };
        let now = self.now();
        let interval = match (fetched.is_complete && !self.follower.is_urgent(), items.is_empty()) {
            _ if !fetched.reverted.is_empty() => DECISION_INTERVAL,
            (true, true) => IDLE_CUT_INTERVAL,
            (true, false) => CUT_INTERVAL,
            (false, true) => RETRY_DELAY / 10,
            (false, false) => Duration::ZERO,
        };
        self.next_fetch =
            Instant::now() + interval.saturating_sub(Duration::from_millis(now.ms_since(requested)));
        self.follower.on_fetched(&fetched, items.len(), requested, now);
        self.batches.store(self.follower.progress(), fetched.items.clone(), items).await?;
        self.publish_report();
        if !fetched.reverted.is_empty() {
            self.on_error(self.follower.report(now).error);
        }
        self.start_verification(&fetched).await;
        self.update_addresses(fetched.addresses).await;
        Ok(())
    }

    fn has_hold(&self) -> bool {
        self.standby.broker.catalogue().read().upgrade_hold().is_some()
    }

    /// Lets the nodes announce a format that the primary enabled before it learned that they follow its hold. Returns the
    /// error to report until they have.
    async fn lift_hold(&mut self, log_format: u32) -> String {
        if self.hold.start_lift(self.has_hold(), Instant::now()) {
            let update = Change::Update(PeerUpdate { log_format, ..PeerUpdate::default() });
            if let Err(error) = self.standby.broker.change_pairing(self.epoch, update).await {
                return error.text;
            }
        }
        format!(
            "the primary uses log format {log_format}; start, upgrade or remove the nodes of the standby for which \
             `warren upgrade status` shows an older one"
        )
    }

    /// If the primary has computed digests at this cut, applies it and does the same here.
    async fn start_verification(&mut self, fetched: &Fetched) {
        let Some(cut) = fetched.target.clone().filter(|cut| fetched.is_complete && cut.digests != 0) else {
            return;
        };
        if self.verifying.is_none() || !self.apply().await {
            return;
        }
        let (Ok(_), Ok((address, keys))) =
            (sampling::sample(&self.standby, cut.digests).await, self.primary())
        else {
            return;
        };
        let (standby, Some((mut reply, _))) = (Arc::clone(&self.standby), self.verifying.take()) else {
            return;
        };
        tokio::spawn(async move {
            let compared = tokio::select! {
                compared = verify::compare(&standby, &cut, &address, &keys) => compared,
                () = reply.closed() => return,
            };
            match compared {
                Ok(comparison) => {
                    drop(reply.send(OrderResult { comparison: Some(comparison), ..OrderResult::default() }))
                }
                Err(error) => refuse(reply, error),
            }
        });
    }

    async fn update_addresses(&mut self, addresses: Vec<String>) {
        if self
            .standby
            .broker
            .pairing()
            .peer
            .is_some_and(|peer| !peer.has_fixed_addresses && peer.addresses != addresses)
        {
            let update = Change::Update(PeerUpdate { addresses, ..PeerUpdate::default() });
            if let Err(error) = self.standby.broker.change_pairing(self.epoch, update).await {
                self.on_error(error.text);
            }
        }
    }

    fn on_error(&mut self, error: String) {
        if let Some(suppressed) = self.errors.pass() {
            warn!(suppressed, error, "failed to replicate from the primary; retrying");
        }
        self.follower.on_error(error);
        self.publish_report();
    }

    fn now(&self) -> Timestamp {
        read_clocks(self.started)
    }

    fn publish_report(&self) {
        *self.standby.state.report.lock() =
            Some(TimedReport::new(self.epoch, self.follower.report(self.now())));
    }
}

async fn request(client: &RemoteClient, primary: Result<(String, Keys), String>, fetch: Fetch) -> Response {
    let (address, keys) = primary?;
    let request = RemoteRequest { kind: Some(remote_request::Kind::Fetch(fetch)) }.encode_to_vec().into();
    let response =
        client.call(&address, &keys, request, FETCH_TIMEOUT).await.map_err(|error| error.to_string())?;
    let decode = move || {
        let fetched = Fetched::decode(response).map_err(|error| error.to_string())?;
        let items = items::decompress(&fetched.items)?;
        items::validate(&items, fetched.cursors.len())?;
        Ok((fetched, items))
    };
    blocking(decode).await.map_err(|error| error.to_string())?
}
