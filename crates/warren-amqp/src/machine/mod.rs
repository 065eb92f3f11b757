//! The server side of a connection, run by the connection driver. [`Machine`] turns the actions of a
//! [`Connection`] into broker commands and applies broker events to it. It also handles deadlines,
//! backpressure and shutdown.

mod close;
mod deliveries;
mod drain;
mod timers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use warren_types::connection::{
    self, Backpressure, ClosedChannel, Command, ConnectionDetails, Credentials, Event, Step,
    UNWRITTEN_MAX_BYTES,
};
use warren_types::request::{Publish, Reply};
use warren_types::sasl::Mechanism;
use warren_types::spare::Fifo;
use warren_types::{AmqpError, PublishToken, QueueId, ReplyCode};

use self::close::Shutdown;
use self::drain::Drain;
use self::timers::Timers;
use crate::action::Action;
use crate::connection::{Connection, ConnectionConfig, ConnectionState};
use crate::error::MethodId;

/// A blocked connection stops reading once it has this much undecoded input.
const BLOCKED_READ_AHEAD_BYTES: usize = 16 * 1024;

/// The state machine of one AMQP 0-9-1 connection. Times are durations since the connection was accepted.
#[derive(Debug)]
pub struct Machine {
    connection: Connection,
    commands: Fifo<Command>,
    timers: Timers,
    shutdown: Shutdown,
    drain: Option<Box<Drain>>,
    is_open: bool,
    /// Whether the broker accepted more work at the last poll.
    has_capacity: bool,
    /// The size of the undecoded input after the last poll.
    undecoded_bytes: usize,
    /// Whether all publishes so far were in confirm mode, or `None` before the first.
    uses_confirms: Option<bool>,
    /// Whether any publish so far was in confirm mode.
    expects_confirms: bool,
    /// The backpressure state last reported to the broker.
    backpressure: Backpressure,
    /// An upper bound on the bytes in the output buffer that are responses rather than deliveries.
    response_bytes: usize,
    /// The number of open channels last reported to the broker.
    reported_channels: usize,
    /// Whether the channel quota was refreshed for the input that is being decoded.
    has_fresh_quota: bool,
    /// The streams whose deliveries are waiting for the channel-wide prefetch.
    waiting_streams: BTreeSet<QueueId>,
    /// A reusable buffer for confirm numbers.
    numbers: Vec<u64>,
    /// The output that precedes the driver's output buffer, or `None` if the driver does not take such output.
    shared_output: Option<Vec<Bytes>>,
    /// An upper bound on the bytes of shared output that have not been written.
    shared_bytes: usize,
}

impl Machine {
    /// Creates the machine for a new connection, which must open a virtual host within `handshake_timeout`.
    #[must_use]
    pub fn new(config: Arc<ConnectionConfig>, handshake_timeout: Duration) -> Self {
        Self {
            connection: Connection::new(config),
            commands: Fifo::default(),
            timers: Timers::new(handshake_timeout),
            shutdown: Shutdown::default(),
            drain: None,
            is_open: false,
            has_capacity: true,
            undecoded_bytes: 0,
            uses_confirms: None,
            expects_confirms: false,
            backpressure: Backpressure::default(),
            response_bytes: 0,
            reported_channels: 0,
            has_fresh_quota: false,
            waiting_streams: BTreeSet::new(),
            numbers: Vec::new(),
            shared_output: None,
            shared_bytes: 0,
        }
    }

    /// Lets the large bodies of deliveries reach the socket without being copied. The driver must then call
    /// [`Machine::take_shared_output`] before each write.
    #[must_use]
    pub fn with_shared_output(self) -> Self {
        Self { shared_output: Some(Vec::new()), ..self }
    }

    /// Removes the buffers that must be written, in order, before the contents of the output buffer.
    /// `unwritten_bytes` is what remains to be written of those that the driver took earlier.
    pub fn take_shared_output(&mut self, unwritten_bytes: usize) -> Vec<Bytes> {
        let taken = self.shared_output.as_mut().map(std::mem::take).unwrap_or_default();
        self.shared_bytes = unwritten_bytes + taken.iter().map(Bytes::len).sum::<usize>();
        taken
    }

    /// Decodes input and returns the next step for the driver. After calling any other method, call this
    /// until it returns `None`.
    ///
    /// Any events that a command produces immediately must be handled before the next poll. `has_capacity`
    /// must be false while the broker is still working on an ordered command.
    pub fn poll(
        &mut self,
        now: Duration,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Step> {
        self.has_capacity = has_capacity;
        loop {
            if let Some(command) = self.commands.pop_front() {
                return Some(Step::Command(command));
            }
            if self.shutdown.is_finished {
                return Some(Step::Finish);
            }
            self.response_bytes = self.response_bytes.min(out.len());
            let decodes = self.may_decode();
            if decodes
                && !self.has_fresh_quota
                && (!input.is_empty() || self.connection.has_buffered_frames())
            {
                self.has_fresh_quota = true;
                return Some(Step::Command(self.count_channels()));
            }
            self.connection.set_time(millis(now));
            let before = out.len();
            let action =
                if decodes { self.connection.next(input, out) } else { self.connection.next_cleanup() };
            self.count_responses(before, out);
            match action {
                Some(Action::Publish(publish)) => {
                    self.uses_confirms = Some(publish.number != 0 && self.uses_confirms != Some(false));
                    self.expects_confirms |= publish.number != 0;
                    return Some(Step::Command(Command::Publish(publish)));
                }
                Some(action) => self.on_action(now, action),
                None => {
                    self.has_fresh_quota = false;
                    self.undecoded_bytes = input.len();
                    if !self.on_idle(now, input, out) {
                        return None;
                    }
                }
            }
        }
    }

    /// Applies an event from the broker.
    pub fn handle_event(&mut self, now: Duration, event: Event, out: &mut BytesMut) {
        self.connection.set_time(millis(now));
        match event {
            Event::Authenticated { user, result } => {
                // The text is left empty, because the connection sends RabbitMQ's standard text for all
                // failed logins.
                let refused = |_| AmqpError::new(ReplyCode::AccessRefused, "");
                self.connection.authenticated(result.map(|()| user).map_err(refused), out);
            }
            Event::VhostOpened(result) => self.on_vhost_opened(now, result, out),
            Event::Response { channel, reply, .. } => {
                let (before, is_fetched) = (out.len(), matches!(reply, Ok(Reply::Got(Some(_)))));
                self.connection.reply(channel, reply, out);
                self.count_responses(before, out);
                if is_fetched {
                    // This settles a get without acknowledgement, which must precede the client's next request.
                    self.report_sent();
                }
            }
            Event::Confirmed(tokens) => self.confirm(&tokens, true, out),
            Event::Rejected(tokens) => self.confirm(&tokens, false, out),
            Event::Unroutable(publish) => self.on_unroutable(&publish, true, out),
            Event::Returned(publish) => self.on_unroutable(&publish, false, out),
            Event::PublishFailed(PublishToken { channel, opening, .. }, error) => {
                let MethodId { class, method } = MethodId::PUBLISH;
                self.connection.fail_channel(channel, opening, error, class, method, out);
            }
            Event::Deliveries(deliveries) => self.deliver(now, &deliveries, out),
            Event::ConsumerEnded(channel, subscription) => {
                let unsent = self.connection.end_consumer(channel, subscription, out);
                self.return_unsent(unsent.unwrap_or_default());
            }
            Event::ConsumerCancelled(channel, subscription) => {
                self.cancel_consumer(channel, subscription, out)
            }
            Event::CheckTimeouts(timeouts) => self.check_timeouts(now, &timeouts, out),
            Event::Blocked(reason) => self.connection.block(&reason, out),
            Event::Unblocked => self.connection.unblock(out),
            Event::ChannelQuota(quota) => self.connection.set_channel_quota(quota),
            Event::DescribeChannels => self.describe_channels(now),
            Event::QueuesReleased => {
                self.shutdown.holds_output_until = None;
                self.connection.finish_closing(out);
            }
            Event::Drained => self.finish_drain(out),
            Event::Close { error, grace, is_shutdown } => {
                self.on_close_request(now, error, grace, is_shutdown, out)
            }
            Event::Disconnect => self.finish(),
            // AMQP 0-9-1 connections track their own deliveries, grant no credit and claim no identifier.
            Event::ConsumerTimedOut(_)
            | Event::CheckAccess
            | Event::CreditDrained { .. }
            | Event::Link(_)
            | Event::Replaced { .. } => {}
        }
    }

    /// Whether the driver should read from the socket.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        self.shutdown.ending.is_some()
            || (self.may_decode() && self.connection.wants_input())
            || self.reads_ahead()
    }

    /// Whether a blocked connection reads without decoding, to detect a disconnect. That discards the undecoded
    /// publishes, which only a client that uses confirms sends again.
    fn reads_ahead(&self) -> bool {
        self.is_blocked()
            && self.uses_confirms == Some(true)
            && self.undecoded_bytes < BLOCKED_READ_AHEAD_BYTES
    }

    /// Returns the number of bytes buffered for incomplete and uncommitted messages.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        usize::try_from(self.connection.held_bytes()).unwrap_or(usize::MAX)
    }

    fn may_decode(&self) -> bool {
        let is_draining = self.drain.as_ref().is_some_and(|drain| drain.awaits_broker);
        // A closing connection only discards its input, which needs no capacity.
        self.shutdown.is_closing() || (self.has_capacity && !self.holds_responses() && !is_draining)
    }

    /// Returns whether the client has too many unread responses. Deliveries have their own limits and do not
    /// count, because a client may stop reading them and still acknowledge or publish.
    fn holds_responses(&self) -> bool {
        self.response_bytes >= UNWRITTEN_MAX_BYTES
    }

    fn is_blocked(&self) -> bool {
        self.connection.state() == ConnectionState::Blocked
    }

    fn count_responses(&mut self, before: usize, out: &BytesMut) {
        self.response_bytes += out.len().saturating_sub(before);
    }

    fn count_channels(&mut self) -> Command {
        self.reported_channels = self.connection.open_channels();
        Command::CountChannels(self.reported_channels)
    }

    fn on_action(&mut self, now: Duration, action: Action) {
        self.log_errors();
        match action {
            Action::Closed(ending) => self.on_closed(now, ending),
            action => self.commands.extend(command(action)),
        }
    }

    /// Does the bookkeeping that follows a batch of input. Returns whether there is more to poll.
    fn on_idle(&mut self, now: Duration, input: &mut BytesMut, out: &mut BytesMut) -> bool {
        if self.connection.take_saw_content() {
            self.commands.push_back(Command::CheckAlarms);
        }
        if self.connection.open_channels() != self.reported_channels {
            let count = self.count_channels();
            self.commands.push_back(count);
        }
        self.report_sent();
        let backpressure = Backpressure {
            holds_responses: self.holds_responses(),
            awaits_responses: !self.connection.wants_input(),
        };
        if std::mem::replace(&mut self.backpressure, backpressure) != backpressure {
            self.commands.push_back(Command::Backpressure(backpressure));
        }
        if self.commands.is_empty() {
            self.continue_drain(now, out);
            self.continue_close(now, input, out);
        }
        !self.commands.is_empty() || self.shutdown.is_finished
    }

    fn on_vhost_opened(&mut self, now: Duration, result: Result<(), AmqpError>, out: &mut BytesMut) {
        if result.is_ok() {
            self.is_open = true;
            self.schedule_heartbeat(now);
        }
        self.connection.vhost_opened(result, out);
        let limits = self.connection.limits();
        self.commands.push_back(Command::SetDetails(Box::new(ConnectionDetails {
            protocol: None,
            heartbeat_s: limits.heartbeat_s,
            frame_max: limits.frame_max,
            channel_max: limits.channel_max,
            client_properties: self.connection.client_properties().clone(),
        })));
    }

    fn confirm(&mut self, tokens: &[PublishToken], is_stored: bool, out: &mut BytesMut) {
        self.drain.iter_mut().for_each(|drain| drain.has_confirmed = true);
        for same in tokens.chunk_by(|a, b| (a.channel, a.opening) == (b.channel, b.opening)) {
            let Some(&PublishToken { channel, opening, .. }) = same.first() else { continue };
            self.numbers.clear();
            self.numbers.extend(same.iter().map(|token| token.number));
            match is_stored {
                true => self.connection.confirm(channel, opening, &self.numbers, out),
                false => self.connection.reject_publish(channel, opening, &self.numbers, out),
            }
        }
    }

    fn on_unroutable(&mut self, publish: &Publish, confirms: bool, out: &mut BytesMut) {
        let (&Publish { channel, opening, number, mandatory, ref message, .. }, before) =
            (publish, out.len());
        if mandatory {
            self.connection.return_message(channel, opening, ReplyCode::NoRoute, message, out);
        }
        if confirms && number != 0 {
            self.connection.confirm(channel, opening, &[number], out);
        }
        self.count_responses(before, out);
    }

    fn describe_channels(&mut self, now: Duration) {
        let channels = self.connection.channels().map(|channel| connection::ChannelInfo {
            number: channel.number.0,
            unacknowledged: channel.unacknowledged,
            holdings: self.connection.holdings(channel.number, millis(now)),
            unconfirmed: channel.unconfirmed,
            transactional: channel.transactional,
            prefetch: channel.prefetch,
            channel_prefetch: channel.channel_prefetch,
            uncommitted_publishes: channel.uncommitted_publishes,
            uncommitted_acks: channel.uncommitted_acks,
            session: None,
        });
        self.commands.push_back(Command::Channels(channels.collect()));
    }
}

/// Converts an action to the corresponding broker command, if there is one.
fn command(action: Action) -> Option<Command> {
    Some(match action {
        Action::Authenticate { mechanism, user, password } => Command::Authenticate(
            match mechanism {
                Mechanism::Plain | Mechanism::AmqPlain => {
                    Credentials::Password { mechanism: mechanism.name(), user, password }
                }
                Mechanism::External => Credentials::Certificate,
                Mechanism::Anonymous => Credentials::Anonymous,
            },
            None,
        ),
        Action::OpenVhost { vhost } => Command::OpenVhost(vhost),
        Action::Publish(publish) => Command::Publish(publish),
        Action::CheckPublish(publish) => Command::CheckPublish(publish),
        Action::RolledBack { channel } => Command::Rollback(channel),
        Action::Route => Command::Flush,
        Action::Settle { channel, outcome, deliveries } => Command::Settle { channel, outcome, deliveries },
        Action::Prefetch { limits } => Command::SetPrefetch(limits),
        Action::Request { channel, opening, request } => {
            Command::Request { channel, opening, tag: 0, request }
        }
        Action::ChannelClosed { channel, opening, returned, waiting, subscriptions } => {
            let closed =
                ClosedChannel { channel, opening, unsettled: returned, unsent: waiting, subscriptions };
            Command::CloseChannel(Box::new(closed))
        }
        Action::Closing => Command::ReleaseQueues,
        Action::Closed(_) => return None,
    })
}

fn millis(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1000).saturating_add(time.subsec_millis().into())
}
