//! The queues and bindings in a snapshot. There may be millions, so they are converted one at a time and never
//! held as a list of records.

use std::borrow::Cow;
use std::sync::Arc;

use prost::Message as _;
use prost::encoding::message;
use warren_types::{FieldTable, QueueId, QueueSpec};

use super::wire::Arguments;
use super::{BindingRecord, SharedTables, fields};
use crate::DecodeError;
use crate::convert::{Codec, Context, Required, Wire};
use crate::generated::catalogue as pb;

pub(super) const MESSAGE_NAME: &str = "catalogue snapshot";
pub(super) const CONTEXT: Context = Context::new(MESSAGE_NAME, usize::MAX);

/// The field numbers of `Vhost.queues` and `Vhost.bindings`.
pub(super) const QUEUES: u32 = 4;
pub(super) const BINDINGS: u32 = 5;

/// A virtual host's queues and bindings, encoded as fields of the `Vhost` message.
#[derive(Clone, Debug, PartialEq)]
pub struct EncodedTopology<'a> {
    pub(super) fields: Cow<'a, [u8]>,
    pub(super) queue_count: usize,
}

impl EncodedTopology<'_> {
    /// Encodes queues and bindings in the given order.
    pub fn new<'q>(
        queues: impl Iterator<Item = &'q QueueSpec>,
        bindings: impl Iterator<Item = BindingRecord>,
    ) -> Self {
        let (mut fields, mut queue_count) = (Vec::new(), 0);
        let mut encoded = pb::Queue::default();
        let mut arguments: Option<&Arc<FieldTable>> = None;
        for queue in queues {
            if !arguments.replace(&queue.arguments).is_some_and(|last| Arc::ptr_eq(last, &queue.arguments)) {
                encoded.arguments = Arguments::to_wire(&queue.arguments);
            }
            encoded.name.clear();
            encoded.name.push_str(&queue.name);
            encoded = pb::Queue {
                id: queue.id.0,
                name: encoded.name,
                host: Some(queue.host.to_wire()),
                durable: queue.durable,
                exclusive: queue.exclusive.to_wire(),
                auto_delete: queue.auto_delete,
                arguments: encoded.arguments,
            };
            message::encode(QUEUES, &encoded, &mut fields);
            queue_count += 1;
        }
        for mut binding in bindings {
            // The enclosing message names the virtual host for all of its bindings.
            binding.vhost.clear();
            message::encode(BINDINGS, &binding.to_wire(), &mut fields);
        }
        Self { fields: fields.into(), queue_count }
    }

    /// The encoded fields. Concatenating those of several topologies gives their union.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.fields
    }

    /// The number of queues.
    #[must_use]
    pub fn queue_count(&self) -> usize {
        self.queue_count
    }

    /// Decodes the queues, which belong to `vhost`. A corrupt queue yields an error.
    pub fn queues(
        &self,
        vhost: &Arc<str>,
        tables: &mut SharedTables,
    ) -> impl Iterator<Item = Result<QueueSpec, DecodeError>> {
        let mut queue = pb::Queue::default();
        self.messages(QUEUES).map(move |bytes| {
            queue.clear();
            queue.merge(bytes?).map_err(malformed)?;
            Ok(QueueSpec {
                id: QueueId(queue.id),
                vhost: Arc::clone(vhost),
                name: Arc::from(queue.name.as_str()),
                host: Required::from_wire(queue.host, CONTEXT.field("host"))?,
                durable: queue.durable,
                exclusive: Wire::from_wire(queue.exclusive, CONTEXT)?,
                auto_delete: queue.auto_delete,
                arguments: tables.decode(&queue.arguments, CONTEXT.field("arguments"))?,
            })
        })
    }

    /// Decodes the bindings, without the name of their virtual host. A corrupt binding yields an error.
    pub fn bindings(&self) -> impl Iterator<Item = Result<BindingRecord, DecodeError>> {
        self.messages(BINDINGS)
            .map(|bytes| Wire::from_wire(pb::Binding::decode(bytes?).map_err(malformed)?, CONTEXT))
    }

    fn messages(&self, number: u32) -> impl Iterator<Item = Result<&[u8], DecodeError>> {
        fields::split(&self.fields).filter_map(move |field| match field {
            Ok(field) => field.content.filter(|_| field.number == number).map(Ok),
            Err(error) => Some(Err(malformed(error))),
        })
    }
}

pub(super) fn malformed(error: prost::DecodeError) -> DecodeError {
    CONTEXT.malformed(error)
}
