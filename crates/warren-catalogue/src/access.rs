//! Permissions. Each user has three regular expressions per virtual host, which are compiled when they are
//! set.

use std::fmt;

use regex::{Regex, RegexBuilder};
use warren_proto::catalogue::{Command, PermissionRecord};
use warren_types::{AmqpError, ReplyCode};

use crate::names::amqp_error;
use crate::{backtracking, pcre};

/// Maximum length of a pattern, in bytes.
const PATTERN_MAX_BYTES: usize = 4096;
/// Maximum size of a compiled pattern, in bytes. It limits the memory that a hostile pattern costs
/// on every node.
const COMPILED_MAX_BYTES: usize = 1 << 20;
/// Maximum number of backtracking steps for a pattern with look-around or backreferences. Reaching the limit
/// takes a few milliseconds.
const BACKTRACK_LIMIT: usize = 100_000;

/// The permission that an operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Access {
    /// Declaring and deleting.
    Configure,
    /// Publishing to an exchange, or using a resource as the destination of a binding.
    Write,
    /// Consuming from a queue, or using an exchange as the source of a binding.
    Read,
}

impl Access {
    /// The permission's name in error texts.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Configure => "configure",
            Self::Write => "write",
            Self::Read => "read",
        }
    }
}

/// The object that is accessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Resource<'a> {
    /// An exchange. The empty name is the default exchange, which permissions call `amq.default`.
    Exchange(&'a str),
    /// A queue.
    Queue(&'a str),
}

/// A user's permissions in a virtual host, with compiled patterns.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    pub(crate) record: PermissionRecord,
    configure: Pattern,
    write: Pattern,
    read: Pattern,
}

/// An unanchored regular expression for names, with fast paths for the common patterns.
#[derive(Clone, Debug)]
pub enum Pattern {
    /// The empty pattern, which matches no name.
    Nothing,
    /// A pattern that matches every name.
    Everything,
    /// A pattern for the linear-time engine.
    Linear(Regex),
    /// A pattern with look-around or back-references, as in Perl.
    Backtracking(Box<fancy_regex::Regex>),
}

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// Returns a 406 error (`invalid regexp '…': …`) if the pattern is invalid or too large.
    pub fn compile(pattern: &str) -> Result<Self, AmqpError> {
        let refused = |reason: &dyn fmt::Display| {
            amqp_error(ReplyCode::PreconditionFailed, format!("invalid regexp '{pattern}': {reason}"))
        };
        match pattern {
            "" | "^$" => Ok(Self::Nothing),
            ".*" | "^.*" | "^.*$" | ".*$" => Ok(Self::Everything),
            long if long.len() > PATTERN_MAX_BYTES => {
                let text = format!("a regexp of {} bytes is longer than {PATTERN_MAX_BYTES}", long.len());
                Err(amqp_error(ReplyCode::PreconditionFailed, text))
            }
            other => match RegexBuilder::new(other).size_limit(COMPILED_MAX_BYTES).build() {
                Ok(regex) => Ok(Self::Linear(regex)),
                Err(error) => match backtracking::hazard(other) {
                    Some(hazard) => Err(refused(&hazard)),
                    None => fancy_regex::RegexBuilder::new(other)
                        .delegate_size_limit(COMPILED_MAX_BYTES)
                        .backtrack_limit(BACKTRACK_LIMIT)
                        .build()
                        .map(|regex| Self::Backtracking(Box::new(regex)))
                        .map_err(|_| refused(&reason(&error))),
                },
            },
        }
    }

    /// Compiles a pattern from the log or a snapshot. Earlier releases stored patterns that can crash the engine. They match
    /// nothing, so that the catalogue still opens.
    pub(crate) fn stored(pattern: &str) -> Result<Self, AmqpError> {
        Self::compile(pattern)
            .or_else(|error| if is_hazardous(pattern) { Ok(Self::Nothing) } else { Err(error) })
    }

    /// Checks a command before it is proposed.
    ///
    /// # Errors
    /// Returns a 406 error if one of its patterns can crash the engine.
    pub fn check_command(command: &Command) -> Result<(), AmqpError> {
        let patterns = match command {
            Command::SetPermissions(record) => vec![&record.configure, &record.write, &record.read],
            Command::SetTopicPermissions(record) => vec![&record.write, &record.read],
            other => other.policies().iter().map(|policy| &policy.pattern).collect(),
        };
        patterns
            .into_iter()
            .filter(|pattern| is_hazardous(pattern))
            .try_for_each(|pattern| Self::compile(pattern).map(drop))
    }

    /// Compiles a policy's pattern, which follows PCRE unless the policy has the legacy reach.
    ///
    /// # Errors
    /// Fails like [`Self::compile`].
    pub fn for_policy(pattern: &str, has_legacy_reach: bool) -> Result<Self, AmqpError> {
        let is_verbatim = has_legacy_reach || pattern.len() > PATTERN_MAX_BYTES;
        match if is_verbatim { pattern.to_owned() } else { pcre::translate(pattern) } {
            // An empty policy pattern matches everything, unlike an empty permission pattern.
            source if source.is_empty() => Ok(Self::Everything),
            // A pattern that earlier releases accepted stays valid, and an error quotes what the operator wrote.
            source => Self::compile(&source).or_else(|_| Self::stored(pattern)),
        }
    }

    /// Whether the pattern matches a name.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Linear(regex) => regex.is_match(name),
            // A match that exceeds the step limit fails, which is deterministic across nodes.
            Self::Backtracking(regex) => regex.is_match(name).unwrap_or(false),
        }
    }
}

fn is_hazardous(pattern: &str) -> bool {
    pattern.len() <= PATTERN_MAX_BYTES && backtracking::hazard(pattern).is_some()
}

// The last line of the error has the reason. The earlier lines only point at the position.
fn reason(error: &regex::Error) -> String {
    let text = error.to_string();
    text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
}

impl Grant {
    /// Compiles the three patterns of a permission record.
    ///
    /// # Errors
    /// Returns a 406 error (`invalid regexp '…': …`) if a pattern does not compile.
    pub(crate) fn compile(record: PermissionRecord) -> Result<Self, AmqpError> {
        Ok(Self {
            configure: Pattern::stored(&record.configure)?,
            write: Pattern::stored(&record.write)?,
            read: Pattern::stored(&record.read)?,
            record,
        })
    }

    pub(crate) fn allows(&self, access: Access, name: &str) -> bool {
        match access {
            Access::Configure => &self.configure,
            Access::Write => &self.write,
            Access::Read => &self.read,
        }
        .matches(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_that_crash_the_backtracking_engine_are_refused() {
        let cycle: String = (1..=300).map(|group| format!(r"(a\g<{}>?)", group % 300 + 1)).collect();
        let overflow = "(?=a)(((a{4294967295}){4294967295}){4294967295})";
        for pattern in [r"(a\g<1>?\g<1>?\g<1>?)", overflow, cycle.as_str()] {
            assert!(Pattern::compile(pattern).is_err(), "{pattern}");
            assert!(!Pattern::stored(pattern).unwrap().matches("aabb"), "{pattern}");
        }
        for pattern in [r"^(?!amq\.).*", r"^(a)\1(b)\2$", r"^(a\g<1>?b)$", r"(\1?a)+"] {
            assert!(Pattern::compile(pattern).unwrap().matches("aabb"), "{pattern}");
        }
    }
}
