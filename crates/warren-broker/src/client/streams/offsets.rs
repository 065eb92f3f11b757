//! Sends a client's stored offsets to their streams. They bypass the publisher, so that an alarm does not block a
//! consumer.

use std::time::Duration;

use warren_catalogue::{Access, Resource};
use warren_types::chunk::{REFERENCE_MAX_BYTES, StoredOffset};
use warren_types::connection::SINGLE_CHANNEL;
use warren_types::spare::Fifo;
use warren_types::{AmqpError, PublishToken, ReplyCode, SessionPublish, ShortStr};

use super::StreamClient;
use crate::access::{Gate, RemoteDecisions, resource_check};
use crate::client::authorize::authorize_stream;
use crate::client::commands::Task;
use crate::session::handle::SessionInput;

/// The number of inputs that may wait for a session before stored offsets are dropped. Only a connection that an alarm
/// blocks can reach it, because any other one is no longer read.
const OUTBOX_MAX: usize = 4096;
/// How long a closing connection waits for a backend to authorize its last offsets.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct HeldOffset {
    pub(super) stream: String,
    pub(super) reference: String,
    pub(super) offset: u64,
}

/// Offsets that wait while a backend decides whether the user may read the first one's stream.
#[derive(Default)]
pub(super) struct HeldOffsets {
    offsets: Fifo<HeldOffset>,
    pub(super) request: Option<Task<RemoteDecisions>>,
}

impl HeldOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }
}

impl StreamClient {
    /// Raises a producer's last publishing id without publishing, for a stream that is copied from another broker.
    ///
    /// # Errors
    /// Returns 403 without write permission, 404 if there is no such stream, or 406 if the name is too long.
    pub fn raise_sequence(&mut self, stream: &str, reference: &str, id: u64) -> Result<(), AmqpError> {
        let stored = StoredOffset { reference: reference.as_bytes(), offset: id, is_producer: true };
        self.store_offset(&mut Gate::new(self.client.caller.principal.clone()), stream, stored)
    }

    pub(super) fn submit_offset(&mut self, offset: HeldOffset) {
        if self.held_offsets.offsets.len() < OUTBOX_MAX {
            self.held_offsets.offsets.push_back(offset);
        }
        if self.held_offsets.request.is_none() {
            self.send_offsets(Gate::new(self.client.caller.principal.clone()));
        }
    }

    pub(super) fn release_offsets(&mut self, decision: RemoteDecisions) {
        let mut gate = Gate::new(self.client.caller.principal.clone());
        gate.record(decision);
        self.held_offsets.request = None;
        self.send_offsets(gate);
    }

    pub(super) async fn drain_offsets(&mut self) {
        let until = tokio::time::Instant::now() + DRAIN_TIMEOUT;
        while let Some(request) = self.held_offsets.request.take()
            && let Ok(decision) = tokio::time::timeout_at(until, request).await
        {
            self.release_offsets(decision);
        }
    }

    fn send_offsets(&mut self, mut gate: Gate) {
        while let Some(held) = self.held_offsets.offsets.pop_front() {
            let stored = StoredOffset {
                reference: held.reference.as_bytes(),
                offset: held.offset,
                is_producer: false,
            };
            let Err(error) = self.store_offset(&mut gate, &held.stream, stored) else { continue };
            if let Some(request) = gate.ask() {
                self.held_offsets.offsets.push_front(held);
                self.held_offsets.request = Some(Box::pin(request));
                return;
            }
            self.client.audit_access_error("store offset", Some(&error));
            self.client.log_error(&format!("failed to store an offset: {error}"));
        }
    }

    fn store_offset(
        &mut self,
        gate: &mut Gate,
        stream: &str,
        stored: StoredOffset<'_>,
    ) -> Result<(), AmqpError> {
        let caller = &self.client.caller;
        let access = if stored.is_producer { Access::Write } else { Access::Read };
        let (host, queue) = {
            let catalogue = caller.broker.catalogue().read();
            let is_subscribed = || self.subscriptions.streams().any(|(_, spec)| *spec.name == *stream);
            if caller.principal.has_remote_rules() && (stored.is_producer || !is_subscribed()) {
                gate.check(&catalogue, &resource_check(&caller.vhost, access, Resource::Queue(stream)))?;
            }
            let spec = authorize_stream(&catalogue, &caller.principal, &caller.vhost, access, stream)?;
            (spec.host, spec.id)
        };
        if stored.reference.len() > REFERENCE_MAX_BYTES {
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, "the name is longer than 255 bytes"));
        }
        if self.client.outbox.0.len() >= OUTBOX_MAX {
            return Err(AmqpError::new(
                ReplyCode::ResourceError,
                "the stream's leader is not accepting writes",
            ));
        }
        let message = stored.into_message(ShortStr::default());
        let token =
            PublishToken { connection: caller.connection, channel: SINGLE_CHANNEL, opening: 0, number: 0 };
        let publish = SessionPublish { queues: vec![queue], message, ..SessionPublish::default() };
        self.client.send(host, SessionInput::publish(vec![(token, publish)]));
        Ok(())
    }
}
