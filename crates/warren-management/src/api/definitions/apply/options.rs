//! Reads the query parameters of a comparison or an application of definitions.

use warren_broker::admin::Pattern;
use warren_types::scalar::parse_boolean;

use crate::api::ApiRequest;
use crate::api::definitions::SKIP_DANGLING;
use crate::api::definitions::document::has_definitions;
use crate::error::ApiError;

const FLAGS: [&str; 4] = ["prune", "force", "dry_run", SKIP_DANGLING];

/// What happens to the queues and exchanges that exist, but differ.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// They stay as they are.
    Import,
    /// They are altered, or are conflicts.
    Apply,
}

pub(super) struct Options {
    pub(super) mode: Mode,
    /// The names of the objects to remove if the document lacks them.
    pub(super) prune: Option<Pattern>,
}

impl Options {
    pub(super) const IMPORT: Self = Self { mode: Mode::Import, prune: None };

    /// # Errors
    /// Returns 400 for an unknown parameter too, because a misspelled `pattern` or `dry_run` would delete objects.
    pub(super) fn read(request: &ApiRequest<'_>, vhost: Option<&str>) -> Result<Self, ApiError> {
        let bad = |text: &str| Err(ApiError::BadRequest(text.to_owned()));
        let mut pattern = None;
        for (key, value) in request.query.iter().filter(|(key, _)| key != "plan") {
            if key == "pattern" {
                pattern = Some(value.as_str());
            } else if !FLAGS.contains(&key.as_str()) {
                return bad(&format!(
                    "unknown parameter '{key}'; expected pattern, plan, {}",
                    FLAGS.join(", ")
                ));
            } else if parse_boolean(value).is_none() {
                return bad(&format!("{key} must be true or false"));
            }
        }
        let prune = match (request.flag("prune"), pattern) {
            (false, None) => None,
            (false, Some(_)) => return bad("a pattern needs prune=true"),
            (true, _) if vhost.is_none() => return bad("pruning needs a virtual host"),
            (true, Some("")) => return bad("the pattern is empty"),
            (true, _) if !has_definitions(request.body) => {
                return bad("no definitions found; pruning would remove everything");
            }
            (true, pattern) => Some(
                Pattern::compile(pattern.unwrap_or(".*"))
                    .map_err(|error| ApiError::BadRequest(error.text))?,
            ),
        };
        Ok(Self { mode: Mode::Apply, prune })
    }
}
