//! Tracks the source of each value, so that errors can name the file and line.

use std::fmt;
use std::path::PathBuf;

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The setting has its default value.
    Default,
    /// A line of a file.
    File {
        /// The path of the file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
    /// An environment variable.
    Variable(String),
    /// A command-line flag.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(flag) => write!(f, "--{flag}"),
        }
    }
}

/// An error in the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The source of the invalid value.
    pub origin: Origin,
    /// The cause, and how to fix it.
    pub text: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::Default => f.write_str(&self.text),
            origin @ (Origin::File { .. } | Origin::Variable(_) | Origin::Flag(_)) => {
                write!(f, "{origin}: {}", self.text)
            }
        }
    }
}

/// A setting's unparsed value and its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RawValue {
    /// The values. A setting that is not a list has exactly one.
    pub(crate) values: Vec<String>,
    /// The source of the values.
    pub(crate) origin: Origin,
}
