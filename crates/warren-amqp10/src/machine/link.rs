//! A link of a session.

use super::consumer::Consumer;
use super::publisher::Publisher;

#[derive(Debug)]
pub(super) struct Link {
    pub(super) kind: LinkKind,
    /// The queue that was created for this link, and is deleted with it.
    pub(super) temporary_queue: Option<String>,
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
