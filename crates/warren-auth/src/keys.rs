//! The backends' settings, as keys and values in the notation of `rabbitmq.conf`.

use std::collections::BTreeMap;
use std::str::FromStr;

/// An invalid or missing setting. The problem never quotes a secret value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {problem}")]
pub struct KeyError {
    /// The key, or the common prefix of several keys.
    pub key: String,
    /// What is wrong, and how to fix it.
    pub problem: String,
}

/// Settings that are being read. Reading a key removes it, so that the keys left over can be reported as
/// unknown. Errors are collected, so that all of them are reported at once.
#[derive(Default)]
pub struct Keys {
    values: BTreeMap<String, String>,
    pub(crate) errors: Vec<KeyError>,
    pub(crate) warnings: Vec<KeyError>,
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Keys {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        let values = pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        Self { values, ..Self::default() }
    }
}

impl Keys {
    /// Records an error, which keeps the node from starting.
    pub(crate) fn error(&mut self, key: &str, problem: impl Into<String>) {
        self.errors.push(KeyError { key: key.to_owned(), problem: problem.into() });
    }

    /// Records a warning for a key that has no effect.
    pub(crate) fn warn(&mut self, key: &str, problem: impl Into<String>) {
        self.warnings.push(KeyError { key: key.to_owned(), problem: problem.into() });
    }

    pub(crate) fn take(&mut self, key: &str) -> Option<String> {
        self.values.remove(key)
    }

    /// Moves a value from a deprecated key to its successor, unless the successor is set too.
    pub(crate) fn rename(&mut self, deprecated: &str, key: &str) {
        if let Some(value) = self.take(deprecated) {
            self.values.entry(key.to_owned()).or_insert(value);
        }
    }

    /// Takes and parses a value. `expected` completes the sentence "expected …".
    pub(crate) fn parse<T: FromStr>(&mut self, key: &str, expected: &str) -> Option<T> {
        let value = self.take(key)?;
        value.parse().map_err(|_| self.error(key, format!("expected {expected}, found {value:?}"))).ok()
    }

    pub(crate) fn boolean(&mut self, key: &str) -> Option<bool> {
        self.parse(key, "true or false")
    }

    /// Returns the keys below `parent`, without that prefix and its dot.
    pub(crate) fn below(&self, parent: &str) -> Vec<String> {
        // `/` follows `.` in ASCII.
        let keys = self.values.range(format!("{parent}.")..format!("{parent}/"));
        keys.filter_map(|(key, _)| key.get(parent.len() + 1..)).map(str::to_owned).collect()
    }

    /// Takes all keys below `parent`, and returns them without that prefix. Numbers sort by value.
    pub(crate) fn take_below(&mut self, parent: &str) -> Vec<(String, String)> {
        let mut names = self.below(parent);
        names.sort_by_cached_key(|name| (name.parse::<u64>().unwrap_or(u64::MAX), name.clone()));
        names
            .into_iter()
            .filter_map(|name| self.take(&format!("{parent}.{name}")).map(|value| (name, value)))
            .collect()
    }

    /// Returns a copy of the keys below `parent`, for reading settings that another part takes later.
    pub(crate) fn copy_below(&self, parent: &str) -> Self {
        self.values.range(format!("{parent}.")..format!("{parent}/")).collect()
    }

    /// Takes a list that is written as `parent.1`, `parent.2` and so on.
    pub(crate) fn take_list(&mut self, parent: &str) -> Vec<String> {
        self.take_below(parent).into_iter().map(|(_, value)| value).collect()
    }

    pub(crate) fn remaining(&self) -> Vec<String> {
        self.values.keys().cloned().collect()
    }
}
