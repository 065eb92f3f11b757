//! A link of a session.

use super::consumer::Consumer;
use super::publisher::Publisher;
use crate::Field;
use crate::performative::{Attach, SENDER, Source, Target};

/// Listings truncate longer names, which only the frame size limits.
const LISTED_CHARACTERS_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Link {
    pub(super) kind: LinkKind,
    /// The queue that was created for this link, and is deleted with it.
    pub(super) temporary_queue: Option<String>,
    pub(super) terms: Box<Terms>,
}

/// The parts of the attach that only listings need.
#[derive(Debug, Default)]
pub(super) struct Terms {
    pub(super) name: String,
    /// The address of the node in the broker; `None` for an anonymous target.
    pub(super) address: Option<String>,
    pub(super) queue: String,
    pub(super) message_max_bytes: Option<u64>,
}

impl Terms {
    /// Takes the terms from the server's response.
    pub(super) fn new(response: &Attach, queue: String) -> Self {
        let address = match response.role == SENDER {
            true => {
                Source::from_value(response.source.clone(), "source").ok().and_then(|source| source.address)
            }
            false => {
                Target::from_value(response.target.clone(), "target").ok().and_then(|target| target.address)
            }
        };
        let shorten = |text: &str| -> String { text.chars().take(LISTED_CHARACTERS_MAX).collect() };
        Self {
            name: shorten(&response.name),
            address: address.as_deref().map(shorten),
            queue,
            message_max_bytes: response.max_message_size,
        }
    }
}

#[derive(Debug)]
pub(super) enum LinkKind {
    /// The client sends messages.
    Publisher(Box<Publisher>),
    /// The client receives messages.
    Consumer(Box<Consumer>),
    /// The server has detached the link. Frames that crossed the detach are ignored until the client responds.
    Detached,
}
