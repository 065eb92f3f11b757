//! Permission checks for code that cannot wait, such as routing.
//!
//! A check that needs a request to a backend fails, and the gate notes it. The caller then awaits
//! [`Gate::ask`], records the decision, and runs the same checks again. A caller that does not has refused access.

use std::collections::HashMap;

use warren_auth::Check;
use warren_catalogue::Catalogue;
use warren_types::AmqpError;

use super::Principal;

/// A backend's decision about a check.
pub(crate) struct RemoteDecision(Check<'static>, Result<(), AmqpError>);

/// Checks one user's permissions without waiting.
pub(crate) struct Gate {
    principal: Principal,
    undecided: Option<Check<'static>>,
    /// The decisions for the current operation. They last until it ends, so that it makes progress however
    /// slow the backend is.
    decided: HashMap<Check<'static>, Result<(), AmqpError>>,
}

impl Gate {
    pub(crate) fn new(principal: Principal) -> Self {
        Self { principal, undecided: None, decided: HashMap::new() }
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
            let error = self.principal.refused(&check, "");
            self.undecided = Some(check);
            Err(error)
        })
    }

    /// Whether a check has failed only because a backend must be asked.
    pub(crate) fn is_undecided(&self) -> bool {
        self.undecided.is_some()
    }

    /// Starts the request for the undecided check, if there is one.
    pub(crate) fn ask(&mut self) -> Option<impl Future<Output = RemoteDecision> + Send + use<>> {
        let (check, principal) = (self.undecided.take()?, self.principal.clone());
        Some(async move {
            let result = principal.check_remote(&check).await;
            RemoteDecision(check, result)
        })
    }

    pub(crate) fn record(&mut self, RemoteDecision(check, result): RemoteDecision) {
        self.decided.insert(check, result);
    }

    /// Ends the current operation, so that a later one asks again about what was refused.
    pub(crate) fn finish(&mut self) {
        self.undecided = None;
        if !self.decided.is_empty() {
            self.decided = HashMap::new();
        }
    }
}
