//! Stores a shovel's position in a stream, because an ack does not remove a stream's message.
//!
//! A stream of this cluster records the position in its own log. For any other stream, it is in the shovel's record in
//! the catalogue, which is written less often.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;
use warren_broker::StreamOwner;
use warren_types::{AMQPValue, FieldTable};

use super::cursor::{Anchor, Cursor, Progress, Resume, STREAM_OFFSET};
use super::definition::{Definition, DeleteAfter, Source};
use super::probe::Probe;
use super::protocol::ShovelEnd;
use crate::client::{ClientError, NOT_FOUND};
use crate::cluster::Cluster;
use crate::pump::AckMode;
use crate::records::{self, Id};
use crate::uri::Endpoint;

/// The minimum interval between writes to the catalogue, and the delay after a failed write.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a failed attempt to find a stream's end.
const PROBE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A shovel's record in the catalogue.
#[derive(Clone, Serialize, Deserialize)]
struct Record {
    /// A hash of the stream's name, the configured start and the shovel's generation. Any change voids the position.
    source: String,
    /// The source's brokers and virtual hosts. A position that cannot be verified is valid while one of them remains.
    places: BTreeSet<String>,
    /// The shovel's name in a local stream. A shovel that is deleted and created again gets another one.
    owner: String,
    /// The id of the local stream that the position refers to.
    stream: Option<u64>,
    /// Whether the source was a stream when its broker last described it.
    #[serde(default)]
    is_stream: bool,
    /// A hash of the filter with which the shovel reached its position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    filter: Option<String>,
    resume: Option<Resume>,
    /// The message that identifies the stream while `resume` is a bare offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    marker: Option<Anchor>,
}

impl Record {
    /// Returns the bare offset of a position whose message the consumer may not receive. That becomes the marker.
    fn resume_by_offset(&mut self, resume: Resume) -> Resume {
        self.marker = resume.anchor().or(self.marker);
        Resume::At(resume.next())
    }

    /// Returns the marker if it applies to this position. A stream of this cluster is identified by its id.
    fn marker_at(&self, resume: Option<Resume>) -> Option<Anchor> {
        self.marker.filter(|_| self.stream.is_none() && matches!(resume, Some(Resume::At(1..))))
    }
}

/// The `x-stream-offset` of a shovel's definition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Next,
    Last,
    Age,
    /// A start that does not depend on when the shovel connects.
    Fixed,
}

/// The position of a running shovel. It survives reconnects.
pub(super) struct Position<'a> {
    cluster: &'a Cluster,
    definition: &'a Definition,
    link: Id,
    /// The source's virtual host, if it is in this cluster.
    link_vhost: Option<&'a str>,
    record: Record,
    /// Set if the stream records the position.
    owner: Option<StreamOwner>,
    may_be_stream: bool,
    /// Whether the source was a queue of this cluster when it last existed.
    is_local_queue: bool,
    progress: watch::Sender<Progress>,
    committed: watch::Sender<u64>,
}

impl<'a> Position<'a> {
    pub(super) fn load(
        cluster: &'a Cluster,
        definition: &'a Definition,
        link: Id,
        generation: u64,
        default_vhost: &'a str,
        has_count: bool,
    ) -> Self {
        let uris = &definition.source_uris;
        let name = definition.source.name();
        let places: BTreeSet<String> = uris
            .iter()
            .map(|uri| {
                let vhost = uri.vhost.as_deref().unwrap_or(default_vhost);
                match &uri.endpoint {
                    Endpoint::Local => json!([vhost]).to_string(),
                    Endpoint::Remote { host, port, .. } => {
                        json!([vhost, host, port, uri.amqp10.hostname]).to_string()
                    }
                }
            })
            .collect();
        let local = uris.first().filter(|uri| uri.endpoint == Endpoint::Local && places.len() == 1);
        let source = Id::of(&[name, &definition.stream_offset, &generation.to_string()]).to_string();
        // A `queue-length` shovel without a stored count counts the whole stream again.
        let is_valid = |record: &Record| {
            // A broker with a new address is recognized by its message.
            let is_portable = local.is_none()
                && record.stream.is_none()
                && record.resume.is_some_and(|resume| {
                    resume.anchor().or(record.marker).is_some() || resume == Resume::At(0)
                });
            record.source == source
                && (is_portable || !record.places.is_disjoint(&places))
                && (has_count || definition.delete_after != DeleteAfter::QueueLength)
        };
        let stored = cluster.admin.global_parameter(&records::position(&link, &json!(null)).name);
        let mut record = match stored.and_then(|text| serde_json::from_str(&text).ok()).filter(is_valid) {
            Some(record) => Record { places, ..record },
            None => Record {
                source,
                places,
                owner: format!(
                    "{link} {}",
                    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos()
                ),
                stream: None,
                is_stream: false,
                filter: None,
                resume: None,
                marker: None,
            },
        };
        if definition.filter.is_some() && definition.filter != record.filter {
            record.resume = record.resume.map(|resume| record.resume_by_offset(resume));
        }
        Self {
            cluster,
            definition,
            link,
            link_vhost: local.map(|uri| uri.vhost.as_deref().unwrap_or(default_vhost)),
            progress: watch::Sender::new(Progress { resume: record.resume, tag: None }),
            record,
            owner: None,
            may_be_stream: true,
            is_local_queue: false,
            committed: watch::Sender::default(),
        }
    }

    /// Whether the shovel has had a position in its source. It must not declare that source again as a queue, because
    /// the application could then not declare the stream.
    pub(super) fn has_read_stream(&self) -> bool {
        // A queue's messages may have offsets too.
        let is_stream =
            self.record.is_stream || self.definition.consumer_arguments.contains_key(STREAM_OFFSET);
        (self.record.stream.is_some() && !self.is_local_queue)
            || (is_stream && self.may_be_stream && self.progress.borrow().resume.is_some())
    }

    pub(super) fn may_be_stream(&self) -> bool {
        self.may_be_stream
    }

    /// Whether the shovel reads every message of a stream, so that offsets count its messages.
    pub(super) fn reads_whole_stream(&self) -> bool {
        let has_offset = self.definition.consumer_arguments.contains_key(STREAM_OFFSET);
        self.definition.filter.is_none() && (self.has_read_stream() || (has_offset && self.may_be_stream))
    }

    /// Returns the offset of the next message, if it is known. Offset 0 stands for whichever message is the first.
    pub(super) fn next_offset(&self) -> Option<u64> {
        self.progress.borrow().resume.map(Resume::next).filter(|next| *next > 0)
    }

    /// Returns the arguments with which a new connection must consume.
    pub(super) async fn consumer_arguments(&mut self) -> Result<FieldTable, ClientError> {
        let mut resume = self.progress.borrow().resume;
        let queue = self.definition.source.queue();
        self.may_be_stream &= queue.is_some();
        if let Some((vhost, queue)) = self.link_vhost.zip(queue) {
            let exists = self.cluster.admin.spec(vhost, &queue).is_some();
            // If the stream were declared before the shovel attaches, the shovel would read it without a position.
            if !exists && self.has_read_stream() {
                return Err(ClientError::AddressNotFound(format!("no stream '{queue}' in vhost '{vhost}'")));
            }
            let owner =
                StreamOwner::shovel(self.cluster.local.broker().streams(), vhost, &queue, &self.record.owner);
            if exists {
                self.is_local_queue = owner.is_none();
            }
            if let Some(owner) = &owner {
                // If the stream was deleted and declared again, all of its messages are new to the shovel.
                if let Some(spec) = self.cluster.admin.spec(vhost, &queue)
                    && self.record.stream.replace(spec.id.0).is_some_and(|known| known != spec.id.0)
                {
                    self.record.resume = Some(Resume::At(0));
                }
                let (recorded, end) = owner.position().await.map_err(failed)?;
                let start = (self.configured_start() == Start::Next).then_some(Resume::At(end));
                resume = recorded
                    .or(self.record.resume.map(Resume::next).filter(|next| *next <= end))
                    .map(Resume::At)
                    .or(start);
            }
            (self.may_be_stream, self.owner) = (owner.is_some(), owner);
        }
        let resume = resume.filter(|_| self.may_be_stream);
        self.progress.send_replace(Progress { resume, tag: None });
        let mut arguments = self.definition.consumer_arguments.clone();
        if let Some(resume) = resume {
            arguments.insert(STREAM_OFFSET.into(), AMQPValue::LongLongInt(resume.requested().cast_signed()));
        }
        Ok(arguments)
    }

    /// Drops the position if the source has refused it, and returns whether it did. A queue's messages have offsets too
    /// if they were once in a stream.
    pub(super) fn forget_if_refused(&mut self, error: &ClientError) -> bool {
        let is_refused = refuses_offset(error) && self.progress.borrow().resume.is_some();
        self.may_be_stream &= !is_refused;
        is_refused
    }

    /// Returns the marker if the source no longer has it.
    pub(super) async fn find_missing_marker(&self, probe: &Probe<'_>) -> Result<Option<Anchor>, ClientError> {
        let resume = self.progress.borrow().resume;
        let is_stream = self.record.is_stream || self.only_a_stream_accepts(resume);
        let Some(marker) = self.record.marker_at(resume).filter(|_| is_stream) else { return Ok(None) };
        match probe.verify(marker).await {
            Ok(is_found) => Ok((!is_found).then_some(marker)),
            Err(ClientError::AddressNotFound(_)) => Ok(Some(marker)),
            Err(error) if error.is_channel_error(NOT_FOUND) || refuses_offset(&error) => Ok(Some(marker)),
            Err(error) => Err(error),
        }
    }

    /// Whether a source that accepts the consumer must be a stream.
    fn only_a_stream_accepts(&self, requested: Option<Resume>) -> bool {
        // An AMQP 0-9-1 queue refuses an offset, but one that is read with AMQP 1.0 may ignore it.
        self.definition.consumer_arguments.contains_key(STREAM_OFFSET)
            || self.record.stream.is_some()
            || (requested.is_some() && matches!(self.definition.source, Source::Queue(_)))
    }

    /// Stores the start of a connection, and gives the source its cursor. The source must have accepted the consumer,
    /// which authorizes the shovel.
    pub(super) async fn start(
        &mut self,
        source: &mut ShovelEnd,
        probe: &Probe<'_>,
        missing_marker: Option<Anchor>,
    ) -> Result<(), ClientError> {
        if !self.may_be_stream {
            source.set_queue();
            return Ok(());
        }
        // Only now is it certain that the source exists, and was not just unavailable.
        if let Some(marker) = missing_marker {
            self.progress.send_modify(|progress| progress.resume = Some(Resume::At(0)));
            return Err(marker.missing_error());
        }
        let (definition, requested) = (self.definition, self.progress.borrow().resume);
        let needs_start = requested.is_none() && self.configured_start() != Start::Fixed;
        let is_stream = self.only_a_stream_accepts(requested);
        let description = if needs_start || !is_stream { probe.describe(source).await? } else { None };
        self.record.is_stream = description.map_or(self.record.is_stream, |source| source.is_stream);
        let is_stream = is_stream || self.record.is_stream;
        if !is_stream && description.is_some() {
            source.set_queue();
        }
        if needs_start && is_stream {
            let start =
                self.find_start(source, probe, description.is_some_and(|source| source.is_empty)).await?;
            self.progress.send_modify(|progress| progress.resume = start);
        }
        let mut cursor = Cursor::default();
        cursor.progress = self.progress.clone();
        cursor.requested = requested.filter(|_| is_stream);
        cursor.has_filter = definition.filter.is_some();
        cursor.is_settled = definition.ack_mode == AckMode::NoAck;
        if let Some(owner) = &self.owner {
            owner.claim().await.map_err(failed)?;
            cursor.committed =
                (definition.ack_mode == AckMode::OnConfirm).then(|| self.committed.subscribe());
        }
        self.save().await?;
        if self.owner.is_some() {
            self.write_record(None).await?;
        }
        source.cursor = Some(cursor);
        Ok(())
    }

    /// Returns the position of the consumer's first delivery, or the stream's end if none arrives.
    async fn find_start(
        &mut self,
        source: &mut ShovelEnd,
        probe: &Probe<'_>,
        is_empty: bool,
    ) -> Result<Option<Resume>, ClientError> {
        // The consumer stays attached between attempts, because a new one would skip the messages in between.
        let read_tail = async {
            loop {
                match probe.read_tail(is_empty).await {
                    Err(error) if !refuses_offset(&error) => {
                        tracing::warn!(shovel = %probe.identity.name, %error, "failed to find the end of the stream; retrying");
                        tokio::time::sleep(PROBE_RETRY_DELAY).await;
                    }
                    result => break result,
                }
            }
        };
        let tail = tokio::select! {
            biased;
            start = source.peek_start() => return start,
            tail = read_tail => tail,
        };
        // A source that refuses the offset is a queue, although it has reported no consumers.
        let Ok(tail) = tail else { return Ok(None) };
        let Some((first, last)) = tail else { return Ok(Some(Resume::At(0))) };
        let resume = if self.configured_start() == Start::Last { first } else { last };
        // A filter may hide the message, and an invalid one would stall the consumer.
        let is_unreadable =
            self.definition.filter.is_some() || resume == Resume::After(Anchor::invalid(resume.requested()));
        Ok(Some(if is_unreadable { self.record.resume_by_offset(resume) } else { resume }))
    }

    /// Stores the position whenever it changes.
    pub(super) async fn save_continuously(&mut self) -> Infallible {
        let mut changes = self.progress.subscribe();
        loop {
            let saved = self.save().await;
            if saved.is_err() || self.owner.is_none() {
                tokio::time::sleep(SAVE_INTERVAL).await;
            }
            match saved {
                Ok(()) => drop(changes.changed().await),
                Err(error) => tracing::debug!(%error, "failed to store a position; retrying"),
            }
        }
    }

    pub(super) async fn save(&mut self) -> Result<(), ClientError> {
        let Progress { resume, tag } = *self.progress.borrow();
        match (&self.owner, resume.map(Resume::next)) {
            (Some(owner), Some(next)) => owner.commit_position(next).await.map_err(failed)?,
            (None, _) if resume != self.record.resume => self.write_record(resume).await?,
            _ => {}
        }
        if let Some(tag) = tag {
            self.committed.send_replace(tag);
        }
        Ok(())
    }

    async fn write_record(&mut self, resume: Option<Resume>) -> Result<(), ClientError> {
        let (filter, marker) = (self.definition.filter.clone(), self.record.marker_at(resume));
        let record = Record { resume, filter, marker, ..self.record.clone() };
        self.cluster
            .admin
            .set_parameter(records::position(&self.link, &json!(record)))
            .await
            .map_err(failed)?;
        self.record = record;
        Ok(())
    }

    fn configured_start(&self) -> Start {
        match self.definition.consumer_arguments.inner().get(STREAM_OFFSET) {
            None => Start::Next,
            Some(AMQPValue::LongString(text)) => match text.as_bytes() {
                b"first" => Start::Fixed,
                b"next" => Start::Next,
                b"last" => Start::Last,
                _ => Start::Age,
            },
            Some(_) => Start::Fixed,
        }
    }
}

fn refuses_offset(error: &ClientError) -> bool {
    matches!(error, ClientError::Channel { code: 406, .. } | ClientError::Protocol(_))
        && error.to_string().contains("stream-offset")
}

fn failed(error: impl std::fmt::Display) -> ClientError {
    ClientError::Protocol(format!("failed to access the shovel's position in its stream: {error}"))
}
