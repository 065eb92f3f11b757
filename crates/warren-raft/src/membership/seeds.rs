//! A node's seeds, and the number of fresh nodes (nodes without data) required to form a cluster.

use std::collections::BTreeSet;

/// The nodes that a fresh node contacts to find its cluster. They come from the configuration or from peer
/// discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seeds {
    /// The seeds' cluster addresses, possibly including this node's own.
    pub addresses: Vec<String>,
    /// The expected number of fresh nodes that form the cluster.
    pub expect: usize,
}

impl Seeds {
    /// Returns the number of possible founding members, counting the distinct addresses of the seeds and this
    /// node.
    pub(crate) fn candidates(&self, own: &str) -> usize {
        self.addresses.iter().map(String::as_str).chain([own]).collect::<BTreeSet<_>>().len()
    }

    /// Returns the number of fresh nodes that form the cluster. This is the expected number, raised if
    /// necessary so that the remaining nodes cannot form a second cluster.
    pub(crate) fn founders(&self, own: &str) -> usize {
        if self.expect <= 1 { 1 } else { self.expect.max(self.candidates(own) / 2 + 1) }
    }

    /// Whether `blank` fresh nodes are enough to form the cluster. A node that expects no other node forms a
    /// cluster only if it has no seed but itself. Otherwise it can only join one.
    pub(crate) fn can_form_cluster(&self, own: &str, blank: usize) -> bool {
        if self.expect <= 1 { blank == 1 && self.candidates(own) == 1 } else { blank >= self.founders(own) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seeds(count: usize, expect: usize) -> Seeds {
        Seeds { addresses: (1..=count).map(|seed| format!("h{seed}:1")).collect(), expect }
    }

    #[test]
    fn founder_count_prevents_a_second_cluster() {
        for (count, expect, founders) in [(0, 1, 1), (3, 3, 3), (3, 2, 2), (5, 3, 3), (4, 2, 3), (5, 2, 3)] {
            let seeds = seeds(count, expect);
            assert_eq!(seeds.founders("h1:1"), founders, "{expect} of {count}");
            assert!(founders * 2 > seeds.candidates("h1:1"), "{expect} of {count}");
            assert!(
                seeds.can_form_cluster("h1:1", founders) && !seeds.can_form_cluster("h1:1", founders - 1)
            );
        }
        // A node that is not in its own seed list still counts as a candidate.
        assert_eq!((seeds(3, 2).candidates("h4:1"), seeds(3, 2).founders("h4:1")), (4, 3));
    }

    #[test]
    fn single_node_with_seeds_joins_instead_of_bootstrapping() {
        assert!(seeds(1, 1).can_form_cluster("h1:1", 1));
        assert!(!seeds(1, 1).can_form_cluster("h2:1", 1) && !seeds(2, 1).can_form_cluster("h1:1", 2));
    }
}
