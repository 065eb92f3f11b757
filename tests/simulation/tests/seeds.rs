//! Runs the first seeds, and checks that runs are deterministic and that planted bugs are found. `./warren.sh qualify simulation`
//! runs more seeds.
//!
//! A change to the broker alters every run, but not a seed's mix. A test that needs an event therefore tries seeds until
//! one has it.
#![cfg(test)]

use std::collections::BTreeSet;
use std::process::Command;

/// The number of seeds after which a search fails.
const MAX_SEEDS: u64 = 200;

/// Runs a seed, and returns whether it passed, and its report.
fn run(seed: u64, options: &str) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_warren-simulation"));
    command.args(["run", "--seed", &seed.to_string()]).args(options.split_whitespace());
    let output =
        command.env_remove("RUST_LOG").env("RUST_BACKTRACE", "0").output().expect("the simulation starts");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Runs a seed that must pass, and returns the names of its counters. The report omits the counters that are zero.
fn pass(seed: u64, options: &str) -> BTreeSet<String> {
    let (has_passed, report) = run(seed, options);
    assert!(has_passed, "{options}: {report}");
    report.split_whitespace().filter_map(|word| Some(word.split_once('=')?.0.to_owned())).collect()
}

/// Runs seeds that must pass, until each counter has occurred.
fn pass_until_counted(options: &str, counters: &[&str]) {
    let mut missing = counters.to_vec();
    let is_complete = (1..=MAX_SEEDS).any(|seed| {
        let counted = pass(seed, options);
        missing.retain(|counter| !counted.contains(*counter));
        missing.is_empty()
    });
    assert!(is_complete, "{options}: no seed counted {missing:?}");
}

/// Runs seeds with a planted bug, until the named check reports a violation.
fn find(bug: &str, options: &str, check: &str) {
    let seed = (1..=MAX_SEEDS).find(|seed| {
        let (has_passed, report) = run(*seed, &format!("{options} --plant {bug}"));
        !has_passed && report.lines().any(|line| line.starts_with("VIOLATION") && line.contains(check))
    });
    println!("seed {} finds {bug}", seed.unwrap_or_else(|| panic!("{bug} was not found")));
}

#[test]
fn every_pair_of_workloads_passes_together() {
    let parts =
        ["WithAmqp", "WithAmqp10", "WithMqtt", "WithStreams", "WithGroups", "WithStandby", "WithHold"];
    let mut missing: Vec<_> = parts.iter().flat_map(|one| parts.map(|other| (*one, other))).collect();
    for seed in 1..=14 {
        let counted = pass(seed, "--dense");
        assert!(!counted.contains("WithStandby") || counted.contains("PlannedPromotions"), "seed {seed}");
        assert!(!counted.contains("WithHold") || counted.contains("Finalizations"), "seed {seed}");
        missing.retain(|(one, other)| !counted.contains(*one) || !counted.contains(*other));
    }
    assert!(missing.is_empty(), "no seed combines {missing:?}");
}

#[test]
fn long_runs_pass() {
    for (seed, options) in [(1, "--long"), (2, "--long"), (1, "--one-sick --amqp")] {
        pass(seed, options);
    }
}

#[test]
fn plain_clients_do_not_notice_maintenance() {
    pass_until_counted("--maintenance", &["PlannedStops", "PlannedDrains"]);
}

/// These seeds stop a node just after its election, and while it returns a shard to its preferred leader.
#[test]
fn plain_clients_do_not_notice_overlapping_maintenance() {
    for seed in [9_820_017, 9_820_037] {
        assert!(pass(seed, "--maintenance").contains("PlannedStops"));
    }
}

#[test]
fn responses_stay_true_through_partitions() {
    for seed in 1..=3 {
        let counts = pass(seed, "--partitions");
        assert!(counts.contains("PlainChecks") && counts.contains("RefusingPartitions"));
    }
}

#[test]
fn backlogs_move_to_body_files() {
    pass_until_counted("--dense", &["KeptSegments"]);
}

#[test]
fn a_recovered_shard_keeps_what_its_last_copy_had() {
    pass_until_counted("--recovery", &["ShardRecoveries", "InterruptedRecoveries"]);
}

#[test]
fn a_careless_operator_loses_nothing() {
    pass_until_counted(
        "--careless",
        &["Drains", "RevertedDisks", "SwappedDisks", "ClocksAhead", "ClocksBehind"],
    );
}

#[test]
fn nodes_join_and_leave_without_a_loss() {
    pass(1, "--restless --amqp");
}

#[test]
fn the_cluster_repairs_itself() {
    pass_until_counted("--repairs", &["LostNodes", "Repairs", "CancelledMoves", "CopyChanges"]);
}

#[test]
fn degraded_network_causes_no_elections_or_redeliveries() {
    assert!(pass(1, "--slow-network --amqp").contains("DistantFailovers"));
    pass_until_counted("--narrow-link --amqp", &["StalledNodes"]);
}

#[test]
fn leaders_follow_traffic_without_undoing_an_ack_and_fail_over_before_an_election_timeout() {
    pass_until_counted("--moving-leaders --amqp", &["MovedLeaders", "TimedFailovers"]);
}

#[test]
fn a_failed_leader_causes_no_duplicate_of_an_early_delivery() {
    pass_until_counted("--failovers", &["EarlyDeliveries", "MovedClaims", "SecondFailovers"]);
}

#[test]
fn trace_is_determined_by_the_seed() {
    let options = "--amqp --amqp10 --mqtt --streams --groups";
    let [once, again, other] = [1, 1, 2].map(|seed| run(seed, options).1);
    assert!(once.contains("trace"), "{once}");
    assert_eq!(once, again);
    let trace = |line: &str| line.split_whitespace().nth(3).map(str::to_owned);
    assert_ne!(trace(&once), trace(&other));
}

/// Printing changes the addresses of allocations, so this fails if the broker orders anything by address.
#[test]
fn printing_the_events_does_not_change_a_run() {
    for seed in [3, 4] {
        let [(has_passed, quiet), (_, printed)] = ["", "--trace"].map(|options| run(seed, options));
        assert!(has_passed, "{quiet}");
        let summary = quiet.lines().find(|line| line.contains(" trace ")).expect("a summary");
        assert!(printed.contains(summary), "{summary}");
    }
}

#[test]
fn a_sweep_reports_a_failing_seed() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_warren-simulation"));
    command.args("--seed 1 --seeds 30 --jobs 1 --mqtt --plant forget-session".split(' '));
    let output = command.env_remove("RUST_LOG").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{report}");
    assert!(report.contains("--plant forget-session --mqtt --trace"), "{report}");
    assert!(!report.contains("NOT DETERMINISTIC"), "{report}");
}

#[test]
fn policies_change_while_queues_hold_messages() {
    pass_until_counted("--amqp", &["BacklogPolicyChanges"]);
}

#[test]
fn queues_are_altered_and_converted_while_they_hold_messages() {
    pass_until_counted("--amqp", &["BacklogAlterations", "BacklogConversions"]);
}

#[test]
fn stream_clients_keep_their_guarantees() {
    let counters = [
        "LostDisks",
        "LeaderChanges",
        "SegmentsDeleted",
        "Snapshots",
        "FollowerChunks",
        "RemoteChunks",
        "Duplicates",
        "LateBatches",
        "UsedIds",
        "Activations",
    ];
    pass_until_counted("--streams", &counters);
}

#[test]
fn message_groups_keep_their_guarantees() {
    pass_until_counted(
        "--groups",
        &["FailoversInFlight", "Redeliveries", "Ordered", "Replaced", "Cancelled"],
    );
}

/// In this seed, all nodes lose power after an ungrouped queue's early deliveries were requeued, and before their confirms.
#[test]
fn an_unconfirmed_early_delivery_may_end_with_its_publishers_node() {
    assert!(pass(381, "").contains("Crashes"));
}

#[test]
fn a_history_keeps_its_guarantees() {
    let counters = [
        "ArchivedAcked",
        "ArchivedRejected",
        "ArchivedPurged",
        "HistoryErased",
        "HistoryReplayed",
        "HistoryCopied",
        "HistoryRestored",
        "HistorySkipped",
        "HistoryOrdered",
        "ParkedReturned",
        "ParkedRestarts",
    ];
    pass_until_counted("--history", &counters);
    pass_until_counted("--amqp --history-policy", &["HistoryPolicies"]);
}

/// In this seed, consumers take the earlier copies of some entries between two commands for the same replay.
#[test]
fn a_repeated_replay_may_append_what_the_first_has_left_out() {
    assert!(pass(467, "").contains("HistoryDuplicates"));
}

#[test]
fn a_standby_keeps_its_guarantees() {
    pass_until_counted(
        "--standby",
        &["PlannedPromotions", "Rejoins", "CommittedAcks", "Moves", "RefusedClients"],
    );
}

/// Defines a test for each planted bug, so that the searches run in parallel.
macro_rules! planted {
    ($($name:ident: $bug:literal, $options:literal, $check:literal;)*) => {
        $(#[test]
        fn $name() {
            super::find($bug, $options, $check);
        })*
    };
}

/// Each of these bugs must be found by the named check. An empty name stands for any check.
mod finds {
    planted! {
        a_skipped_sync: "skip-sync", "--amqp", "";
        an_early_confirm: "confirm-early", "--amqp", "lost:";
        an_early_amqp10_outcome: "confirm-early", "--amqp10", "lost:";
        a_forgotten_sequence: "forget-sequence", "--amqp10", "";
        a_leader_that_serves_early: "serve-early", "--amqp --amqp10", "";
        an_early_puback: "puback-early", "--mqtt", "lost:";
        a_skipped_session_log: "skip-session-log", "--mqtt", "session:";
        an_ignored_publish_id: "ignore-publish-id", "--mqtt", "duplicate:";
        a_forgotten_session: "forget-session", "--mqtt", "session:";
        skipped_wills: "skip-lost-wills", "--mqtt", "will:";
        a_skipped_will_delay: "skip-will-delay", "--mqtt", "will:";
        a_stale_retained_message: "stale-retained", "--mqtt", "retained:";
        an_unauthorized_retain: "retain-unauthorized", "--mqtt", "unauthorized:";
        forgotten_producers: "forget-producers", "--streams", "duplicate:";
        forgotten_offsets: "forget-stored-offsets", "--streams", "stored offset:";
        // The stream ends before messages that a follower has already served. Few seeds lose such an entry.
        an_uncommitted_chunk: "serve-uncommitted", "--streams", "offsets:";
        an_early_stream_confirm: "confirm-early", "--streams", "lost:";
        a_group_released_before_its_ack_is_committed: "release-group-early", "--groups", "order:";
        forgotten_archived_messages: "forget-archived", "--history", "duplicate:";
        a_reused_position: "reuse-positions", "--failovers --amqp", "reused position:";
        an_unflagged_second_delivery: "forget-resends", "--failovers --amqp", "is not flagged";
        a_duplicate_after_another_node_has_failed: "ignore-early-claims", "--failovers --amqp", "ack undone:";
        a_handover_that_flags_the_backlog: "keep-reservations", "--maintenance", "redelivered=true";
        a_decision_of_an_isolated_node: "decide-while-isolated", "--partitions", "exclusive queue on node";
        a_missed_binding: "route-without-lease", "--partitions", "is empty after a confirmed publish";
        a_late_deletion: "ignore-preconditions", "--partitions", "expiring queue";
        a_cut_without_its_second_sample: "torn-cut", "--standby", "in neither queue:";
    }
}
