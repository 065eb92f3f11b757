//! SUBSCRIBE, UNSUBSCRIBE, and private reply queues.

use warren_types::request::{Binding, Consume, QueueDelete};
use warren_types::{AckMode, FieldTable};

use super::acknowledge::AckScope;
use super::send::destination;
use super::steps::Step;
use super::subscriptions::{DESTINATION_TAG_PREFIX, ID_TAG_PREFIX, Subscription};
use super::{Action, Connection};
use crate::destination::{Destination, TEMP_QUEUE};
use crate::error::ErrorFrame;
use crate::frame::Frame;
use crate::{properties, queue};

/// The maximum length of a consumer tag in bytes.
const TAG_MAX: usize = 255;

/// Derives the consumer tag from a frame's `id` header, or from its `destination` if it has no `id`.
fn tag_of(frame: &Frame) -> Result<String, ErrorFrame> {
    let command = frame.command.name();
    let tag = match (frame.text("id"), frame.text("destination")) {
        (Some(id), _) if id.starts_with(TEMP_QUEUE) => {
            let text = format!("{command} 'id' may not start with {TEMP_QUEUE}\n");
            return Err(ErrorFrame::new("Invalid id", text));
        }
        (Some(id), _) => format!("{ID_TAG_PREFIX}{id}"),
        (None, Some(destination)) => format!("{DESTINATION_TAG_PREFIX}{destination}"),
        (None, None) => {
            let text = format!("{command} must include a 'destination' or 'id' header");
            return Err(ErrorFrame::new("Missing destination or id", text));
        }
    };
    check_length(tag)
}

fn check_length(tag: String) -> Result<String, ErrorFrame> {
    if tag.len() > TAG_MAX {
        return Err(ErrorFrame::new("Invalid id", "the subscription's name is too long\n"));
    }
    Ok(tag)
}

fn ack_scope(frame: &Frame) -> Result<Option<AckScope>, ErrorFrame> {
    match frame.text("ack").as_deref() {
        None | Some("auto") => Ok(None),
        Some("client") => Ok(Some(AckScope::UpTo)),
        Some("client-individual") => Ok(Some(AckScope::One)),
        Some(_) => Err(ErrorFrame::invalid_header("ack", "auto, client or client-individual")),
    }
}

impl Connection {
    pub(super) fn subscribe(&mut self, frame: &Frame) -> Result<(), ErrorFrame> {
        check_durable(frame)?;
        let (_, destination) = destination(frame)?;
        let (tag, ack) = (tag_of(frame)?, ack_scope(frame)?);
        if self.subscriptions.has_tag(&tag) {
            let text = format!("A subscription identified by '{tag}' already exists.");
            return Err(ErrorFrame::new("Duplicated subscription identifier", text).fatal());
        }
        let prefetch: u64 = properties::number(frame, "prefetch-count")?.unwrap_or_default();
        let arguments = queue::consumer_arguments(frame)?;
        let queue = self.prepare_source(&destination, frame)?;
        let consume = Consume {
            queue: queue.clone(),
            tag: tag.clone(),
            ack_mode: if ack.is_some() { AckMode::Manual } else { AckMode::Automatic },
            exclusive: false,
            arguments,
            prefetch: u16::try_from(prefetch).unwrap_or(u16::MAX),
            uses_credit: false,
        };
        let is_topic = matches!(destination, Destination::Topic(_));
        let subscription = Subscription { tag, queue, ack, is_topic, temp_queue_id: None };
        self.steps.push_back(Step::Consume(consume, subscription));
        Ok(())
    }

    /// Schedules the declaration and binding of a subscription's queue, and returns its name.
    fn prepare_source(&mut self, destination: &Destination, frame: &Frame) -> Result<String, ErrorFrame> {
        let (exchange, key) = match destination {
            Destination::Queue(name) => {
                self.steps.push_back(Step::Declare(queue::for_named_queue(name, frame, true)?));
                return Ok(name.clone());
            }
            Destination::ExistingQueue(name) | Destination::ReplyQueue(name) => return Ok(name.clone()),
            Destination::TempQueue(_) => return Ok(String::new()),
            Destination::Topic(key) => (self.settings.topic_exchange.clone(), key),
            Destination::Exchange { name, key } => (name.clone(), key),
        };
        let name = match (frame.text("x-queue-name"), frame.text("id")) {
            (Some(name), _) => name.into_owned(),
            (None, Some(id)) if queue::is_durable(frame) => queue::durable_name(key, &id),
            (None, _) => {
                self.generated_name_count += 1;
                queue::transient_name(&self.session, self.generated_name_count)
            }
        };
        self.steps.push_back(Step::Declare(queue::for_subscription(destination, name.clone(), frame)?));
        self.steps.push_back(Step::Bind(Binding {
            queue: name.clone(),
            exchange,
            routing_key: key.clone(),
            arguments: FieldTable::default(),
        }));
        Ok(name)
    }

    pub(super) fn unsubscribe(&mut self, frame: &Frame) -> Result<(), ErrorFrame> {
        check_durable(frame)?;
        let tag = tag_of(frame)?;
        let Some((id, subscription)) = self.subscriptions.remove_tag(&tag) else {
            let shown = match (frame.text("id"), frame.text("destination")) {
                (Some(id), _) => format!("id='{id}'"),
                (None, destination) => format!("destination='{}'", destination.unwrap_or_default()),
            };
            let text = format!(
                "UNSUBSCRIBE must refer to an existing subscription.\nSubscription to \"{shown}\" not found.\n"
            );
            return Err(ErrorFrame::new("No subscription found", text));
        };
        // An auto-delete queue may be gone now, so the next SEND must redeclare it.
        self.declared.remove(&subscription.queue);
        self.actions.push_back(Action::Cancel(id));
        if subscription.is_topic && queue::is_durable(frame) {
            let delete = QueueDelete { queue: subscription.queue, if_unused: false, if_empty: false };
            self.steps.push_back(Step::Delete(delete));
        }
        Ok(())
    }

    /// Schedules the declaration of a private reply queue, unless one with this ID exists.
    pub(super) fn prepare_reply_queue(&mut self, id: &str) -> Result<(), ErrorFrame> {
        if self.reply_queues.contains_key(id) {
            return Ok(());
        }
        let tag = check_length(format!("{ID_TAG_PREFIX}{TEMP_QUEUE}{id}"))?;
        let consume = Consume {
            queue: String::new(),
            tag: tag.clone(),
            ack_mode: AckMode::Automatic,
            exclusive: false,
            arguments: FieldTable::default(),
            prefetch: 0,
            uses_credit: false,
        };
        let temp_queue_id = Some(id.to_owned());
        let subscription =
            Subscription { tag, queue: String::new(), ack: None, is_topic: false, temp_queue_id };
        self.steps.push_back(Step::Declare(queue::reply_queue()));
        self.steps.push_back(Step::Consume(consume, subscription));
        Ok(())
    }
}

/// Checks that a durable subscription has an ID, from which its queue name is derived.
fn check_durable(frame: &Frame) -> Result<(), ErrorFrame> {
    if queue::is_durable(frame) && frame.header("id").is_none() {
        return Err(ErrorFrame::new("Missing Header", "Header 'id' is required for durable subscriptions"));
    }
    Ok(())
}
