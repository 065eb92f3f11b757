//! Runs a change as a plan: previews the request, shows the plan, and sends the request with the plan's token.

use std::io::IsTerminal as _;

use serde_json::Value;
use warren_api::Preview;

use super::api::{Api, Failure, WriteMethod, decode};
use super::plan_text::{render, render_warnings};

/// Whether the operator has accepted the losses of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    /// The loss is the command's purpose, or the operator has passed `--force`.
    Requested,
    /// The command removes settings on purpose, but a plan that removes data is refused.
    KeepData,
    /// A plan with a loss is refused.
    NoLoss,
}

impl Consent {
    pub(crate) fn from_force(force: bool) -> Self {
        if force { Self::Requested } else { Self::NoLoss }
    }

    /// Like [`Self::from_force`], for a command whose purpose is to remove settings.
    pub(crate) fn keeping_data_unless(force: bool) -> Self {
        if force { Self::Requested } else { Self::KeepData }
    }

    /// Prints a plan to stderr and fails, if it has a loss that this consent does not cover.
    pub(crate) fn check(self, plan: &Preview) -> Result<(), Failure> {
        let is_refused = match self {
            Self::Requested => false,
            Self::KeepData => plan.removes_data,
            Self::NoLoss => plan.removes_data || !plan.losses.is_empty(),
        };
        if is_refused {
            eprint!("{}", render(plan));
            return Err(Failure::Failed("nothing was changed; to accept this, use --force".to_owned()));
        }
        Ok(())
    }

    /// Returns the path that runs a plan. A requested loss needs no new preview if traffic causes it only afterwards.
    pub(crate) fn request_path(self, path: &str, plan: &Preview) -> String {
        let is_forced = self == Self::Requested && !plan.plan.is_empty();
        with_token(path, plan) + if is_forced { "&force=true" } else { "" }
    }
}

/// Shows a request's plan on stderr, runs exactly that plan, and returns the response.
///
/// # Errors
/// Fails without a change if the plan has a loss that lacks consent, or if it has changed since the preview.
pub(crate) fn run(
    api: &Api,
    method: WriteMethod,
    path: &str,
    body: &Value,
    consent: Consent,
) -> Result<Value, Failure> {
    let plan = approve(api, method, path, body, consent)?;
    api.request(method, &consent.request_path(path, &plan), body).map_err(|failure| match failure {
        Failure::NotFound { reason, .. } => Failure::NotFound { path: path.to_owned(), reason },
        other => other,
    })
}

/// Shows a request's plan on stderr, and returns it unless it has a loss that lacks consent.
///
/// The plan is empty if the node has no preview for the request. The request itself then reports a missing object, or
/// runs as it did in the node's release.
pub(crate) fn approve(
    api: &Api,
    method: WriteMethod,
    path: &str,
    body: &Value,
    consent: Consent,
) -> Result<Preview, Failure> {
    let plan: Preview = match api.request(method, &preview_path(path), body) {
        Err(Failure::NotFound { .. } | Failure::Refused { status: 405, .. }) => return Ok(Preview::default()),
        response => decode(response?)?,
    };
    consent.check(&plan)?;
    let has_effect = plan.queue_count > 0 || plan.selected_count > 0 || !plan.overwrites.is_empty();
    // Scripts get only the warnings.
    let is_shown = has_effect && std::io::stderr().is_terminal();
    eprint!("{}", if is_shown { render(&plan) } else { render_warnings(&plan) });
    Ok(plan)
}

/// Returns a request's plan as the node sent it, and changes nothing.
pub(crate) fn preview(api: &Api, method: WriteMethod, path: &str, body: &Value) -> Result<Value, Failure> {
    let response = api.request(method, &preview_path(path), body);
    // The status is the same for a missing object and for a release that has no previews.
    match &response {
        Err(Failure::NotFound { reason, .. }) if reason == "vhost_not_found" => {
            return Err(Failure::NotFound { path: path.to_owned(), reason: reason.clone() });
        }
        Err(Failure::NotFound { .. }) if method == WriteMethod::Delete => api.reject_missing(path)?,
        Ok(_) | Err(_) => {}
    }
    response
}

/// Adds a plan's token to the path of its request. Release 0.4.0 sends no token.
pub(crate) fn with_token(path: &str, plan: &Preview) -> String {
    match (plan.plan.as_str(), path.contains('?')) {
        ("", _) => path.to_owned(),
        (token, true) => format!("{path}&plan={token}"),
        (token, false) => format!("{path}?plan={token}"),
    }
}

fn preview_path(path: &str) -> String {
    let rest = path.strip_prefix("/api/warren/").or_else(|| path.strip_prefix("/api/"));
    format!("/api/warren/preview/{}", rest.unwrap_or(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_requested_loss_is_forced() {
        let plan = Preview { plan: "a-0".to_owned(), ..Preview::default() };
        assert_eq!(Consent::Requested.request_path("/x", &plan), "/x?plan=a-0&force=true");
        assert_eq!(Consent::KeepData.request_path("/x?y=1", &plan), "/x?y=1&plan=a-0");
        assert_eq!(Consent::Requested.request_path("/x", &Preview::default()), "/x");
    }
}
