//! The errors of commands, and their exit codes.

use std::process::ExitCode;

use warren_api::without_terms;

use super::readable::object_at;
use crate::escape::escaped;

/// The error type of the operator commands.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each variant's message shows what its fields hold")]
pub enum Failure {
    /// A check failed, or the command cannot be carried out. The text is the complete message.
    #[error("{0}")]
    Failed(String),
    /// The arguments are invalid.
    #[error("{0}")]
    Usage(String),
    /// The requested object does not exist.
    #[error("{}", not_found(path, reason))]
    NotFound { path: String, reason: String },
    /// The node rejected the credentials, or the user lacks a permission.
    #[error("access denied: {0}")]
    AccessDenied(String),
    /// The node cannot be reached.
    #[error("failed to connect to {node}: {reason}")]
    Unreachable { node: String, reason: String },
    /// The node did not respond in time.
    #[error("{node} did not respond within {timeout_s} s")]
    Timeout { node: String, timeout_s: u64 },
    /// The command stopped waiting for an operation that is still in progress.
    #[error("{0}")]
    Unfinished(String),
    /// The node responded with an error status.
    #[error("{reason} (HTTP {status})")]
    Refused { status: u16, reason: String },
    /// A local file or directory cannot be used.
    #[error("{path}: {reason}")]
    Disk { path: String, reason: String },
    /// The response cannot be parsed.
    #[error("invalid response: {0}")]
    InvalidResponse(String),
    /// Another failure, with a prefix for its message and a hint that replaces its own.
    #[error("{prefix}{failure}")]
    Annotated { prefix: &'static str, failure: Box<Self>, hint: Option<&'static str> },
}

impl Failure {
    /// Reports that the described object does not exist.
    pub fn missing(object: String) -> Self {
        Self::NotFound { path: object, reason: String::new() }
    }

    /// Creates a failure from a broker's reason, which may contain Erlang terms.
    pub fn refusal(reason: &str) -> Self {
        Self::Failed(without_terms(reason))
    }

    /// Prints the error and its hint for one of Warren's own commands, and returns the exit code.
    pub fn report(self) -> ExitCode {
        // Errors can contain names that clients chose.
        eprintln!("error: {}", self.message().lines().map(escaped).collect::<Vec<_>>().join("\n"));
        if let Some(hint) = self.hint() {
            eprintln!("hint: {hint}");
        }
        ExitCode::from(self.exit_code())
    }

    /// Unlike `Display`, which RabbitMQ's tools also use, this message has no Erlang terms.
    fn message(&self) -> String {
        if let Self::Annotated { prefix, failure, .. } = self {
            format!("{prefix}{}", failure.message())
        } else if let Self::Refused { status: 400, reason } = self {
            without_terms(reason)
        } else {
            self.to_string()
        }
    }

    /// Returns the process exit code for this failure.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Failed(_) | Self::Refused { .. } | Self::Disk { .. } | Self::InvalidResponse(_) => 1,
            Self::Usage(_) => 2,
            Self::NotFound { .. } => 4,
            Self::AccessDenied(_) => 6,
            Self::Unreachable { .. } => 7,
            Self::Timeout { .. } | Self::Unfinished(_) => 8,
            Self::Annotated { failure, .. } => failure.exit_code(),
        }
    }

    /// Replaces the hint.
    pub(crate) fn with_hint(self, hint: &'static str) -> Self {
        Self::Annotated { prefix: "", failure: Box::new(self), hint: Some(hint) }
    }

    /// Removes the hint.
    pub(crate) fn without_hint(self) -> Self {
        Self::Annotated { prefix: "", failure: Box::new(self), hint: None }
    }

    /// Whether the node's certificate was issued by a CA that the command does not trust.
    pub(crate) fn is_unknown_ca(&self) -> bool {
        matches!(self, Self::Unreachable { reason, .. } if reason.contains("UnknownIssuer"))
    }

    /// Returns a hint that names the command-line option most likely to help. Hints apply only to Warren's
    /// own commands.
    pub(crate) fn hint(&self) -> Option<&'static str> {
        if let Self::Annotated { hint, .. } = self {
            *hint
        } else if self.is_unknown_ca() {
            Some("pass the CA certificate that issued the node's certificate with --ca")
        } else if matches!(self, Self::NotFound { path, .. } if path.starts_with('/') && object_at(path, "").is_none())
        {
            Some(
                "check that --node is the URL of Warren's HTTP API, and that the node runs this command's version or at least 0.4.0",
            )
        } else if matches!(self, Self::Unreachable { reason, .. } if reason.contains("not valid for name")) {
            Some("use a host name that is in the node's certificate")
        } else if matches!(self, Self::AccessDenied(reason) if reason.contains("Not management user")) {
            Some(
                "this command needs a user with the management tag; only publish and consume work without one",
            )
        } else if matches!(self, Self::AccessDenied(reason) if reason.contains("limit")) {
            Some("`warren limits list` shows the limits")
        } else if matches!(self, Self::AccessDenied(reason) if reason.contains("refused for user")) {
            Some("`warren explain-access` shows the user's permission that is missing")
        } else if let Self::Unreachable { .. } = self {
            Some("check that the node is running, or select another one with --node or --data-dir")
        } else {
            matches!(self, Self::AccessDenied(_)).then_some("pass credentials with --user NAME:PASSWORD")
        }
    }
}

/// Names the missing object, and adds the node's reason unless it only repeats the status.
fn not_found(path: &str, reason: &str) -> String {
    // The node names the object itself if it is one that the request only refers to.
    if reason.starts_with("no queue '") || reason.starts_with("no exchange '") {
        return format!("{} was not found", reason.trim_start_matches("no "));
    }
    let object = object_at(path, reason).unwrap_or_else(|| path.to_owned());
    if reason.is_empty() || reason.ends_with("Not Found") || reason.ends_with("not_found") {
        format!("{object} was not found")
    } else {
        format!("{object} was not found: {reason}")
    }
}
