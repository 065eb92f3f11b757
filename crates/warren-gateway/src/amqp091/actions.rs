//! Carries out the actions of the connection's machine, or begins them, and passes back the answers.

use std::sync::Arc;

use tracing::debug;
use warren_amqp::{Action, Mechanism};
use warren_broker::client::login::LoginError;
use warren_broker::client::{Committing, Performed, Routed, View};
use warren_types::request::{Publish, Reply, Request, ReturnReason, TxCommit};
use warren_types::{AmqpError, ChannelNumber, ReplyCode};

use super::pending::{Commit, Done};
use super::requests::Answer;
use super::{Connection, Place, Wire};

impl Connection {
    pub(super) fn act(&mut self, action: Action) {
        match action {
            Action::Publish(publish) => {
                self.client.push(publish);
            }
            // The publishes before this action have been routed already.
            Action::Route => {}
            Action::CheckPublish(publish) => self.check(Box::new(publish), View::MayLag),
            Action::RolledBack { channel } => self.client.forget_transaction(channel),
            Action::Authenticate { mechanism, user, password } => self.log_in(mechanism, user, password),
            Action::OpenVhost { vhost } => {
                let opened = self.client.open_vhost(&vhost);
                let (broker, place) = (Arc::clone(self.client.broker()), self.place);
                self.wait_for(async move {
                    Done::Vhost(match place {
                        Place::Free => opened.await,
                        Place::Surplus => Err(warren_broker::node_is_full(&broker)),
                    })
                });
            }
            Action::Settle { channel, outcome, deliveries } => {
                self.client.settle_in_turn(channel, outcome, deliveries);
            }
            Action::Prefetch { limits } => self.client.set_prefetch(&limits),
            Action::Request { channel, opening, request } => self.request(channel, opening, request),
            Action::ChannelClosed { channel, returned, waiting, subscriptions, .. } => {
                self.client.forget_transaction(channel);
                self.channel_closed(&returned, &waiting, &subscriptions);
            }
            Action::Closing => {
                if self.client.owns_queues() {
                    let released = self.client.release_queues();
                    self.client.queues_released();
                    self.wait_for(async move {
                        released.await;
                        Done::Released
                    });
                } else {
                    self.machine.closing_done(&mut self.out);
                }
            }
            Action::Closed(ending) => self.end(ending),
        }
    }

    fn request(&mut self, channel: ChannelNumber, opening: u32, request: Request) {
        match request {
            Request::Recover(recover) => {
                self.client.return_deliveries(&recover.deliveries, ReturnReason::Requeued);
                self.machine.reply(channel, Ok(Reply::Done), &mut self.out);
            }
            Request::TxCommit(commit) => self.commit(channel, opening, commit, View::MayLag),
            Request::Cancel(cancel) => self.cancel(channel, cancel.subscription),
            other => {
                let (subscription, performed) = self.client.perform(channel, other);
                let answer = async move { Answer::Performed(Box::new(performed.await)) };
                self.requests.begin(channel, Some(subscription), answer);
            }
        }
    }

    pub(super) fn on_answer(&mut self, channel: ChannelNumber, answer: Answer) {
        match answer {
            Answer::Performed(performed) => self.on_performed(channel, *performed),
            Answer::Committed(outcome) => {
                self.machine.reply(channel, outcome.map(|()| Reply::Done), &mut self.out);
                self.take_deferred();
                self.note_state();
            }
            Answer::Delivered(subscription) => self.end_consumer(channel, subscription),
            Answer::ConsumerGone => {
                self.machine.reply(channel, Ok(Reply::Done), &mut self.out);
                self.take_deferred();
                self.note_state();
            }
        }
    }

    fn on_performed(&mut self, channel: ChannelNumber, mut performed: Performed) {
        let rechecks = performed.rechecks_access();
        let held_ms = self.client.remember(channel, &mut performed);
        self.check_timeouts_within(held_ms);
        let reply = std::mem::replace(&mut performed.reply, Ok(Reply::Done));
        self.machine.reply(channel, reply, &mut self.out);
        if rechecks {
            self.end_forbidden_consumers();
        }
        self.take_deferred();
        self.note_state();
    }

    /// Ends consumers after `connection.update-secret` whose user has lost the permission to read from their
    /// queues.
    fn end_forbidden_consumers(&mut self) {
        for (subscription, channel) in self.client.forbidden_consumers() {
            self.client.unsubscribe(subscription);
            if let Some(ended) = self.machine.cancel_consumer(channel, subscription, &mut self.out) {
                self.client.return_deliveries(&ended.waiting, ReturnReason::NeverDelivered);
            }
        }
    }

    pub(super) fn on_done(&mut self, done: Done) {
        self.pending = None;
        match done {
            Done::Login { mechanism, user, result } => self.on_login(mechanism, &user, result),
            Done::Route(view) => self.route(&view),
            Done::Check(publish, view) => self.check(publish, view),
            Done::Commit(commit, view) => {
                let Commit { channel, opening, commit } = *commit;
                if self.machine.is_open(channel, opening) {
                    self.commit(channel, opening, commit, view);
                } else {
                    // The number of that channel waits for this.
                    self.machine.reply(channel, Ok(Reply::Done), &mut self.out);
                }
            }
            Done::MemoryPermit(permit) => {
                self.client.take_memory_permit(permit, self.machine.held_bytes());
            }
            Done::Paused => {}
            Done::Drained => self.finish_drain(),
            Done::Vhost(result) => {
                self.client.note_refusal("connection.open", result.as_ref().err());
                let result = result.map(|channels| self.client.vhost_opened(channels));
                self.machine.vhost_opened(result, &mut self.out);
                self.note_state();
            }
            Done::Released => self.machine.closing_done(&mut self.out),
            Done::ReleasedBeforeClose(gone) => {
                if gone {
                    self.client.queues_released();
                }
                self.holds_back = false;
            }
        }
    }

    fn log_in(&mut self, mechanism: Mechanism, user: String, password: Vec<u8>) {
        let (broker, from) = (Arc::clone(self.client.broker()), self.client.origin());
        let certified_user = self.certified_user.clone();
        self.wait_for(async move {
            if !broker.announced().await {
                debug!("a login is decided by an old catalogue: this node is not in contact with a majority");
            }
            match mechanism {
                Mechanism::Plain | Mechanism::AmqPlain => {
                    let result = broker.authenticate(&user, &password, from);
                    Done::Login { mechanism, result: result.map(|()| user.clone()), user }
                }
                Mechanism::Anonymous => {
                    let (user, password) = broker.config().anonymous_login.clone().unwrap_or_default();
                    let result = broker.authenticate(&user, password.as_bytes(), from);
                    Done::Login { mechanism, result: result.map(|()| user.clone()), user }
                }
                Mechanism::External => {
                    let user = certified_user.clone().unwrap_or_default();
                    let result = certified_user.and_then(|user| broker.recognise(user, from));
                    Done::Login { mechanism, result, user }
                }
            }
        });
    }

    fn on_login(&mut self, mechanism: Mechanism, user: &str, result: Result<String, LoginError>) {
        self.client.note_login(mechanism.name(), user, result.as_ref().err());
        let result = result.map_err(|_| {
            AmqpError::new(
                ReplyCode::AccessRefused,
                format!(
                    "Login was refused using authentication mechanism {}. For details see the broker \
                     logfile.",
                    mechanism.name()
                ),
            )
        });
        if let Ok(user) = &result {
            self.client.logged_in(user, mechanism.name());
        }
        self.machine.authenticated(result, &mut self.out);
    }

    /// Routes the gathered publishes and sends them to the hosts.
    pub(super) fn route(&mut self, view: &View) {
        let Self { client, machine, out, .. } = self;
        match client.route(view, &mut Wire { machine, out }) {
            Routed::All => {}
            Routed::AskCluster => self.ask_cluster(),
            Routed::Pause(pause) => self.wait_for(async move {
                tokio::time::sleep(pause).await;
                Done::Paused
            }),
        }
        // Only now is it known where the publishes go.
        self.block_if_alarmed();
    }

    /// Asks the cluster to bring this node's catalogue up to date; the gathered publishes are routed after
    /// that.
    pub(super) fn ask_cluster(&mut self) {
        let asked = self.client.ask_cluster();
        self.wait_for(async move { Done::Route(asked.await) });
    }

    /// Checks a publish that its transaction keeps.
    fn check(&mut self, publish: Box<Publish>, view: View) {
        let Self { client, machine, out, .. } = self;
        if let Some(publish) = client.check(publish, view, &mut Wire { machine, out }) {
            let asked = self.client.ask_cluster();
            self.wait_for(async move { Done::Check(publish, asked.await) });
        }
    }

    fn commit(&mut self, channel: ChannelNumber, opening: u32, commit: TxCommit, view: View) {
        let Self { client, machine, out, .. } = self;
        match client.commit(channel, opening, commit, view, &mut Wire { machine, out }) {
            Committing::AskCluster(commit) => {
                let asked = self.client.ask_cluster();
                let commit = Box::new(Commit { channel, opening, commit });
                self.wait_for(async move { Done::Commit(commit, asked.await) });
            }
            Committing::Done(result) => {
                self.machine.reply(channel, result.map(|()| Reply::Done), &mut self.out);
            }
            Committing::Sent(committed) => {
                self.block_if_alarmed();
                let answer = async move { Answer::Committed(committed.outcome().await) };
                self.requests.begin(channel, None, answer);
            }
        }
    }
}
