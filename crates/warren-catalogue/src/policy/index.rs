//! Finds the policies whose patterns may match a name. With a policy for each queue, trying all patterns would make
//! listings, previews and imports quadratic.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::literals::Literals;

/// The names of policies, each under one text that its pattern requires. The choice of that text depends on the order
/// of insertion, but affects only how many patterns are tried and fail.
#[derive(Clone, Debug, Default)]
pub(super) struct PolicyIndex {
    whole_names: Texts,
    prefixes: Texts,
    infixes: Texts,
}

/// The names of policies, by the length of their text and by the text.
#[derive(Clone, Debug, Default)]
struct Texts(BTreeMap<usize, BTreeMap<String, BTreeSet<String>>>);

impl PolicyIndex {
    /// Lists a policy under the text that the fewest others have. A prefix is the cheapest to look up.
    pub(super) fn insert(&mut self, pattern: &str, policy: &str) {
        let Literals { prefix, is_exact, infixes } = Literals::of(pattern);
        let rarest =
            infixes.into_iter().min_by_key(|infix| (self.infixes.count(infix), Reverse(infix.len())));
        let is_better =
            |infix: &String| prefix.is_empty() || self.infixes.count(infix) < self.prefixes.count(&prefix);
        match rarest.filter(is_better) {
            Some(infix) => self.infixes.insert(infix, policy),
            None if is_exact => self.whole_names.insert(prefix, policy),
            None => self.prefixes.insert(prefix, policy),
        }
    }

    pub(super) fn remove(&mut self, pattern: &str, policy: &str) {
        let Literals { prefix, infixes, .. } = Literals::of(pattern);
        self.whole_names.remove(&prefix, policy);
        self.prefixes.remove(&prefix, policy);
        infixes.iter().for_each(|infix| self.infixes.remove(infix, policy));
    }

    /// Returns sorted names, which include every policy whose pattern matches `name`.
    pub(super) fn candidates(&self, name: &str) -> Vec<&str> {
        let mut found = Vec::from_iter(self.whole_names.get(name).into_iter().flatten());
        for (length, prefixes) in self.prefixes.0.range(..=name.len()) {
            found.extend(name.get(..*length).and_then(|prefix| prefixes.get(prefix)).into_iter().flatten());
        }
        for (length, infixes) in self.infixes.0.range(..=name.len()) {
            let starts = 0..name.len() - length + 1;
            if infixes.len() < starts.len() {
                found.extend(
                    infixes.iter().filter(|(infix, _)| name.contains(*infix)).flat_map(|(_, names)| names),
                );
            } else {
                found.extend(
                    starts.filter_map(|start| infixes.get(name.get(start..start + length)?)).flatten(),
                );
            }
        }
        found.sort_unstable();
        found.dedup();
        found.into_iter().map(String::as_str).collect()
    }
}

impl Texts {
    fn get(&self, text: &str) -> Option<&BTreeSet<String>> {
        self.0.get(&text.len())?.get(text)
    }

    fn count(&self, text: &str) -> usize {
        self.get(text).map_or(0, BTreeSet::len)
    }

    fn insert(&mut self, text: String, policy: &str) {
        self.0.entry(text.len()).or_default().entry(text).or_default().insert(policy.to_owned());
    }

    fn remove(&mut self, text: &str, policy: &str) {
        let Some(texts) = self.0.get_mut(&text.len()) else { return };
        let Some(policies) = texts.get_mut(text) else { return };
        policies.remove(policy);
        if policies.is_empty() {
            texts.remove(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policies_of_other_queues_are_no_candidates() {
        for pattern in [r"^svc\-N\.", "^svc.N.jobs$", r"svc-N\.jobs", r"^svc-N\.(jobs|mail)$", r"^\w+-N\."] {
            let (mut index, of) =
                (PolicyIndex::default(), |number: u32| pattern.replace('N', &number.to_string()));
            (1000..2000).for_each(|number| index.insert(&of(number), &format!("p{number}")));
            index.insert(".*", "all");
            // The first few policies take the texts that all of them have.
            let others = ["p1000", "p1001"];
            let candidates = |index: &PolicyIndex| {
                let found = index.candidates("svc-1234.jobs").into_iter();
                found.filter(|name| !others.contains(name)).collect::<Vec<_>>().join(" ")
            };
            assert_eq!(candidates(&index), "all p1234", "{pattern}");
            index.remove(&of(1234), "p1234");
            assert_eq!(candidates(&index), "all", "{pattern}");
        }
    }
}
