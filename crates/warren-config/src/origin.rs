//! Where a value comes from, so that errors can name the file and line.

use std::fmt;
use std::path::PathBuf;

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The setting was not given.
    BuiltIn,
    /// A line of a file.
    File {
        /// The file.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
    },
    /// An environment variable.
    Variable(String),
    /// The command line.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BuiltIn => f.write_str("built-in"),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(flag) => write!(f, "--{flag}"),
        }
    }
}

/// Something wrong in the configuration, for a person to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// The source of the wrong value.
    pub origin: Origin,
    /// The mistake, and the correction.
    pub text: String,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::BuiltIn => f.write_str(&self.text),
            origin @ (Origin::File { .. } | Origin::Variable(_) | Origin::Flag(_)) => {
                write!(f, "{origin}: {}", self.text)
            }
        }
    }
}

/// A setting's text with its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Given {
    /// The values; exactly one for a setting of [`Arity::One`].
    pub(crate) values: Vec<String>,
    /// The source of the values.
    pub(crate) origin: Origin,
}
