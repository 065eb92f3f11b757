//! Why a command did not do what it was asked for: a text on standard error, and an exit code of sysexits.

use crate::operator::Failure;

/// The command line is wrong.
pub(super) const USAGE: u8 = 64;
/// An argument is wrong, or names what there is not.
pub(super) const DATA: u8 = 65;
/// There is no such user.
pub(super) const NO_USER: u8 = 67;
/// The node cannot be reached, a check says no, or the node refuses.
pub(super) const UNAVAILABLE: u8 = 69;
/// Something is not as it must be, such as a user who is there already.
pub(super) const SOFTWARE: u8 = 70;
/// It takes too long.
pub(super) const TOO_LATE: u8 = 75;
/// The node does not let whoever asks.
const NOT_ALLOWED: u8 = 77;

/// Why a command ends early.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// An argument is wrong: the text is followed by the command's usage.
    Argument { code: u8, text: String },
    /// It failed.
    Failed { code: u8, text: String },
    /// It failed, or a check says no, with a text that stands alone.
    Plain { code: u8, text: String },
}

impl Stop {
    /// A failure without an exit code of its own.
    pub(super) fn failed(text: impl Into<String>) -> Self {
        Self::Failed { code: UNAVAILABLE, text: text.into() }
    }

    /// An argument that makes no sense.
    pub(super) fn bad_argument(text: &str) -> Self {
        Self::Argument { code: DATA, text: format!("Bad argument: {text}") }
    }

    /// A check that says no.
    pub(super) fn no(text: impl Into<String>) -> Self {
        Self::Plain { code: UNAVAILABLE, text: text.into() }
    }

    /// A virtual host that there is not.
    pub(super) fn no_vhost(vhost: &str) -> Self {
        Self::Plain { code: DATA, text: format!("Virtual host '{vhost}' does not exist") }
    }

    /// The process's exit code.
    pub(super) fn code(&self) -> u8 {
        match self {
            Self::Argument { code, .. } | Self::Failed { code, .. } | Self::Plain { code, .. } => *code,
        }
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        let text = failure.to_string();
        match failure {
            Failure::No(text) => Self::no(text),
            Failure::Usage(text) => Self::Argument { code: USAGE, text },
            Failure::NotFound { .. } => Self::Plain {
                code: DATA,
                text: "Object (queue, stream, exchange, etc) was not found".to_owned(),
            },
            Failure::NotAllowed(_) => Self::Failed { code: NOT_ALLOWED, text },
            Failure::Unreachable { .. } => Self::failed(text),
            Failure::Timeout { .. } => Self::Failed { code: TOO_LATE, text },
            Failure::Refused { reason, .. } => Self::failed(reason),
            Failure::Disk { .. } | Failure::Nonsense(_) => Self::Failed { code: SOFTWARE, text },
        }
    }
}
