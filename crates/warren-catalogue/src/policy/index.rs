//! Finds the policies whose patterns may match a name. With a policy for each queue, trying all patterns would make
//! listings, previews and imports quadratic.

use std::collections::{BTreeMap, BTreeSet};

/// The names of policies, by the length and the text of the prefix that their patterns require.
#[derive(Clone, Debug, Default)]
pub(super) struct PolicyIndex(BTreeMap<usize, BTreeMap<String, BTreeSet<String>>>);

impl PolicyIndex {
    pub(super) fn insert(&mut self, pattern: &str, policy: &str) {
        let prefix = required_prefix(pattern);
        self.0.entry(prefix.len()).or_default().entry(prefix).or_default().insert(policy.to_owned());
    }

    pub(super) fn remove(&mut self, pattern: &str, policy: &str) {
        let prefix = required_prefix(pattern);
        let Some(prefixes) = self.0.get_mut(&prefix.len()) else { return };
        let Some(policies) = prefixes.get_mut(&prefix) else { return };
        policies.remove(policy);
        if policies.is_empty() {
            prefixes.remove(&prefix);
        }
    }

    /// Returns sorted names, which include every policy whose pattern matches `name`.
    pub(super) fn candidates(&self, name: &str) -> Vec<&str> {
        let found =
            self.0.range(..=name.len()).filter_map(|(length, prefixes)| prefixes.get(name.get(..*length)?));
        let mut policies: Vec<&str> = found.flatten().map(String::as_str).collect();
        policies.sort_unstable();
        policies
    }
}

/// Returns a text with which every name that the pattern matches begins. It is empty if in doubt.
fn required_prefix(pattern: &str) -> String {
    let mut prefix = String::new();
    let Some(rest) = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')) else { return prefix };
    let mut characters = rest.chars();
    loop {
        match characters.next() {
            None | Some('$' | '.') => return prefix,
            Some(literal) if literal.is_ascii_alphanumeric() || "_-:/".contains(literal) => {
                prefix.push(literal)
            }
            Some('\\') if characters.next() == Some('.') => prefix.push('.'),
            // A quantifier may follow, even after a comment or an empty quotation.
            Some(_) => {
                prefix.pop();
                return prefix;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Pattern;

    #[test]
    fn every_matching_pattern_is_a_candidate() {
        let parts = [
            "", "a", "b", r"\.", ".", "?", "*", "{0}", "|", "$", "(?i)", "(?#c)", r"\Q\E", r"\d", "[ab]", "é",
        ];
        let names = ["", "a", "b", "A", "aB", "ab", "ba", "a.", "a.b", "a1", "aé", "é"];
        for [one, two, three] in
            parts.iter().flat_map(|a| parts.iter().flat_map(move |b| parts.map(|c| [*a, *b, c])))
        {
            let (source, mut index) = (format!("^{one}{two}{three}"), PolicyIndex::default());
            let Ok(pattern) = Pattern::for_policy(&source, false) else { continue };
            index.insert(&source, "p");
            for name in names.into_iter().filter(|name| pattern.matches(name)) {
                assert_eq!(index.candidates(name), ["p"], "{source} matches {name}");
            }
        }
    }

    #[test]
    fn the_policies_of_other_queues_are_no_candidates() {
        let mut index = PolicyIndex::default();
        (0..1000).for_each(|number| index.insert(&format!(r"^svc{number}\."), &format!("p{number}")));
        index.insert("jobs$", "all");
        assert_eq!(index.candidates("svc12.jobs"), ["all", "p12"]);
        index.remove(r"^svc12\.", "p12");
        assert_eq!(index.candidates("svc12.jobs"), ["all"]);
    }
}
