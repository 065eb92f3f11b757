//! The work that a session finishes, in order, before it handles its next frame.

use std::time::Duration;

use bytes::BytesMut;
use warren_types::AmqpError;
use warren_types::connection::Command;
use warren_types::request::{QueueDelete, Reply, Request};

use super::context::Context;
use super::job::{Continuation, Job};
use super::session::Session;
use crate::Error;
use crate::performative::Detach;

impl Session {
    pub(super) fn is_waiting(&self) -> bool {
        self.in_flight.is_some() || !self.jobs.is_empty()
    }

    pub(super) fn job_deadline(&self) -> Option<Duration> {
        if let Some(Job::AwaitOutcomes { until, .. }) = self.jobs.front() { Some(*until) } else { None }
    }

    /// Makes a request the session's next job.
    pub(super) fn request(&mut self, request: Request, continuation: Continuation) {
        self.jobs.push_front(Job::Request(Box::new(request), continuation));
    }

    pub(super) fn delete_queue(&mut self, queue: String) {
        let delete = QueueDelete { queue, if_unused: false, if_empty: false };
        self.request(Request::QueueDelete(delete), Continuation::Ignore);
    }

    /// Runs jobs until one has to wait.
    pub(super) fn run_jobs(&mut self, context: &mut Context, out: &mut BytesMut) {
        while self.in_flight.is_none()
            && let Some(job) = self.jobs.pop_front()
        {
            match job {
                Job::Request(request, continuation) => {
                    self.in_flight = Some(continuation);
                    let channel = self.broker_channel();
                    context.command(Command::Request { channel, opening: 0, tag: 0, request: *request });
                }
                Job::AwaitOutcomes { handle, until } => {
                    let is_owed =
                        handle.map_or_else(|| self.owes_outcomes(), |handle| self.owed_outcomes(handle) > 0);
                    if is_owed && context.now < until && !context.is_blocked {
                        return self.jobs.push_front(job);
                    }
                }
                Job::ConfirmDetach { handle, closed } => {
                    self.confirm_detach(Detach { handle, closed, error: None }, context, out)
                }
                Job::ReleaseLinks => self.release_links(context),
                Job::ConfirmEnd => self.send_end(None, out),
            }
        }
    }

    pub(super) fn on_reply(
        &mut self,
        reply: Result<Reply, AmqpError>,
        context: &mut Context,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        match self.in_flight.take() {
            Some(Continuation::Attach(attaching)) => self.continue_attach(attaching, reply, context, out),
            Some(Continuation::Manage(call)) => self.continue_call(call, reply, context, out),
            Some(Continuation::Ignore) | None => Ok(()),
        }
    }
}
