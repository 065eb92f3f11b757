//! Plans: a handler describes its change once, and that description serves both its preview and its execution.
//!
//! The node stores nothing between the two. It computes the plan again, and compares it with the request's token.

mod token;

use serde::Serialize;
use warren_api::Preview;
use warren_broker::admin::{Command, Pinned, Subject};

use self::token::{Digest, Token};
use super::ApiRequest;
use super::links::passwords::masked;
use crate::error::ApiError;
use crate::response::reply::Reply;

/// Maximum number of selected objects that a plan names.
const SELECTED_MAX: usize = 20;
/// The query parameters that do not change what a request does.
const CONTROL_PARAMETERS: [&str; 3] = ["plan", "force", "report"];

/// What a request would do, and what that depends on.
pub(crate) struct Plan<T = ()> {
    pub(crate) preview: Preview,
    /// Where a plan for messages ends. The token carries these numbers from the preview to the execution.
    pub(crate) positions: Vec<u64>,
    /// What the execution needs from the planning.
    pub(crate) work: T,
    pinned: Pinned,
    facts: Digest,
    /// The digest that replaces that of the body and the query.
    request: Option<Digest>,
}

impl<T> Plan<T> {
    /// Adds objects to the selection.
    pub(crate) fn select(&mut self, names: impl IntoIterator<Item = impl Into<String>>) {
        for name in names {
            self.preview.selected_count += 1;
            if self.preview.selected.len() < SELECTED_MAX {
                self.preview.selected.push(name.into());
            }
        }
    }

    /// Reports something that the change replaces.
    pub(crate) fn overwrite(&mut self, sentence: impl Into<String>) {
        self.preview.overwrites.push(sentence.into());
    }

    /// Reports a loss of data.
    pub(crate) fn lose(&mut self, sentence: impl Into<String>) {
        self.preview.removes_data = true;
        self.give_up(sentence);
    }

    /// Reports a loss of access or redundancy, which removes no data.
    pub(crate) fn give_up(&mut self, sentence: impl Into<String>) {
        let sentence = sentence.into();
        // Clients of release 0.4.0 show only the warnings.
        let index = self.preview.losses.len().min(self.preview.warnings.len());
        self.preview.warnings.insert(index, sentence.clone());
        self.preview.losses.push(sentence);
    }

    /// Reports a consequence that is not a loss.
    pub(crate) fn warn(&mut self, sentence: impl Into<String>) {
        self.preview.warnings.push(sentence.into());
    }

    /// Invalidates the token if `fact` changes. Traffic must not change it, and all nodes must agree on it.
    pub(crate) fn depend_on(&mut self, fact: &(impl Serialize + ?Sized)) {
        self.facts.add(fact);
    }

    /// Names the part of the body and the query that all batches of one change share.
    pub(crate) fn identify_request(&mut self, request: &(impl Serialize + ?Sized)) {
        self.request.insert(Digest::default()).add(request);
    }

    /// Attaches what the execution needs.
    pub(crate) fn with<U>(self, work: U) -> Plan<U> {
        let Self { preview, positions, pinned, facts, request, .. } = self;
        Plan { preview, positions, work, pinned, facts, request }
    }
}

impl ApiRequest<'_> {
    /// Starts a plan that depends on `subjects`. Call it before reading them, so that no change goes unnoticed.
    ///
    /// # Errors
    /// Returns 503 if the node cannot reach a majority.
    pub(crate) async fn plan(&self, subjects: impl IntoIterator<Item = Subject>) -> Result<Plan, ApiError> {
        self.admin.linearize().await?;
        let (pinned, mut facts) = (self.admin.pin(subjects), Digest::default());
        for (subject, digest) in pinned.digests() {
            if let Subject::Parameter { vhost: Some(vhost), component, name } = subject {
                // With a digest of the whole value, a policymaker could test guesses of a link's password offline.
                let stored = self.admin.stored_parameter(Some(vhost), component, name);
                facts.add(
                    &stored.map(|stored| masked(serde_json::from_str(&stored.value).unwrap_or_default())),
                );
            } else {
                facts.add(&digest);
            }
        }
        Ok(Plan {
            preview: Preview::default(),
            positions: Vec::new(),
            work: (),
            pinned,
            facts,
            request: None,
        })
    }

    /// Like [`Self::plan`], with the effect of `commands` on queues. The caller must have authorized them.
    pub(crate) async fn plan_commands(
        &self,
        subjects: impl IntoIterator<Item = Subject>,
        commands: Vec<Command>,
    ) -> Result<Plan, ApiError> {
        let mut plan = self.plan(subjects).await?;
        self.add_effects(&mut plan, commands).await?;
        Ok(plan)
    }

    /// Serves a planned route and its preview. `plan` must change nothing, and `run` makes the change.
    ///
    /// # Errors
    /// Returns 409 with the new plan if the request has a token that no longer matches. Nothing has run then.
    pub(crate) async fn planned<T, P, R>(
        &self,
        plan: impl Fn() -> P,
        run: impl FnOnce(Plan<T>) -> R,
    ) -> Result<Reply, ApiError>
    where
        P: Future<Output = Result<Plan<T>, ApiError>>,
        R: Future<Output = Result<Reply, ApiError>>,
    {
        let accepted = self.plan_token()?;
        let mut current = Box::pin(plan()).await?;
        let token = self.sign(&mut current);
        if self.is_preview() {
            return Ok(Reply::document(&current.preview));
        }
        let Some(mut accepted) = accepted else { return Box::pin(run(current)).await };
        // With `force`, the client also accepts a loss that traffic has caused since the preview.
        accepted.has_losses |= self.flag("force");
        if accepted.covers(&token) {
            current.positions = accepted.positions;
            let pinned = current.pinned.clone();
            if let Some(reply) = self.admin.provided(pinned, run(current)).await {
                return reply;
            }
            current = Box::pin(plan()).await?;
            self.sign(&mut current);
        }
        Err(ApiError::PlanChanged(Box::new(current.preview)))
    }

    /// Like [`Self::planned`], for a change that needs nothing from its plan. Without a token, it does not wait for one.
    pub(crate) async fn planned_if_asked<P>(
        &self,
        plan: impl Fn() -> P,
        change: impl Future<Output = Result<Reply, ApiError>>,
    ) -> Result<Reply, ApiError>
    where
        P: Future<Output = Result<Plan, ApiError>>,
    {
        if !self.is_preview() && self.plan_token()?.is_none() {
            return Box::pin(change).await;
        }
        self.planned(plan, move |_| change).await
    }

    /// Returns whether the request only asks for the plan.
    pub(crate) fn is_preview(&self) -> bool {
        self.route.is_some_and(|route| route.is_preview)
    }

    /// Returns the positions at which the plan of the request's token ends, or `None` without a token.
    pub(crate) fn planned_positions(&self) -> Result<Option<Vec<u64>>, ApiError> {
        Ok(self.plan_token()?.map(|token| token.positions))
    }

    /// Refuses a plan with a loss, unless the client has accepted it with `force` or with the plan's token.
    pub(crate) fn require_force<T>(&self, plan: &Plan<T>) -> Result<(), ApiError> {
        if !self.flag("force") && self.plan_token()?.is_none() {
            return Err(super::preview::force_required(&plan.preview));
        }
        Ok(())
    }

    fn plan_token(&self) -> Result<Option<Token>, ApiError> {
        let given = self.query.iter().find(|(name, _)| name == "plan" && !self.is_preview());
        let invalid = || ApiError::BadRequest("plan is not the token of a preview".to_owned());
        given.map(|(_, text)| Token::parse(text).ok_or_else(invalid)).transpose()
    }

    /// Computes a plan's token, and adds it to the preview.
    fn sign<T>(&self, plan: &mut Plan<T>) -> Token {
        let mut digest = plan.facts.clone();
        if let Some(route) = self.route {
            digest.add(&(route.methods, route.plan_path, &route.values));
        }
        digest.add(&plan.request.clone().unwrap_or_else(|| self.request_digest()).finish());
        let token = Token {
            digest: digest.finish(),
            has_losses: plan.preview.removes_data,
            positions: plan.positions.clone(),
        };
        plan.preview.plan = token.to_string();
        token
    }

    fn request_digest(&self) -> Digest {
        let mut query: Vec<_> =
            self.query.iter().filter(|(name, _)| !CONTROL_PARAMETERS.contains(&name.as_str())).collect();
        query.sort();
        let mut digest = Digest::default();
        digest.add(&query);
        // Proxies log the token as part of a URL, so it must not help to guess a password.
        for key in self.body.keys() {
            match key {
                "password" => digest.add(key),
                "value" => digest.add(&(key, self.body.get(key).cloned().map(masked))),
                _ => digest.add(&(key, self.body.get(key))),
            }
        }
        digest
    }
}
