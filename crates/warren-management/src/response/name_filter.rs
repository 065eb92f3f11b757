//! The `name` filter of listings: a substring, or a regular expression with a time limit.

use std::time::{Duration, Instant};

use warren_broker::admin::Pattern;

use crate::error::{ApiError, INVALID_LIST_QUERY};

const NAME_MAX_BYTES: usize = 1024;
/// Time limit for matching one regular expression against all names. A pattern with look-around can take
/// milliseconds per name.
pub(crate) const REGEX_TIME_MAX: Duration = Duration::from_secs(2);

/// A case-insensitive filter on names.
#[derive(Debug, Default)]
pub(crate) enum NameFilter {
    #[default]
    All,
    /// A substring, stored in lowercase.
    Substring(String),
    /// The source of a regular expression. It is compiled later, because compiling can also be slow.
    Regex(String),
}

impl NameFilter {
    /// Creates a filter from the `name` and `use_regex` query parameters.
    ///
    /// # Errors
    /// Returns 400 if the filter is too long.
    pub(crate) fn new(name: &str, is_regex: bool) -> Result<Self, ApiError> {
        match name.len() {
            0 => Ok(Self::All),
            1..=NAME_MAX_BYTES if is_regex => Ok(Self::Regex(format!("(?i){name}"))),
            1..=NAME_MAX_BYTES => Ok(Self::Substring(name.to_lowercase())),
            _ => Err(ApiError::BadRequest(format!("name is longer than {NAME_MAX_BYTES} bytes"))),
        }
    }

    /// Keeps the items whose name matches. With a regular expression, this must not be called on a runtime
    /// thread.
    ///
    /// # Errors
    /// Returns 400 if the regular expression is invalid or exceeds the time limit.
    pub(crate) fn retain<T>(&self, items: &mut Vec<T>, name: impl Fn(&T) -> &str) -> Result<(), ApiError> {
        self.retain_within(REGEX_TIME_MAX, items, name)
    }

    fn retain_within<T>(
        &self,
        limit: Duration,
        items: &mut Vec<T>,
        name: impl Fn(&T) -> &str,
    ) -> Result<(), ApiError> {
        let mut matcher = self.matcher_within(limit)?;
        items.retain(|item| matcher.matches(name(item)));
        matcher.finish()
    }

    /// Prepares to match many names. With a regular expression, this must not be called on a runtime thread.
    ///
    /// # Errors
    /// Returns 400 if the regular expression is invalid.
    pub(crate) fn matcher(&self) -> Result<Matcher<'_>, ApiError> {
        self.matcher_within(REGEX_TIME_MAX)
    }

    fn matcher_within(&self, limit: Duration) -> Result<Matcher<'_>, ApiError> {
        Ok(match self {
            Self::All => Matcher::All,
            Self::Substring(part) => Matcher::Substring { part, buffer: String::new() },
            Self::Regex(source) => {
                let invalid = |_| ApiError::BadRequest(INVALID_LIST_QUERY.to_owned());
                let pattern = Box::new(Pattern::compile(source).map_err(invalid)?);
                Matcher::Regex { pattern, deadline: Instant::now() + limit }
            }
        })
    }
}

/// A [`NameFilter`] that is being applied to a list. The results are valid only if [`Self::finish`] succeeds.
pub(crate) enum Matcher<'a> {
    All,
    Substring { part: &'a str, buffer: String },
    Regex { pattern: Box<Pattern>, deadline: Instant },
    TimedOut,
}

impl Matcher<'_> {
    pub(crate) fn matches(&mut self, name: &str) -> bool {
        match self {
            Self::All => true,
            // Reusing the buffer saves an allocation for each name.
            Self::Substring { part, buffer } if name.is_ascii() => {
                name.clone_into(buffer);
                buffer.make_ascii_lowercase();
                buffer.contains(*part)
            }
            Self::Substring { part, .. } => name.to_lowercase().contains(*part),
            Self::Regex { pattern, deadline } if Instant::now() < *deadline => pattern.matches(name),
            Self::Regex { .. } | Self::TimedOut => {
                *self = Self::TimedOut;
                false
            }
        }
    }

    /// Checks that every name was evaluated.
    ///
    /// # Errors
    /// Returns 400 if the regular expression exceeded the time limit.
    pub(crate) fn finish(self) -> Result<(), ApiError> {
        match self {
            Self::All | Self::Substring { .. } | Self::Regex { .. } => Ok(()),
            Self::TimedOut => Err(regex_timeout()),
        }
    }
}

/// Returns the error for a regular expression that has exceeded [`REGEX_TIME_MAX`].
pub(crate) fn regex_timeout() -> ApiError {
    let seconds = REGEX_TIME_MAX.as_secs();
    ApiError::BadRequest(format!(
        "the regular expression took more than {seconds} s to evaluate; simplify it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn substrings_match_regardless_of_case() {
        for (part, expected) in
            [("DER", &["Orders", "ÄNDERUNG"][..]), ("än", &["ÄNDERUNG"]), ("orders.", &[])]
        {
            let mut names = vec!["Orders", "ÄNDERUNG", "de", ""];
            NameFilter::new(part, false).unwrap().retain(&mut names, |name| name).unwrap();
            assert_eq!(names, expected, "{part}");
        }
    }

    #[test]
    fn look_ahead_is_supported() {
        let mut names = vec!["amq.topic", "Orders", "AMQ.x"];
        NameFilter::new(r"^(?!amq\.)", true).unwrap().retain(&mut names, |name| name).unwrap();
        assert_eq!(names, ["Orders"]);
    }

    #[test]
    fn an_expensive_pattern_is_refused_instead_of_giving_a_partial_result() {
        let mut names = vec!["orders.region.eu-west.customer.000001"; 10_000];
        let filter = NameFilter::new("((?!z).*)*z", true).unwrap();
        let error = filter.retain_within(Duration::from_millis(5), &mut names, |name| name).unwrap_err();
        assert!(matches!(error, ApiError::BadRequest(reason) if reason.contains("simplify")));
    }
}
