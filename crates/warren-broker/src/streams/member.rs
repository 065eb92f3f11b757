//! Keeps a single active consumer in its group, and tells its connection when to start and stop.
//! [`warren_queue::ConsumerGroups`] is the other end.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use warren_proto::stream::{GroupRequest, GroupResponse, request, response};
use warren_queue::GROUP_LEASE;
use warren_types::chunk::OwnerKind;
use warren_types::{AmqpError, QueueSpec, ReplyCode};

use super::group_position::GroupPosition;
use super::owner::StreamOwner;
use super::rpc::{call_leader, stream_id};
use super::state::Streams;
use super::status::await_writes;
use crate::cluster::serving_period::ServingPeriod;
use crate::session::ask::{LEADER_TIMEOUT, leader_timeout};

/// How often a member that is stopping renews its membership.
const STOPPING_INTERVAL: Duration = Duration::from_secs(1);

/// A member of a group.
pub(crate) struct Member {
    streams: Arc<Streams>,
    spec: Arc<QueueSpec>,
    request: GroupRequest,
    pub(crate) position: Arc<GroupPosition>,
    /// The time until which the member may stay active, unless the leader has told it to stop.
    lease_until: Option<Instant>,
}

impl Member {
    /// Joins a group. `partition` is the stream's index in its super stream, and `member` is unique on this node.
    ///
    /// # Errors
    /// Returns 406 if the other members disagree about `partition`, or 541 if the leader does not respond.
    pub(crate) async fn join(
        streams: Arc<Streams>,
        spec: Arc<QueueSpec>,
        name: String,
        partition: Option<u32>,
        member: u64,
    ) -> Result<Self, AmqpError> {
        let session = streams.cluster.session_id().0;
        let position = Arc::new(
            GroupPosition::new(StreamOwner::new(&streams, &spec, OwnerKind::Group, name.as_bytes())).await?,
        );
        let request = GroupRequest {
            since: Some(position.merge_since(None)),
            stream: stream_id(&spec),
            name,
            partition,
            session,
            member,
            ..GroupRequest::default()
        };
        let mut member = Self { streams, spec, request, position, lease_until: None };
        match timeout(LEADER_TIMEOUT, member.renew()).await {
            Ok(response) if response.is_refused => {
                let text = "a group's consumers must all name the same super stream, or none";
                Err(AmqpError::new(ReplyCode::PreconditionFailed, text))
            }
            Ok(_) => Ok(member),
            Err(_) => Err(leader_timeout(&member.spec)),
        }
    }

    /// Returns the period of service in which [`Self::run`] must be spawned.
    pub(crate) fn serving_period(&self) -> Arc<ServingPeriod> {
        self.streams.cluster.serving_period()
    }

    /// Stays in the group until `stopped` closes. `notify` is told when the consumer must start or stop, and after a
    /// stop, `stopped` receives a message once the client has responded.
    pub(crate) async fn run<F: Future<Output = ()>>(
        mut self,
        notify: impl Fn(bool) -> F,
        mut stopped: mpsc::Receiver<()>,
    ) {
        loop {
            let lease_until = self.lease_until.filter(|until| Instant::now() < *until);
            match (lease_until.is_some(), self.request.is_active) {
                (true, false) => {
                    self.request.is_active = true;
                    notify(true).await;
                }
                (false, true) => {
                    notify(false).await;
                    if !self.await_stop(&mut stopped).await {
                        break;
                    }
                    (self.request.is_active, self.lease_until) = (false, None);
                    continue;
                }
                (true, true) | (false, false) => {}
            }
            tokio::select! {
                biased;
                None = stopped.recv() => break,
                () = sleep_until(lease_until.unwrap_or_else(Instant::now)), if lease_until.is_some() => {}
                response = self.renew() => {
                    if response.is_refused {
                        tokio::time::sleep(STOPPING_INTERVAL).await;
                    }
                }
            }
        }
        // After a timeout, the membership has expired anyway.
        let _expired = timeout(GROUP_LEASE, self.leave()).await;
    }

    /// Waits until the client has stopped and its last offset is stored, since the next consumer starts from there.
    /// Returns false if the subscription has ended instead.
    async fn await_stop(&mut self, stopped: &mut mpsc::Receiver<()>) -> bool {
        let (streams, spec) = (Arc::clone(&self.streams), Arc::clone(&self.spec));
        let position = Arc::clone(&self.position);
        let stop = async {
            stopped.recv().await?;
            position.save().await;
            let _no_leader = await_writes(&streams, &spec).await;
            Some(())
        };
        let renew = async {
            loop {
                tokio::time::sleep(STOPPING_INTERVAL).await;
                self.renew().await;
            }
        };
        tokio::select! {
            biased;
            stop = stop => stop.is_some(),
            never = renew => never,
        }
    }

    async fn leave(&mut self) {
        if self.request.is_active {
            self.position.save().await;
            let _no_leader = await_writes(&self.streams, &self.spec).await;
        }
        (self.request.is_active, self.request.is_leaving) = (false, true);
        self.renew().await;
    }

    /// Reports the member's state to the leader, and retries until it responds.
    async fn renew(&mut self) -> GroupResponse {
        loop {
            // A busy session must not delay the renewal. The next one tries again.
            if self.request.is_active {
                self.position.save().now_or_never();
            }
            self.request.sequence += 1;
            let (sent_at, request) = (Instant::now(), request::Kind::Group(self.request.clone()));
            if let Some(response::Kind::Group(response)) =
                call_leader(&self.streams, &self.spec, request).await
            {
                self.request.rank = response.rank;
                self.request.since = Some(self.position.merge_since(response.since));
                self.lease_until = response.may_be_active.then_some(sent_at + GROUP_LEASE);
                return response;
            }
        }
    }
}
