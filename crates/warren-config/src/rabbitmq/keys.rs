//! The merged keys of all of RabbitMQ's sources, in the notation of `rabbitmq.conf`.

use std::collections::BTreeMap;

use crate::origin::Origin;

/// A key or variable with its value and source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) origin: Origin,
}

/// A map of configuration keys, each with the last value assigned to it.
#[derive(Debug, Default)]
pub(super) struct Keys(BTreeMap<String, Entry>);

impl Keys {
    pub(super) fn set(&mut self, key: impl Into<String>, value: impl Into<String>, origin: Origin) {
        let key = key.into();
        self.0.insert(key.clone(), Entry { key, value: value.into(), origin });
    }

    pub(super) fn get(&self, key: &str) -> Option<&Entry> {
        self.0.get(key)
    }

    pub(super) fn take(&mut self, key: &str) -> Option<Entry> {
        self.0.remove(key)
    }

    /// Removes and returns the entries that `is_selected` accepts.
    pub(super) fn take_if(&mut self, is_selected: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        self.0.extract_if(.., |_, entry| is_selected(entry)).map(|(_, entry)| entry).collect()
    }

    /// Returns all entries whose key starts with `parent` followed by a dot.
    pub(super) fn descendants(&self, parent: &str) -> impl Iterator<Item = &Entry> {
        // `/` follows `.` in ASCII.
        self.0.range(format!("{parent}.")..format!("{parent}/")).map(|(_, entry)| entry)
    }

    /// Removes the keys that have exactly one more part than `parent`, and returns them with that part.
    pub(super) fn take_children(&mut self, parent: &str) -> Vec<(String, Entry)> {
        let child = |entry: &Entry| {
            let name = entry.key.get(parent.len() + 1..)?;
            let is_one_part = !name.replace("\\.", "").contains('.');
            is_one_part.then(|| (name.replace("\\.", "."), entry.key.clone()))
        };
        let children: Vec<_> = self.descendants(parent).filter_map(child).collect();
        children.into_iter().filter_map(|(name, key)| Some((name, self.take(&key)?))).collect()
    }

    /// Removes a list that is written as `parent.1`, `parent.2` and so on, or as the single value of `parent`.
    /// `parent = none` is the empty list. Returns `None` if the list is not configured.
    pub(super) fn take_list(&mut self, parent: &str) -> Option<(Vec<Entry>, Origin)> {
        let mut entries: Vec<Entry> =
            self.take_children(parent).into_iter().map(|(_, entry)| entry).collect();
        match self.take(parent) {
            Some(entry) if entry.value == "none" => return Some((Vec::new(), entry.origin)),
            single => entries.extend(single),
        }
        let origin = entries.first()?.origin.clone();
        Some((entries, origin))
    }

    /// Removes `root` and every key below it.
    pub(super) fn remove_tree(&mut self, root: &str) {
        let descendants: Vec<String> = self.descendants(root).map(|entry| entry.key.clone()).collect();
        for key in descendants.iter().map(String::as_str).chain([root]) {
            self.0.remove(key);
        }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.values()
    }
}

/// Whether `key` is `root` or a key below it.
pub(crate) fn is_within(key: &str, root: &str) -> bool {
    key.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Matches a key against a pattern, in which `*` stands for one part and a final `**` for any number of parts.
pub(super) fn matches(pattern: &str, key: &str) -> bool {
    let mut parts = key.split('.');
    for expected in pattern.split('.') {
        match (expected, parts.next()) {
            ("**", _) => return true,
            ("*", Some(_)) => {}
            (_, Some(part)) if part == expected => {}
            _ => return false,
        }
    }
    parts.next().is_none()
}
