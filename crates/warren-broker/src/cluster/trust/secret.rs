//! Decides how a running cluster without credentials introduces a secret, without losing a connection between members.
//!
//! A node enters a [`SecretStage`] once every member has reported the one before it, or once any member has entered it.
//! No two members are therefore more than one stage apart.

use std::fmt;

use serde::{Deserialize, Serialize};
use warren_rpc::tls::SecretStage;

/// The secret that a cluster has generated. If a race has produced two, the greater value wins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct GeneratedSecret {
    #[serde(with = "StageName")]
    pub(crate) stage: SecretStage,
    pub(crate) secret: String,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SecretStage", rename_all = "lowercase")]
enum StageName {
    Stored,
    Presented,
    Enforced,
}

impl fmt::Debug for GeneratedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GeneratedSecret").field("stage", &self.stage).finish_non_exhaustive()
    }
}

/// A member's part in the introduction.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SecretReport {
    pub(super) generated: Option<GeneratedSecret>,
    /// Whether its settings have a secret or certificates.
    pub(super) is_configured: bool,
    /// Whether its settings open the port beyond loopback, without credentials and without `cluster_insecure`.
    pub(super) is_exposed: bool,
    /// Whether it still uses a connection that it opened without the secret.
    pub(super) has_plain_links: bool,
}

/// What a node knows of the members besides their reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Round {
    /// A member may be missing from the reports.
    Partial,
    /// Every member has reported.
    Complete,
    /// Also, this node has the lowest id, and no member can return to a release that would ignore the secret.
    MayGenerate,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    Generate,
    Store(GeneratedSecret),
}

pub(super) fn next_step(own: &SecretReport, others: &[&SecretReport], round: Round) -> Step {
    let all = || others.iter().copied().chain([own]);
    let Some(furthest) = all().filter_map(|member| member.generated.as_ref()).max() else {
        let is_needed = round == Round::MayGenerate && all().any(|member| member.is_exposed);
        return if is_needed { Step::Generate } else { Step::Wait };
    };
    if own.generated.as_ref() != Some(furthest) {
        return Step::Store(furthest.clone());
    }
    let is_level =
        |member: &SecretReport| member.is_configured || member.generated.as_ref() == Some(furthest);
    let stage = match furthest.stage {
        _ if round == Round::Partial || !all().all(is_level) => return Step::Wait,
        SecretStage::Stored => SecretStage::Presented,
        SecretStage::Presented if all().all(|member| !member.has_plain_links) => SecretStage::Enforced,
        SecretStage::Presented | SecretStage::Enforced => return Step::Wait,
    };
    Step::Store(GeneratedSecret { stage, secret: furthest.secret.clone() })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const NODES: usize = 4;

    fn stage(node: &SecretReport) -> Option<SecretStage> {
        node.generated.as_ref().map(|generated| generated.stage)
    }

    /// Runs one round of a node. `silent` has a bit for each member that does not respond.
    fn run_round(nodes: &mut [SecretReport], node: usize, silent: u8, reconnects: bool) {
        let responds = |other: &usize| *other != node && silent & (1_u8 << *other) == 0;
        let others: Vec<&SecretReport> =
            (0..nodes.len()).filter(responds).map(|other| &nodes[other]).collect();
        let round = match (others.len() + 1 == nodes.len(), node) {
            (false, _) => Round::Partial,
            (true, 0) => Round::MayGenerate,
            (true, _) => Round::Complete,
        };
        match next_step(&nodes[node], &others, round) {
            Step::Wait => {}
            Step::Generate => {
                let secret = format!("secret {silent}");
                nodes[node].generated = Some(GeneratedSecret { stage: SecretStage::Stored, secret });
            }
            Step::Store(generated) => nodes[node].generated = Some(generated),
        }
        if reconnects && stage(&nodes[node]) >= Some(SecretStage::Presented) {
            nodes[node].has_plain_links = false;
        }
    }

    fn cluster(exposed: usize) -> Vec<SecretReport> {
        let node =
            |node| SecretReport { is_exposed: node == exposed, has_plain_links: true, ..Default::default() };
        (0..NODES).map(node).collect()
    }

    proptest! {
        #[test]
        fn members_always_accept_each_other_and_end_up_closed(
            exposed in 0..NODES,
            rounds in vec((0..NODES, prop_oneof![Just(0_u8), 0..16_u8], any::<bool>()), 0..80),
        ) {
            let mut nodes = cluster(exposed);
            let healthy = (0..8 * NODES).map(|turn| (turn % NODES, 0, true));
            for (node, silent, reconnects) in rounds.into_iter().chain(healthy) {
                run_round(&mut nodes, node, silent, reconnects);
                let secret = |node: &SecretReport| node.generated.clone().map(|generated| generated.secret);
                for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to))) {
                    prop_assert!(stage(from) < Some(SecretStage::Presented) || secret(from) == secret(to));
                    prop_assert!(!from.has_plain_links || stage(to) < Some(SecretStage::Enforced));
                }
            }
            prop_assert!(nodes.iter().all(|node| stage(node) == Some(SecretStage::Enforced)));
        }
    }

    #[test]
    fn a_cluster_without_an_exposed_member_generates_nothing() {
        let mut nodes = cluster(NODES);
        (0..NODES).for_each(|node| run_round(&mut nodes, node, 0, true));
        assert!(nodes.iter().all(|node| node.generated.is_none()));
    }

    #[test]
    fn two_secrets_converge_on_one() {
        let mut nodes = cluster(0);
        for (node, secret) in nodes.iter_mut().zip(["a", "b"]) {
            node.generated = Some(GeneratedSecret { stage: SecretStage::Stored, secret: secret.to_owned() });
        }
        (0..8 * NODES).for_each(|turn| run_round(&mut nodes, turn % NODES, 0, true));
        let expected = GeneratedSecret { stage: SecretStage::Enforced, secret: "b".to_owned() };
        assert!(nodes.iter().all(|node| node.generated.as_ref() == Some(&expected)));
    }
}
