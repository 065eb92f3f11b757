//! Decides which hosts a node's certificate may name: those of the seeds and members, and those that an operator has
//! admitted. Nodes merge their copies in any order and reach the same result.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use warren_tls::cluster::NodeCertificate;

/// Maximum number of hosts that a cluster can ever admit.
pub(crate) const ADMITTED_MAX: usize = 4096;

/// The state that the nodes share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HostList {
    /// Whether all members' certificates have matched at some time. It is never reset.
    pub(super) is_enforced: bool,
    /// The members' hosts in the newest catalogue of any node. A node that was down needs them before its own catalogue
    /// can catch up, because the leader may have joined meanwhile.
    members: BTreeSet<String>,
    /// That catalogue's revision.
    revision: u64,
    /// How often each host was admitted or revoked. An odd count means admitted, and the higher count wins.
    changes: BTreeMap<String, u64>,
}

/// A member and the certificate that it has reported.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) host: Option<String>,
    pub(super) certificate: Option<NodeCertificate>,
}

impl HostList {
    pub(super) fn merge(&mut self, other: &Self) {
        self.is_enforced |= other.is_enforced;
        self.set_members(other.revision, &other.members);
        for (host, count) in &other.changes {
            let own = self.changes.entry(host.clone()).or_default();
            *own = (*own).max(*count);
        }
    }

    /// Records the members' hosts, unless newer ones are known.
    pub(super) fn set_members(&mut self, revision: u64, hosts: &BTreeSet<String>) {
        if revision > self.revision {
            (self.revision, self.members) = (revision, hosts.clone());
        }
    }

    /// Whether the lists differ in more than the revision, which changes with every declaration.
    pub(super) fn differs_from(&self, other: &Self) -> bool {
        (self.is_enforced, &self.members, &self.changes)
            != (other.is_enforced, &other.members, &other.changes)
    }

    pub(super) fn admitted(&self) -> impl Iterator<Item = &String> {
        self.changes.iter().filter(|(_, count)| *count % 2 == 1).map(|(host, _)| host)
    }

    pub(super) fn is_admitted(&self, host: &str) -> bool {
        self.admitted().any(|admitted| admitted == host)
    }

    /// Admits or revokes a host. Returns `false` if the list is full.
    pub(super) fn set_admitted(&mut self, host: &str, is_admitted: bool) -> bool {
        if self.is_admitted(host) == is_admitted {
            return true;
        }
        if self.changes.len() >= ADMITTED_MAX && !self.changes.contains_key(host) {
            return false;
        }
        let count = self.changes.entry(host.to_owned()).or_default();
        *count = count.saturating_add(1);
        true
    }

    /// Whether this list has the other's last change of the host.
    pub(super) fn has_change_of(&self, other: &Self, host: &str) -> bool {
        self.changes.get(host) >= other.changes.get(host)
    }

    /// Returns the hosts that a certificate may name, the admitted ones first.
    pub(super) fn accepted<'a>(&'a self, seeds: &'a BTreeSet<String>) -> impl Iterator<Item = &'a String> {
        self.admitted().chain(&self.members).chain(seeds)
    }

    /// Checks the certificates of all members, and enforces the list once they match. Returns a description of each
    /// member that is in the way, or that would be refused.
    pub(super) fn check(&mut self, members: &[Member], seeds: &BTreeSet<String>) -> Vec<String> {
        let (mut unmatched, mut borrowed, mut is_complete) = (Vec::new(), BTreeSet::new(), true);
        for Member { name, host, certificate } in members {
            let Some(certificate) = certificate else {
                is_complete = false;
                unmatched.extend(
                    (!self.is_enforced).then(|| format!("{name} (has not reported its certificate)")),
                );
                continue;
            };
            if host.as_ref().is_some_and(|host| certificate.is_valid_for(host)) {
                continue;
            }
            match self.accepted(seeds).find(|host| certificate.is_valid_for(host)) {
                Some(host) => drop(borrowed.insert(host.clone())),
                None => unmatched.push(format!("{name} (its certificate {})", certificate.describe())),
            }
        }
        if members.is_empty() || !is_complete || !unmatched.is_empty() {
            return unmatched;
        }
        // An admission has served its purpose once the host is a member, and must not outlast that member.
        for host in members.iter().filter_map(|member| member.host.as_ref()) {
            if !borrowed.contains(host) {
                self.set_admitted(host, false);
            }
        }
        // A certificate that names only a seed or another member must stay valid on nodes with other seeds, and after
        // that member has left.
        self.is_enforced |= borrowed.iter().all(|host| self.set_admitted(host, true));
        unmatched
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(hosts: &[&str]) -> BTreeSet<String> {
        hosts.iter().map(|host| (*host).to_owned()).collect()
    }

    fn member(host: &str, certified: Option<&str>) -> Member {
        let issue = |name: &str| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap().cert;
        let certificate = certified.map(|name| NodeCertificate::from_der(issue(name).der()));
        Member { name: host.to_owned(), host: Some(host.to_owned()), certificate }
    }

    fn list(members: &[&str]) -> HostList {
        let mut list = HostList::default();
        list.set_members(1, &hosts(members));
        list
    }

    fn accepted(list: &HostList) -> BTreeSet<String> {
        list.accepted(&BTreeSet::new()).cloned().collect()
    }

    #[test]
    fn the_list_is_enforced_only_once_every_certificate_matches() {
        let mut list = list(&["a", "b"]);
        for (certified, finding) in
            [(None, "b (has not reported its certificate)"), (Some("x"), "b (its certificate names only x)")]
        {
            assert_eq!(list.check(&[member("a", Some("a")), member("b", certified)], &hosts(&[])), [finding]);
            assert!(!list.is_enforced);
        }
        list.set_admitted("x", true);
        assert_eq!(list.check(&[member("a", Some("a")), member("b", Some("x"))], &hosts(&[])), [""; 0]);
        assert!(list.is_enforced);
        assert_eq!(list.check(&[member("a", Some("y")), member("b", None)], &hosts(&[])).len(), 1);
        assert!(list.is_enforced);
    }

    #[test]
    fn an_admission_ends_with_its_member() {
        let mut list = list(&["a"]);
        list.set_admitted("b", true);
        list.check(&[member("a", Some("a"))], &hosts(&[]));
        assert_eq!(accepted(&list), hosts(&["a", "b"]));
        list.set_members(2, &hosts(&["a", "b"]));
        list.check(&[member("a", Some("a")), member("b", Some("b"))], &hosts(&[]));
        list.set_members(3, &hosts(&["a"]));
        assert_eq!(accepted(&list), hosts(&["a"]));
    }

    #[test]
    fn a_name_that_a_member_depends_on_outlasts_its_seed_or_member() {
        let mut list = list(&["a", "b", "c"]);
        let members = [member("a", Some("a")), member("b", Some("a")), member("c", Some("seed"))];
        for _ in 0..2 {
            list.check(&members, &hosts(&["seed"]));
        }
        list.set_members(2, &hosts(&["b", "c"]));
        assert_eq!(accepted(&list), hosts(&["a", "b", "c", "seed"]));
    }

    #[test]
    fn copies_converge_in_either_order() {
        let mut old = list(&["a"]);
        old.set_admitted("x", true);
        let mut new = old.clone();
        new.set_admitted("x", false);
        new.set_members(2, &hosts(&["b"]));
        old.set_admitted("y", true);
        old.is_enforced = true;
        let (mut one, mut other) = (old.clone(), new.clone());
        one.merge(&new);
        other.merge(&old);
        assert_eq!(one, other);
        assert_eq!((one.is_enforced, accepted(&one)), (true, hosts(&["b", "y"])));
    }
}
