//! Shows which queues and exchanges the pattern of a permission or a policy would match.

use std::time::Instant;

use warren_api::MatchResult;
use warren_broker::admin::{Pattern, PolicyScope};
use warren_types::{AmqpError, QueueSpec};

use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::field_table;
use crate::offload::offload_regex_search;
use crate::response::name_filter::{REGEX_TIME_MAX, regex_timeout};
use crate::response::reply::Reply;

const NAMES_MAX: usize = 5;

enum Scope {
    Permission(Box<Pattern>),
    Policy(Box<PolicyScope>),
}

impl Scope {
    fn has_queue(&self, queue: &QueueSpec) -> bool {
        match self {
            Self::Permission(pattern) => pattern.matches(&queue.name),
            Self::Policy(policy) => policy.has_queue(queue),
        }
    }

    fn has_exchange(&self, name: &str) -> bool {
        match self {
            // Permissions know the default exchange by this name.
            Self::Permission(pattern) => pattern.matches(if name.is_empty() { "amq.default" } else { name }),
            Self::Policy(policy) => policy.has_exchange(name),
        }
    }
}

impl ApiRequest<'_> {
    pub(crate) async fn match_pattern(&self, vhost: &str) -> Result<Reply, ApiError> {
        self.body.require_keys(&["pattern"])?;
        let pattern = self.body.text("pattern")?.unwrap_or_default().to_owned();
        let apply_to = self.body.text("apply-to")?.map(str::to_owned);
        let operator = self.body.boolean("operator", false)?;
        let definition = field_table::settings_from_json(self.body.get("definition")).unwrap_or_default();
        let exchanges: Vec<String> =
            self.admin.exchanges(Some(vhost)).into_iter().map(|one| one.name).collect();
        let (reader, vhost) = (self.admin.reader(), vhost.to_owned());
        let search = move || -> Result<MatchResult, ApiError> {
            let scope = match apply_to {
                Some(apply_to) => PolicyScope::new(&pattern, &apply_to, operator, definition)
                    .map(|policy| Scope::Policy(Box::new(policy))),
                None => Pattern::compile(&pattern).map(|pattern| Scope::Permission(Box::new(pattern))),
            };
            let scope = scope.map_err(|error: AmqpError| ApiError::BadRequest(error.text))?;
            let mut queues = reader.queue_specs(Some(&vhost));
            let (total_queues, deadline) = (queues.len() as u64, Instant::now() + REGEX_TIME_MAX);
            let is_in_time = || Instant::now() < deadline;
            queues.retain(|queue| is_in_time() && scope.has_queue(queue));
            let mut exchanges = exchanges;
            exchanges.retain(|name| is_in_time() && scope.has_exchange(name));
            if !is_in_time() {
                return Err(regex_timeout());
            }
            let names = queues.iter().map(|queue| queue.name.to_string()).chain(exchanges.iter().cloned());
            Ok(MatchResult {
                queues: queues.len() as u64,
                total_queues,
                exchanges: exchanges.len() as u64,
                names: names.take(NAMES_MAX).collect(),
            })
        };
        Ok(Reply::document(&offload_regex_search(search).await??))
    }
}
