//! Permission checks for code that cannot wait, such as routing.
//!
//! A check that needs a request to a backend fails, and the gate notes it. The caller then awaits
//! [`Gate::ask`], records the decisions, and runs the same checks again. A caller that does not has refused access.

use std::collections::HashMap;

use futures_util::StreamExt as _;
use warren_auth::Check;
use warren_catalogue::Catalogue;
use warren_types::AmqpError;

use super::Principal;
use super::principal::REQUESTS_MAX;

/// A backend's decisions about some checks.
pub(crate) struct RemoteDecisions(Vec<(Check<'static>, Result<(), AmqpError>)>);

/// Checks one user's permissions without waiting.
pub(crate) struct Gate {
    principal: Principal,
    /// The checks that need a request, each with its place in the order in which they were made.
    undecided: HashMap<Check<'static>, usize>,
    /// The decisions for the current operation. They last until it ends, so that it makes progress however
    /// slow the backend is.
    decided: HashMap<Check<'static>, Result<(), AmqpError>>,
    has_given_up: bool,
}

impl Gate {
    pub(crate) fn new(principal: Principal) -> Self {
        Self { principal, undecided: HashMap::new(), decided: HashMap::new(), has_given_up: false }
    }

    pub(crate) fn principal(&self) -> &Principal {
        &self.principal
    }

    /// # Errors
    /// Returns 403 if access is refused or a backend must be asked first.
    pub(crate) fn check(&mut self, catalogue: &Catalogue, check: &Check<'_>) -> Result<(), AmqpError> {
        self.principal.check_local(catalogue, check)?;
        if self.principal.is_granted(check) {
            return Ok(());
        }
        let check = check.to_static();
        self.decided.get(&check).cloned().unwrap_or_else(|| {
            let (error, place) = (self.principal.refused(&check, ""), self.undecided.len());
            if !self.has_given_up {
                self.undecided.entry(check).or_insert(place);
            }
            Err(error)
        })
    }

    /// Whether a check has failed only because a backend must be asked.
    pub(crate) fn is_undecided(&self) -> bool {
        !self.undecided.is_empty()
    }

    /// Starts the requests for the undecided checks, if there are any. They stop at the first refusal, which
    /// usually makes the later checks unnecessary.
    pub(crate) fn ask(&mut self) -> Option<impl Future<Output = RemoteDecisions> + Send + use<>> {
        if self.undecided.is_empty() {
            return None;
        }
        let (mut checks, principal) =
            (Vec::from_iter(std::mem::take(&mut self.undecided)), self.principal.clone());
        checks.sort_unstable_by_key(|(_, place)| *place);
        let requests: Vec<_> =
            checks.into_iter().map(|(check, _)| decide(principal.clone(), check)).collect();
        Some(async move {
            let (mut results, mut decisions) =
                (futures_util::stream::iter(requests).buffered(REQUESTS_MAX), Vec::new());
            while decisions.last().is_none_or(|(_, result): &(_, Result<_, _>)| result.is_ok())
                && let Some(decision) = results.next().await
            {
                decisions.push(decision);
            }
            RemoteDecisions(decisions)
        })
    }

    pub(crate) fn record(&mut self, RemoteDecisions(decisions): RemoteDecisions) {
        self.decided.extend(decisions);
    }

    /// Refuses from now on whatever would need a request.
    pub(crate) fn give_up(&mut self) {
        self.has_given_up = true;
    }

    /// Ends the current operation, so that a later one asks again about what was refused.
    pub(crate) fn finish(&mut self) {
        if !self.decided.is_empty() || !self.undecided.is_empty() {
            (self.decided, self.undecided) = Default::default();
        }
    }
}

async fn decide(principal: Principal, check: Check<'static>) -> (Check<'static>, Result<(), AmqpError>) {
    let result = principal.check_remote(&check).await;
    (check, result)
}
