//! Runs operations that need responses from the broker, such as SUBSCRIBE, as a sequence of steps. Only one
//! request is in flight at a time.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::BytesMut;
use warren_types::request::Consume;
use warren_types::{AckMode, AmqpError, FieldTable, ReplyCode};

use super::session::{Queue, SessionQueueKind};
use super::subscribe::SubscriptionChange;
use super::{Action, Connection, Phase, Request, Response};
use crate::stored::names;

/// The delay before retrying a queue that is still held by an earlier connection of the client.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const DECLARE_ATTEMPTS: u32 = 200;

#[derive(Debug)]
pub(super) enum Step {
    /// A request whose failure fails the whole sequence.
    Required(Request),
    /// A best-effort request whose failure is ignored.
    BestEffort(Request),
    /// Declares one of the session's queues if it does not exist. The number is the count of failed attempts.
    Declare(SessionQueueKind, u32),
    DeclareGroup(String),
    /// Consumes from a queue of the session, if it exists and has no consumer.
    Consume(SessionQueueKind),
    JoinGroup(String),
    ConnAck,
    /// Applies the current SUBSCRIBE or UNSUBSCRIBE to the session, once it is authorized.
    ApplyChange,
    /// Sends the SUBACK or UNSUBACK for the current SUBSCRIBE or UNSUBSCRIBE.
    AcknowledgeChange,
    /// Waits until the first retained messages are in the session's queue.
    AwaitReplay,
    StartCleanupTimer,
    /// Deletes the session, or schedules its expiry.
    EndSession,
    Finish,
}

#[derive(Debug, Default)]
pub(super) struct Steps {
    queue: VecDeque<Step>,
    /// The step whose request is in flight.
    current: Option<Step>,
    tag: u64,
    paused_until: Option<Duration>,
    /// The SUBSCRIBE or UNSUBSCRIBE that the steps belong to.
    pub(super) change: Option<Box<SubscriptionChange>>,
}

impl Steps {
    pub(super) fn push(&mut self, step: Step) {
        self.queue.push_back(step);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.current.is_none()
    }

    /// Abandons all steps. A late response is ignored.
    pub(super) fn clear(&mut self) {
        *self = Self { tag: self.tag, change: self.change.take(), ..Self::default() };
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.paused_until
    }
}

impl Connection {
    /// Starts the next step. Returns `false` if there is none or it cannot start yet.
    pub(super) fn start_step(&mut self, out: &mut BytesMut) -> bool {
        self.steps.paused_until.take_if(|until| *until <= self.now.elapsed);
        if self.steps.current.is_some() || self.steps.paused_until.is_some() {
            return false;
        }
        if matches!(self.steps.queue.front(), Some(Step::AwaitReplay)) && self.is_enqueuing_replay() {
            return false;
        }
        let Some(step) = self.steps.queue.pop_front() else { return false };
        if self.steps.queue.is_empty() {
            // Free the buffer, so that idle connections use no memory for steps.
            self.steps.queue = VecDeque::new();
        }
        match step {
            Step::ConnAck => self.send_connack(out),
            Step::ApplyChange => self.apply_change(),
            Step::AcknowledgeChange => self.acknowledge_change(out),
            Step::StartCleanupTimer => self.start_cleanup_timer(),
            Step::EndSession => self.end_session(),
            Step::Finish => self.finish(),
            mut step => {
                if let Some(request) = self.request_for(&mut step) {
                    self.steps.tag += 1;
                    self.steps.current = Some(step);
                    self.actions.push_back(Action::Request(self.steps.tag, request));
                }
            }
        }
        true
    }

    fn request_for(&self, step: &mut Step) -> Option<Request> {
        let consume = |queue, ack_mode, exclusive| {
            let prefetch = if ack_mode == AckMode::Manual { self.client.in_flight_max } else { 0 };
            // The tag appears only in listings, and is the same as in RabbitMQ.
            let (tag, arguments) = ("mqtt".to_owned(), FieldTable::default());
            Request::Consume(Consume {
                queue,
                tag,
                ack_mode,
                exclusive,
                arguments,
                prefetch,
                uses_credit: false,
            })
        };
        match step {
            Step::Required(request) | Step::BestEffort(request) => {
                Some(std::mem::replace(request, Request::Flush))
            }
            Step::Declare(queue_kind, _) if self.session.queue(*queue_kind).is_none() => {
                Some(Request::Declare(self.queue_declaration(*queue_kind)))
            }
            Step::DeclareGroup(filter) => Some(Request::Declare(self.group_declaration(filter))),
            // Do not start consumers for a connection that is closing.
            Step::Consume(_) | Step::JoinGroup(_) if self.is_closing() => None,
            Step::Consume(queue_kind)
                if self.session.queue(*queue_kind).is_some_and(|queue| queue.consumer.is_none()) =>
            {
                let ack_mode = if *queue_kind == SessionQueueKind::AtMostOnce {
                    AckMode::Automatic
                } else {
                    AckMode::Manual
                };
                // The consumer is exclusive, so that messages stay in order even if an earlier connection is
                // unreachable.
                Some(consume(queue_kind.queue(&self.client.id), ack_mode, true))
            }
            Step::JoinGroup(filter) if self.session.groups.get(filter)?.consumer.is_none() => {
                Some(consume(names::group_queue(filter), AckMode::Manual, false))
            }
            _ => None,
        }
    }

    pub(super) fn on_response(&mut self, tag: u64, result: Result<Response, AmqpError>, out: &mut BytesMut) {
        let is_current = tag == self.steps.tag;
        let Some(step) = self.steps.current.take_if(|_| is_current) else { return };
        match result {
            Ok(response) => self.on_success(step, response, out),
            Err(error) => self.on_error(step, error, out),
        }
    }

    fn on_success(&mut self, step: Step, response: Response, out: &mut BytesMut) {
        match (step, response) {
            (_, Response::Session(stored)) => self.on_session(*stored),
            (_, Response::Authorized(results)) => self.on_change_authorized(results),
            (_, Response::Retained(matches)) => self.on_retained_matches(matches),
            (_, Response::Log(records)) => self.on_log_reread(&records, out),
            (Step::Declare(queue_kind, _), _) => {
                let (is_durable, expires_ms) = (self.session.is_persistent(), self.session.expires_ms());
                *self.session.queue_mut(queue_kind) = Some(Queue { is_durable, expires_ms, consumer: None });
            }
            (Step::Consume(queue_kind), Response::Consumer(consumer)) => {
                if let Some(queue) = self.session.queue_mut(queue_kind) {
                    queue.consumer = Some(consumer);
                }
                // The earlier connection has now lost its deliveries and cannot log any more PUBRELs, so read
                // the log again.
                if queue_kind == SessionQueueKind::Acknowledged
                    && std::mem::take(&mut self.session.is_contended)
                {
                    self.steps.queue.push_front(Step::Required(Request::ReadLog));
                }
            }
            (Step::JoinGroup(filter), Response::Consumer(consumer)) => {
                match self.session.groups.get_mut(&filter) {
                    Some(group) => group.consumer = Some(consumer),
                    // The subscription was revoked meanwhile.
                    None => self.actions.push_back(Action::Cancel(consumer)),
                }
            }
            (_, Response::Done | Response::Consumer(_)) => {}
        }
    }

    fn on_error(&mut self, step: Step, error: AmqpError, out: &mut BytesMut) {
        let retry_at = Some(self.now.elapsed + RETRY_DELAY);
        match step {
            Step::BestEffort(_) => {}
            Step::Declare(queue_kind, attempts)
                if error.code == ReplyCode::ResourceLocked && attempts < DECLARE_ATTEMPTS =>
            {
                self.steps.paused_until = retry_at;
                self.steps.queue.push_front(Step::Declare(queue_kind, attempts + 1));
            }
            // The queue already exists, but was declared by a node with different settings.
            Step::DeclareGroup(_) if error.text.starts_with("inequivalent") => {}
            Step::Consume(_) if error.text.ends_with("in exclusive use") => {
                self.session.consume_retry_at = retry_at
            }
            // The group's queue was deleted, or the user may no longer read it. The rest of the session works.
            Step::JoinGroup(filter)
                if matches!(self.phase, Phase::OpeningSession) && error.code != ReplyCode::InternalError =>
            {
                self.session.groups.remove(&filter);
            }
            _ if self.steps.change.is_some() => self.fail_change(error.into(), out),
            _ => self.fail(error.into(), out),
        }
    }

    pub(super) fn retry_consumers(&mut self) {
        let (now, is_idle) = (self.now.elapsed, self.steps.is_idle());
        if self.session.consume_retry_at.take_if(|at| is_idle && *at <= now).is_some() {
            self.steps.queue.extend(SessionQueueKind::ALL.map(Step::Consume));
        }
    }
}
