//! Evaluates queries in three-valued logic: true, false or failed.

use std::collections::HashSet;

use fancy_regex::Regex;
use futures_util::future::BoxFuture;
use ldap3::Scope;

use super::directory::{ANY_ENTRY, Directory, Entry, Failure, Search, equality};
use super::query::{self, Branch, Kind, Pattern, Query, Value};
use super::template::{Template, Variables, normalize_dn};
use crate::check::{Wildcards, is_match_all};

/// The maximum number of groups that one `in_group_nested` query visits.
const GROUPS_MAX: usize = 10_000;
/// The number of groups whose parents one search requests. Servers limit the size of filters and results.
const GROUPS_PER_SEARCH: usize = 16;

/// A query's result, and the text of the subquery that decided it.
pub(super) struct Verdict<'q> {
    pub(super) result: Result<bool, Failure>,
    pub(super) query: &'q str,
}

pub(super) struct Evaluator<'a> {
    pub(super) directory: &'a mut dyn Directory,
    pub(super) variables: Variables<'a>,
    /// Where `in_group_nested` searches for groups.
    pub(super) group_base: Option<&'a str>,
    /// A subquery that reads one of these is undefined, so any other result holds for all of their values.
    pub(super) wildcards: Wildcards,
}

impl Evaluator<'_> {
    pub(super) fn evaluate<'s, 'q: 's>(&'s mut self, query: &'q Query) -> BoxFuture<'s, Verdict<'q>> {
        Box::pin(async move {
            if self.reads_wildcard(&query.kind) {
                return Verdict {
                    result: Err(Failure::Undefined("it depends on the name".into())),
                    query: &query.text,
                };
            }
            let result = match &query.kind {
                Kind::Constant(value) => Ok(*value),
                Kind::Exists(dn) => {
                    self.read(&dn.dn(&self.variables), ANY_ENTRY, None).await.map(|entry| entry.is_some())
                }
                Kind::InGroup { group, attribute } => {
                    self.in_group(&group.dn(&self.variables), attribute).await
                }
                Kind::InGroupNested { group, attribute, scope } => {
                    self.in_group_nested(&group.dn(&self.variables), attribute, *scope).await
                }
                Kind::Not(inner) => self.evaluate(inner).await.result.map(|value| !value),
                Kind::And(queries) => return self.first_with(false, queries, &query.text).await,
                Kind::Or(queries) => return self.first_with(true, queries, &query.text).await,
                Kind::For(branches) => match self.select(branches) {
                    Ok(branch) => return self.evaluate(branch).await,
                    Err(failure) => Err(failure),
                },
                Kind::Equals(left, right) => self.equals(left, right).await,
                Kind::Match(subject, pattern) => self.matches(subject, pattern).await,
            };
            Verdict { result, query: &query.text }
        })
    }

    fn is_wildcard(&self, variable: &str) -> bool {
        (variable == "name" && self.wildcards.name)
            || (variable == "routing_key" && self.wildcards.routing_key)
    }

    fn reads_wildcard(&self, kind: &Kind) -> bool {
        let in_template = |template: &Template| {
            let mut variables = template.0.split("${").skip(1).filter_map(|rest| rest.split_once('}'));
            variables.any(|(variable, _)| self.is_wildcard(variable))
        };
        let in_value = |value: &Value| match value {
            Value::Text(template) | Value::Attribute { dn: template, .. } => in_template(template),
        };
        match kind {
            Kind::Exists(group) | Kind::InGroup { group, .. } | Kind::InGroupNested { group, .. } => {
                in_template(group)
            }
            Kind::Match(Value::Text(_), Pattern::Fixed(regex)) if is_match_all(regex.as_str().as_bytes()) => {
                false
            }
            Kind::Match(subject, Pattern::Fixed(_)) => in_value(subject),
            Kind::Equals(left, right) | Kind::Match(left, Pattern::Computed(right)) => {
                in_value(left) || in_value(right)
            }
            Kind::Constant(_) | Kind::Not(_) | Kind::And(_) | Kind::Or(_) | Kind::For(_) => false,
        }
    }

    /// Evaluates `and` or `or`. A subquery with the decisive value settles the result regardless of the others.
    /// Without one, any failure is the result.
    async fn first_with<'q>(&mut self, decisive: bool, queries: &'q [Query], whole: &'q str) -> Verdict<'q> {
        let mut fallback = Verdict { result: Ok(!decisive), query: whole };
        for query in queries {
            let verdict = self.evaluate(query).await;
            match &verdict.result {
                Ok(value) if *value == decisive => return verdict,
                Err(Failure::Unavailable(_) | Failure::BindRefused(_)) => return verdict,
                Err(Failure::Rejected(_)) => fallback = verdict,
                Err(Failure::Undefined(_)) if fallback.result.is_ok() => fallback = verdict,
                Ok(_) | Err(Failure::Undefined(_)) => {}
            }
        }
        fallback
    }

    fn select<'q>(&self, branches: &'q [Branch]) -> Result<&'q Query, Failure> {
        for Branch { variable, value, query } in branches {
            match self.variables.get(variable).filter(|_| !self.is_wildcard(variable)) {
                Some(actual) if Some(actual) == value.as_deref() => return Ok(query),
                Some(_) => {}
                None => return Err(Failure::Undefined(format!("the variable {variable} is not set"))),
            }
        }
        Err(Failure::Undefined("no branch applies".into()))
    }

    async fn read(
        &mut self,
        dn: &str,
        filter: &str,
        attribute: Option<&str>,
    ) -> Result<Option<Entry>, Failure> {
        // The empty DN is the server's root entry, which always exists.
        if dn.is_empty() {
            return Err(Failure::Undefined("the DN is empty".into()));
        }
        Ok(self.directory.search(Search { base: dn, scope: Scope::Base, filter, attribute }).await?.pop())
    }

    async fn in_group(&mut self, group: &str, attribute: &str) -> Result<bool, Failure> {
        let filter = equality(attribute, self.variables.user_dn.unwrap_or_default());
        if self.read(group, &filter, None).await?.is_some() { Ok(true) } else { self.not_a_member() }
    }

    /// Searches breadth first from the user to the groups that contain it, and visits each group once.
    async fn in_group_nested(&mut self, group: &str, attribute: &str, scope: Scope) -> Result<bool, Failure> {
        let base = self
            .group_base
            .ok_or_else(|| Failure::Undefined("auth_ldap.group_lookup_base is not set".into()))?;
        let wanted = normalize_dn(group);
        let mut visited = HashSet::new();
        let mut pending = vec![self.variables.user_dn.unwrap_or_default().to_owned()];
        while !pending.is_empty() {
            let batch = pending.drain(..pending.len().min(GROUPS_PER_SEARCH));
            let filter = format!("(|{})", batch.map(|dn| equality(attribute, &dn)).collect::<String>());
            for parent in
                self.directory.search(Search { base, scope, filter: &filter, attribute: None }).await?
            {
                let normal = normalize_dn(&parent.dn);
                if normal == wanted {
                    return Ok(true);
                }
                if visited.insert(normal) {
                    pending.push(parent.dn);
                }
            }
            if visited.len() > GROUPS_MAX {
                return Err(Failure::Rejected(format!("the user is in more than {GROUPS_MAX} groups")));
            }
        }
        self.not_a_member()
    }

    /// A bind name such as `user@domain` is not listed in any group, so a user could choose one to evade `not`.
    fn not_a_member(&self) -> Result<bool, Failure> {
        match self.variables.user_dn {
            Some(dn) if dn.contains('=') => Ok(false),
            _ => Err(Failure::Undefined(
                "the user's DN is unknown; check auth_ldap.dn_lookup_attribute".into(),
            )),
        }
    }

    async fn values(&mut self, value: &Value) -> Result<Vec<String>, Failure> {
        match value {
            Value::Text(template) => Ok(vec![template.text(&self.variables)]),
            Value::Attribute { dn, attribute } => {
                let dn = dn.dn(&self.variables);
                let entry = self.read(&dn, ANY_ENTRY, Some(attribute)).await?;
                entry
                    .map(|entry| entry.values)
                    .ok_or_else(|| Failure::Undefined(format!("{dn:?} is not readable")))
            }
        }
    }

    async fn equals(&mut self, left: &Value, right: &Value) -> Result<bool, Failure> {
        let (left, right) = (self.values(left).await?, self.values(right).await?);
        Ok(match (left.as_slice(), right.as_slice()) {
            ([one], many) | (many, [one]) => many.contains(one),
            _ => !left.is_empty() && left == right,
        })
    }

    async fn matches(&mut self, subject: &Value, pattern: &Pattern) -> Result<bool, Failure> {
        let subjects = self.values(subject).await?;
        let patterns = match pattern {
            Pattern::Fixed(regex) => return any_match(regex, &subjects),
            Pattern::Computed(Value::Text(template)) => vec![template.regex(&self.variables)],
            Pattern::Computed(attribute) => self.values(attribute).await?,
        };
        if subjects.len() > 1 && patterns.len() > 1 {
            return Err(Failure::Undefined("both sides of the match have several values".into()));
        }
        let mut fallback = Ok(false);
        for pattern in &patterns {
            match query::compile(pattern)
                .map_err(Failure::Undefined)
                .and_then(|one| any_match(&one, &subjects))
            {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(failure) => fallback = Err(failure),
            }
        }
        fallback
    }
}

fn any_match(regex: &Regex, subjects: &[String]) -> Result<bool, Failure> {
    for subject in subjects {
        if regex.is_match(subject).map_err(|error| Failure::Undefined(format!("failed to match: {error}")))? {
            return Ok(true);
        }
    }
    Ok(false)
}
