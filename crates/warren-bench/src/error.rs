//! Errors that end a run. Their exit codes match those of the other commands.

use std::io;
use std::process::ExitCode;

use warren_amqp10::error::UNAUTHORIZED_ACCESS;

/// An error that ends a run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BenchError {
    /// The arguments are invalid.
    #[error("{0}")]
    Usage(String),
    /// The TCP connection could not be established.
    #[error("failed to connect to {address}: {source}")]
    Unreachable { address: String, source: io::Error },
    /// An established connection failed.
    #[error("connection to {address} failed ({operation}): {source}")]
    Io { address: String, operation: &'static str, source: io::Error },
    /// The broker did not respond in time.
    #[error("{address} did not respond to {request} within {waited_s} s")]
    Timeout { address: String, request: &'static str, waited_s: u64 },
    /// The broker closed a channel or the connection, with a reason.
    #[error("{address} closed the {scope} with {code}: {text}")]
    Refused { address: String, scope: &'static str, code: u16, text: String },
    /// The broker closed an AMQP 1.0 link, session or connection.
    #[error("{address} closed the {scope} with {condition}: {text}")]
    Closed { address: String, scope: &'static str, condition: String, text: String },
    /// The broker rejected a request but kept the connection open.
    #[error("{address} rejected {request} with {code}: {text}")]
    Rejected { address: String, request: String, code: u16, text: String },
    /// The broker refused a login or a request over the stream protocol for lack of permission.
    #[error("{address} rejected {request} with {code}: {text}")]
    Denied { address: String, request: &'static str, code: u16, text: &'static str },
    /// The broker violated the protocol.
    #[error("protocol error from {address}: {detail}")]
    Protocol { address: String, detail: String },
    /// A system call failed.
    #[error("failed to {operation}: {source}")]
    System { operation: &'static str, source: io::Error },
}

/// The AMQP reply code `ACCESS_REFUSED`.
const ACCESS_REFUSED: u16 = 403;

impl BenchError {
    /// Creates a protocol error for the broker at `address`.
    pub(crate) fn protocol(address: &str, detail: &str) -> Self {
        Self::Protocol { address: address.to_owned(), detail: detail.to_owned() }
    }

    /// Returns the exit code: 2 for usage errors, 3 for broker errors, 6 if access was refused, 7 if the
    /// broker is unreachable, and 8 for timeouts.
    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::Usage(_) => 2,
            Self::Refused { code: ACCESS_REFUSED, .. } | Self::Denied { .. } => 6,
            Self::Closed { condition, .. } if condition == UNAUTHORIZED_ACCESS => 6,
            Self::Refused { .. }
            | Self::Closed { .. }
            | Self::Rejected { .. }
            | Self::Io { .. }
            | Self::Protocol { .. }
            | Self::System { .. } => 3,
            Self::Unreachable { .. } => 7,
            Self::Timeout { .. } => 8,
        })
    }
}
