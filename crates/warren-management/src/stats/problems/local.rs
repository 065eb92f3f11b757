//! The problems that only this node can detect. It reports them in its status, so that every node lists them.

use std::time::SystemTime;

use warren_api::problems::{CERTIFICATE_WARNING_DAYS, Findings, kinds};
use warren_broker::admin::{HealthReport, Operator};
use warren_types::dates::unix_ms;

use crate::server::listeners::{Listener, deadline};

/// The first log format whose nodes all know `unmatched_node_certificate`. An older node would report it as `other`, and
/// so the cluster as degraded.
const NODE_CERTIFICATE_FORMAT: u32 = 12;
/// The same for `corrupt_saved_messages`.
const SAVED_MESSAGES_FORMAT: u32 = 12;
/// The same for the problems of the numbers of copies. During a repair, the cluster is degraded anyway.
const COPIES_FORMAT: u32 = 12;

pub(crate) fn local_findings(admin: &Operator, listeners: &[Listener], is_suspended: bool) -> Findings {
    let (mut findings, name, nodes) = (Findings::default(), admin.node_name(), admin.nodes());
    if let Err(reason) = admin.ready() {
        findings.add_not_ready(&name, &reason);
    }
    if is_suspended {
        findings.add_on_node(kinds::LISTENERS_SUSPENDED, &name, name.clone());
    }
    let own_issues = nodes.iter().filter(|node| node.this).flat_map(|node| &node.troubles);
    for issue in own_issues.filter(|issue| is_local(issue)) {
        findings.add_health_issue(&name, issue.kind, &issue.text);
    }
    for peer in nodes.iter().filter(|node| node.running && !node.this) {
        findings.check_clocks(&name, &peer.name, admin.clock_lead(peer.id).as_secs());
    }
    for (connection, user) in admin.blocked_connections() {
        findings.add_blocked_connection(&connection, &user);
    }
    if let Some(holder) = admin.largest_memory_holder() {
        findings.add_on_node(kinds::MEMORY_HELD, &name, format!("{holder} on {name}"));
    }
    if let Some(stall) = admin.checkpoint_stall() {
        findings.add_on_node(kinds::CHECKPOINT_STALLED, &name, format!("{name} for {} s", stall.as_secs()));
    }
    check_certificates(admin, listeners, &mut findings);
    check_cluster_port(admin, &mut findings);
    if admin.log_formats().enabled >= NODE_CERTIFICATE_FORMAT {
        check_node_certificates(admin, &mut findings);
    }
    if admin.log_formats().enabled >= SAVED_MESSAGES_FORMAT {
        for file in admin.corrupt_saved_files() {
            findings.add_on_node(kinds::CORRUPT_SAVED_MESSAGES, &name, format!("{file} on {name}"));
        }
    }
    for problem in admin.copy_problems() {
        if problem.is_about_repair() || admin.log_formats().enabled >= COPIES_FORMAT {
            problem.check(unix_ms(SystemTime::now()), &mut findings);
        }
    }
    findings
}

pub(super) fn check_node_certificates(admin: &Operator, findings: &mut Findings) {
    for member in admin.unmatched_certificates() {
        findings.add(kinds::UNMATCHED_NODE_CERTIFICATE, member);
    }
}

fn check_cluster_port(admin: &Operator, findings: &mut Findings) {
    if let Some(address) = admin.exposed_cluster_port() {
        let name = admin.node_name();
        findings.add_on_node(kinds::OPEN_CLUSTER_PORT, &name, format!("{address} on {name}"));
    }
}

/// Whether a health issue is missing from the heartbeats, from which other nodes learn the rest.
pub(super) fn is_local(issue: &HealthReport) -> bool {
    [kinds::SPLIT_CLUSTER.name, kinds::MISSING_MEMBERS.name].contains(&issue.kind)
}

fn check_certificates(admin: &Operator, listeners: &[Listener], findings: &mut Findings) {
    // In this format, lexical order is chronological order.
    let [now, soon] = [0, CERTIFICATE_WARNING_DAYS].map(|days| deadline(SystemTime::now(), days));
    for expiries in listeners.iter().filter_map(|listener| listener.expiries(admin)) {
        let bundle = expiries.authority.map(|(file, times)| (file, without_retired(times, &now)));
        for (file, times) in std::iter::once(expiries.certificate).chain(bundle) {
            let Some(first) = times.into_iter().min().filter(|first| *first <= soon) else { continue };
            let kind = if first < now { kinds::CERTIFICATE_EXPIRED } else { kinds::CERTIFICATE_EXPIRING };
            findings.add_certificate(kind, &admin.node_name(), &file.to_string_lossy(), &first);
        }
    }
}

/// Drops the expired CAs of a bundle that also has a valid one, because bundles often keep retired CAs.
fn without_retired(mut times: Vec<String>, now: &str) -> Vec<String> {
    if times.iter().any(|time| time.as_str() >= now) {
        times.retain(|time| time.as_str() >= now);
    }
    times
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_is_expired_only_if_all_of_its_cas_are() {
        let times = || vec!["2020".to_owned(), "2030".to_owned()];
        assert_eq!(without_retired(times(), "2025"), ["2030"]);
        assert_eq!(without_retired(times(), "2035"), times());
    }
}
