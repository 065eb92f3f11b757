//! Selects the families, virtual hosts and queues of a metrics page.

use warren_broker::admin::Pattern;
use warren_types::QueueSpec;

use crate::error::ApiError;

/// The query parameters of `/metrics/detailed`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    pub(super) families: Vec<String>,
    /// The virtual hosts to include. Empty means all.
    vhosts: Vec<String>,
    /// The names of the queues to include. If both this list and `queue_filters` are empty, all queues are
    /// included.
    queues: Vec<String>,
    queue_filters: Vec<String>,
}

impl Selection {
    /// Selects all objects in these families.
    pub(super) fn of_families(families: Vec<String>) -> Self {
        Self { families, ..Self::default() }
    }

    /// Parses the `family`, `vhost`, `queue` and `queue_filter` query parameters, each of which may be
    /// repeated. Unknown families are ignored, as in RabbitMQ.
    ///
    /// # Errors
    /// Returns 400 if a `queue_filter` is not a valid regular expression.
    pub(crate) fn of(query: Vec<(String, String)>) -> Result<Self, ApiError> {
        let mut selection = Self::default();
        for (key, value) in query {
            match key.as_str() {
                // A duplicate family would produce duplicate series.
                "family" if selection.has(&value) => {}
                "family" => selection.families.push(value),
                "vhost" => selection.vhosts.push(value),
                "queue" => selection.queues.push(value),
                "queue_filter" => {
                    let invalid =
                        |_| ApiError::BadRequest(format!("'{value}' is not a valid regular expression"));
                    Pattern::compile(&value).map_err(invalid)?;
                    selection.queue_filters.push(value);
                }
                _ => {}
            }
        }
        Ok(selection)
    }

    /// Compiles the patterns into a filter on queues.
    pub(super) fn queue(&self) -> impl Fn(&QueueSpec) -> bool {
        let includes_name = self.queue_names();
        move |queue| self.includes(&queue.vhost) && includes_name(&queue.name)
    }

    /// Compiles the patterns into a filter on queue names.
    pub(super) fn queue_names(&self) -> impl Fn(&str) -> bool {
        let patterns: Vec<Pattern> =
            self.queue_filters.iter().filter_map(|pattern| Pattern::compile(pattern).ok()).collect();
        move |name| {
            let is_all = self.queues.is_empty() && self.queue_filters.is_empty();
            is_all
                || self.queues.iter().any(|one| one == name)
                || patterns.iter().any(|pattern| pattern.matches(name))
        }
    }

    pub(super) fn has(&self, family: &str) -> bool {
        self.families.iter().any(|selection| selection == family)
    }

    pub(super) fn has_any(&self, families: &[&str]) -> bool {
        families.iter().any(|family| self.has(family))
    }

    pub(super) fn includes(&self, vhost: &str) -> bool {
        self.vhosts.is_empty() || self.vhosts.iter().any(|selection| selection == vhost)
    }
}
