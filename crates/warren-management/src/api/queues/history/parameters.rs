//! Reads the parameters of the history routes from the JSON body, or else from the query string.

use std::time::SystemTime;

use serde_json::Value;
use warren_api::{parse_age, unix_time_ms};
use warren_broker::admin::{HistoryFilter, Intervals, ReplayCursor};
use warren_types::UnixMillis;
use warren_types::dates::{parse_rfc3339, unix_ms};
use warren_types::history::{Reasons, RemovalReason};
use warren_types::parking::{ParkCause, ParkCauses};
use warren_types::scalar::parse_boolean;

use crate::error::ApiError;
use crate::request::body::{Object, integer};

pub(super) const FILTERS: [&str; 12] = [
    "search",
    "ignore_case",
    "since",
    "until",
    "reason",
    "parked",
    "entry",
    "operation",
    "user",
    "consumer",
    "connection",
    "host",
];
/// A smaller number is more likely an age than a time in January 1970.
const PLAUSIBLE_TIME_MIN_MS: u64 = 1_000_000_000;
/// The period that a summary covers by default.
const SUMMARY_PERIOD_MS: u64 = 3_600_000;
/// The default and the maximum number of intervals in a summary.
const INTERVALS_DEFAULT: u32 = 60;
const INTERVALS_MAX: u32 = 1000;

/// The parameters of one request.
pub(in crate::api) struct Parameters<'a> {
    query: &'a [(String, String)],
    body: &'a Object,
    /// The time that ages are relative to.
    pub(in crate::api) now: UnixMillis,
}

impl<'a> Parameters<'a> {
    pub(in crate::api) fn new(query: &'a [(String, String)], body: &'a Object) -> Self {
        Self { query, body, now: UnixMillis(unix_ms(SystemTime::now())) }
    }

    /// Fails on any other parameter and on an empty filter, because either would select the whole history.
    pub(super) fn deny_unknown(&self, known: &[&str]) -> Result<(), ApiError> {
        self.body.deny_unknown_keys(known)?;
        let is_empty = |key: &&str| {
            let has_empty =
                |value: &Value| value == "" || value.as_array().is_some_and(|all| all.contains(&"".into()));
            self.body.get(key).is_some_and(has_empty) || self.query_values(key).any(str::is_empty)
        };
        if let Some(key) = FILTERS.into_iter().chain(["to"]).find(is_empty) {
            return Err(ApiError::BadRequest(format!("invalid {key}: the value is empty")));
        }
        self.deny_unknown_in_query(&[known, &["plan"]].concat())
    }

    /// Fails on any other query parameter, because a misspelt filter would select the whole history.
    pub(super) fn deny_unknown_in_query(&self, known: &[&str]) -> Result<(), ApiError> {
        let Some((key, _)) = self.query.iter().find(|(key, _)| !known.contains(&key.as_str())) else {
            return Ok(());
        };
        Err(ApiError::BadRequest(format!("unknown parameter '{key}'; expected {}", known.join(", "))))
    }

    /// Fails on a null value, and on an age without a unit, because an erasure cannot be undone.
    pub(super) fn deny_likely_mistakes(&self) -> Result<(), ApiError> {
        if let Some(key) = FILTERS.into_iter().chain(["dry_run"]).find(|key| self.body.is_null(key)) {
            return Err(ApiError::BadRequest(format!("invalid {key}: the value is null")));
        }
        if self.time("since")?.is_some_and(|since| (1..PLAUSIBLE_TIME_MIN_MS).contains(&since.0)) {
            return Err(ApiError::BadRequest("invalid since: an age needs a unit, as in 30m".to_owned()));
        }
        Ok(())
    }

    pub(super) fn filter(&self) -> Result<HistoryFilter, ApiError> {
        let text = |key| self.read(key, "a string", |value| value.as_str().map(str::to_owned));
        let (since, until) = (self.time("since")?, self.time("until")?);
        if since.zip(until).is_some_and(|(since, until)| since > until) {
            return Err(ApiError::BadRequest("invalid time range: since is later than until".to_owned()));
        }
        Ok(HistoryFilter {
            since,
            until,
            reasons: self.reasons()?,
            parked: self.parked()?,
            search: text("search")?.unwrap_or_default().into(),
            entry: self.number("entry")?,
            operation: self.number("operation")?,
            user: text("user")?,
            consumer: text("consumer")?,
            connection: text("connection")?,
            host: text("host")?,
            ignore_case: self.flag("ignore_case")?,
        })
    }

    pub(in crate::api) fn number(&self, key: &str) -> Result<Option<u64>, ApiError> {
        self.read(key, "a non-negative integer", unsigned)
    }

    pub(super) fn is_dry_run(&self) -> Result<bool, ApiError> {
        self.flag("dry_run")
    }

    /// Returns whether the body or the query sets a flag. An empty value is an error, not `false`.
    fn flag(&self, key: &str) -> Result<bool, ApiError> {
        let mut is_set = self.body.boolean(key, false)?;
        for text in self.query_values(key) {
            is_set |= parse_boolean(text).ok_or_else(|| invalid(key, &text.into(), "true or false"))?;
        }
        Ok(is_set)
    }

    pub(super) fn cursor(&self) -> Result<Option<ReplayCursor>, ApiError> {
        self.read("from", "the value of `next` from the previous response", |value| {
            value.as_str()?.parse().ok()
        })
    }

    /// Returns the name of a replay's destination.
    pub(super) fn destination(&self) -> Result<Option<String>, ApiError> {
        self.read("to", "a queue's name; a replay cannot publish to an exchange", |value| {
            let Some(target) = value.as_object() else { return value.as_str().map(str::to_owned) };
            let exchange = target.get("exchange").filter(|name| !name.is_null());
            let is_default = exchange.is_none_or(|name| matches!(name.as_str(), Some("" | "amq.default")));
            target.get("routing_key")?.as_str().filter(|_| is_default).map(str::to_owned)
        })
    }

    /// Returns the intervals of a summary. Unless both `since` and `interval` are given, they reach up to now.
    pub(super) fn intervals(&self) -> Result<Intervals, ApiError> {
        let positive =
            |key| self.read(key, "a positive integer", |value| unsigned(value).filter(|number| *number > 0));
        let count = positive("intervals")?
            .map_or(INTERVALS_DEFAULT, |count| u32::try_from(count).unwrap_or(u32::MAX).min(INTERVALS_MAX));
        let (since, end) = (self.time("since")?, self.now.0 + 1);
        let period_ms = since.map_or(SUMMARY_PERIOD_MS, |since| end.saturating_sub(since.0).max(1));
        let interval_ms = positive("interval")?.unwrap_or_else(|| period_ms.div_ceil(count.into()));
        let total_ms = interval_ms.saturating_mul(count.into());
        let since = since.unwrap_or_else(|| UnixMillis(end.saturating_sub(total_ms)));
        Ok(Intervals { since, interval_ms, count })
    }

    pub(in crate::api) fn time(&self, key: &str) -> Result<Option<UnixMillis>, ApiError> {
        let expected = "Unix time in milliseconds, an RFC 3339 time, or an age such as 30m, 2h or 7d";
        self.read(key, expected, |value| {
            let age = || parse_age(value.as_str()?).map(|age_ms| self.now.0.saturating_sub(age_ms));
            let date = || parse_rfc3339(value.as_str()?);
            unsigned(value).map(unix_time_ms).or_else(age).or_else(date).map(UnixMillis)
        })
    }

    fn reasons(&self) -> Result<Reasons, ApiError> {
        let values: Vec<Value> = match self.body.get("reason") {
            // An empty selection must not be taken to mean all entries.
            Some(Value::Array(list)) if list.is_empty() => return Ok(Reasons::default()),
            Some(Value::Array(list)) => list.clone(),
            Some(value) => vec![value.clone()],
            None => self.query_values("reason").map(Value::from).collect(),
        };
        let unknown = |value: &Value| invalid("reason", value, &reason_names(Reasons::ALL).join(", "));
        let mut selected: Option<Reasons> = None;
        for value in values.iter().filter(|value| *value != "") {
            for name in value.as_str().ok_or_else(|| unknown(value))?.split(',').map(str::trim) {
                let named = Reasons::named(name).ok_or_else(|| unknown(&name.into()))?;
                selected = Some(selected.unwrap_or_default().union(named));
            }
        }
        Ok(selected.unwrap_or(Reasons::ALL))
    }

    /// Refuses `false`, which would select parked messages too if it were taken for an absent filter.
    fn parked(&self) -> Result<Option<ParkCauses>, ApiError> {
        let expected = format!("true, or some of {}", ParkCause::ALL.map(ParkCause::as_str).join(", "));
        self.read("parked", &expected, |value| {
            if value == true || value == "true" {
                return Some(ParkCauses::ALL);
            }
            let mut causes = value.as_str()?.split(',').map(|name| ParkCause::named(name.trim()));
            causes.try_fold(ParkCauses::default(), |all, cause| Some(all.union(ParkCauses::only(cause?))))
        })
    }

    /// Parses a parameter. An empty value counts as absent, as it does in browsing.
    fn read<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<Option<T>, ApiError> {
        let in_body = self.body.get(key).filter(|value| *value != "").cloned();
        let value = in_body.or_else(|| self.query_values(key).find(|text| !text.is_empty()).map(Value::from));
        value.map(|value| parse(&value).ok_or_else(|| invalid(key, &value, expected))).transpose()
    }

    fn query_values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(name, _)| name == key).map(|(_, value)| value.as_str())
    }
}

/// Returns the distinct names of a set's reasons.
pub(super) fn reason_names(reasons: Reasons) -> Vec<&'static str> {
    let mut names = Vec::new();
    for reason in RemovalReason::ALL {
        if reasons.intersects(Reasons::only(reason)) && !names.contains(&reason.as_str()) {
            names.push(reason.as_str());
        }
    }
    names
}

fn unsigned(value: &Value) -> Option<u64> {
    let large = || value.as_u64().or_else(|| value.as_str()?.parse().ok());
    large().or_else(|| u64::try_from(integer(value)?).ok())
}

fn invalid(key: &str, value: &Value, expected: &str) -> ApiError {
    let shown = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    ApiError::BadRequest(format!("invalid {key} '{shown}': expected {expected}"))
}
