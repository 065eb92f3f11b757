//! The kinds of work that a session can wait for.

use std::time::Duration;

use warren_types::request::Request;

use super::attach_plan::Attaching;
use super::management::call::Call;

#[derive(Debug)]
pub(super) enum Job {
    /// Sends a request to the broker, and waits for the reply.
    Request(Box<Request>, Continuation),
    /// Waits until one link, or every link, has received the outcomes of its publishes.
    AwaitOutcomes {
        handle: Option<u32>,
        until: Duration,
    },
    /// Removes a link that the client has detached, and responds.
    ConfirmDetach {
        handle: u32,
        closed: Option<bool>,
    },
    /// Removes all links of a session that the client has ended.
    ReleaseLinks,
    ConfirmEnd,
}

/// What to do with the reply to a request.
#[derive(Debug)]
pub(super) enum Continuation {
    Attach(Box<Attaching>),
    Manage(Box<Call>),
    Ignore,
}
