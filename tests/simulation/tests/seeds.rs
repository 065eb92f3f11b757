//! Runs a fixed set of seeds, and checks that runs are deterministic and that planted bugs are found. `./warren.sh
//! simulate` runs more seeds.
#![cfg(test)]

use std::process::{Command, Output};

fn simulation(arguments: &[&str]) -> Output {
    let program = env!("CARGO_BIN_EXE_warren-simulation");
    let mut command = Command::new(program);
    command.args(arguments).env_remove("RUST_LOG").env("RUST_BACKTRACE", "0");
    command.output().expect("the simulation starts")
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn fixed_seeds_pass() {
    // Seeds that have found bugs in the past, and two others.
    for seed in ["3", "4", "7", "11", "14", "112", "373", "70000", "90056", "6408", "1", "2"] {
        let run = simulation(&["run", "--seed", seed]);
        assert!(run.status.success(), "{}", text(&run));
    }
}

#[test]
fn degraded_network_causes_no_elections_or_redeliveries() {
    // Seed 9 has the deepest queues, with cross traffic on every link.
    for (theme, seed) in [("--slow-network", "2"), ("--narrow-link", "9")] {
        let run = simulation(&["run", "--seed", seed, theme]);
        assert!(run.status.success(), "{}", text(&run));
    }
}

#[test]
fn leaders_follow_traffic_without_undoing_an_ack() {
    // Some queues prevent a move, and the report omits a counter that is zero.
    let has_moves = |seed: u64| {
        let run = simulation(&["run", "--seed", &seed.to_string(), "--moving-leaders"]);
        assert!(run.status.success(), "{}", text(&run));
        text(&run).contains("MovedLeaders=")
    };
    assert!((1..=10).any(has_moves), "no leader moved");
}

#[test]
fn trace_is_determined_by_the_seed() {
    let [once, again, other] = ["5", "5", "6"].map(|seed| text(&simulation(&["run", "--seed", seed])));
    assert!(once.contains("trace"), "{once}");
    assert_eq!(once, again);
    let trace = |line: &str| line.split_whitespace().nth(3).map(str::to_owned);
    assert_ne!(trace(&once), trace(&other));
}

#[test]
fn each_planted_bug_is_found() {
    // The first seed finds the bug in the current code. A code change alters every run, so later seeds are tried too.
    for (bug, options) in [
        ("skip-sync", &["--seed", "3"][..]),
        ("confirm-early", &["--seed", "4"]),
        ("forget-sequence", &["--seed", "20"]),
        // These runs have dense faults, each while a publish is in flight.
        ("serve-early", &["--seed", "8", "--amqp10"]),
    ] {
        let run = simulation(&[&["--plant", bug, "--seeds", "30", "--jobs", "1"], options].concat());
        assert_eq!(run.status.code(), Some(1), "{bug} was not found: {}", text(&run));
        assert!(text(&run).contains("FAILS"), "{}", text(&run));
    }
}

#[test]
fn amqp10_clients_keep_their_guarantees() {
    for seed in ["1", "2", "3"] {
        let run = simulation(&["run", "--seed", seed, "--amqp10"]);
        assert!(run.status.success(), "{}", text(&run));
    }
}

#[test]
fn amqp10_clients_detect_the_loss_of_accepted_messages() {
    // The first seed finds the bug in the current code. A code change alters every run, so later seeds are tried too.
    let run = |seed: u64| {
        text(&simulation(&["run", "--seed", &seed.to_string(), "--amqp10", "--plant", "confirm-early"]))
    };
    assert!((3..33).any(|seed| run(seed).contains("lost:")), "confirm-early was not found");
}

#[test]
fn mqtt_and_stomp_keep_their_guarantees() {
    // Seed 7 changes the leader of a stream that has publish ids.
    for seed in ["1", "7"] {
        let run = simulation(&["run", "--seed", seed, "--mqtt"]);
        assert!(run.status.success(), "{}", text(&run));
    }
}

#[test]
fn each_planted_mqtt_bug_is_found_by_its_check() {
    // The first seed finds the bug in the current code. A code change alters every run, so later seeds are
    // tried too.
    for (bug, check, first) in [
        ("puback-early", "lost:", 11),
        ("skip-session-log", "session:", 1),
        ("ignore-publish-id", "duplicate:", 3),
        ("forget-session", "session:", 1),
        ("skip-lost-wills", "will:", 1),
        ("skip-will-delay", "will:", 1),
        ("stale-retained", "retained:", 1),
        ("retain-unauthorized", "unauthorized:", 2),
    ] {
        let run =
            |seed: u64| text(&simulation(&["run", "--seed", &seed.to_string(), "--mqtt", "--plant", bug]));
        assert!((first..first + 30).any(|seed| run(seed).contains(check)), "{bug} was not found");
    }
}

#[test]
fn stream_clients_keep_their_guarantees() {
    // A seed's cluster and first fault do not depend on the broker's code. Seed 3 pauses a node, seed 6 has a
    // lost disk and a node without a replica, and seed 16 isolates the leader.
    let mut report = String::new();
    for seed in ["3", "6", "16"] {
        let run = simulation(&["run", "--seed", seed, "--streams"]);
        assert!(run.status.success(), "{}", text(&run));
        report += &text(&run);
    }
    // The report omits the counters that are zero.
    for counter in [
        "LostDisks=",
        "LeaderChanges=",
        "SegmentsDeleted=",
        "Snapshots=",
        "FollowerChunks=",
        "RemoteChunks=",
        "Duplicates=",
        "Activations=",
    ] {
        assert!(report.contains(counter), "{counter} is missing: {report}");
    }
}

#[test]
fn each_planted_stream_bug_is_found_by_its_check() {
    // The first seed finds the bug in the current code. A code change alters every run, so later seeds are tried too.
    for (bug, check, first) in [
        ("forget-producers", "duplicate:", 1),
        ("forget-stored-offsets", "stored offset:", 3),
        // The stream ends before messages that a follower has already served. Few seeds lose such an entry.
        ("serve-uncommitted", "offsets:", 9),
        ("confirm-early", "stored offset:", 4),
    ] {
        let run =
            |seed: u64| text(&simulation(&["run", "--seed", &seed.to_string(), "--streams", "--plant", bug]));
        assert!((first..first + 200).any(|seed| run(seed).contains(check)), "{bug} was not found");
    }
}

#[test]
fn message_groups_keep_their_guarantees() {
    let mut report = String::new();
    for seed in 1..=10 {
        let run = simulation(&["run", "--seed", &seed.to_string(), "--groups"]);
        assert!(run.status.success(), "{}", text(&run));
        report += &text(&run);
    }
    // The report omits the counters that are zero.
    for counter in ["FailoversInFlight=", "Redeliveries=", "Ordered=", "Replaced=", "Cancelled="] {
        assert!(report.contains(counter), "{counter} is missing: {report}");
    }
}

#[test]
fn a_group_that_is_released_before_the_ack_is_committed_loses_its_order() {
    // A code change alters every run, so several seeds are tried.
    let run = |seed: u64| {
        text(&simulation(&["run", "--seed", &seed.to_string(), "--groups", "--plant", "release-group-early"]))
    };
    assert!((16..216).any(|seed| run(seed).contains("order:")), "release-group-early was not found");
}

#[test]
fn a_standby_keeps_its_guarantees() {
    // The report omits the counters that are zero. A code change alters every run, so more seeds run if one is missing.
    let mut missing = vec!["PlannedPromotions=", "Rejoins=", "CommittedAcks=", "Moves=", "RefusedClients="];
    for seed in 1..=30 {
        let run = simulation(&["run", "--seed", &seed.to_string(), "--standby"]);
        assert!(run.status.success(), "{}", text(&run));
        missing.retain(|counter| !text(&run).contains(&format!(" {counter}")));
        if seed >= 3 && missing.is_empty() {
            break;
        }
    }
    assert!(missing.is_empty(), "no seed counted {missing:?}");
}

#[test]
fn a_cut_without_its_second_sample_loses_a_moving_message() {
    // The first seed finds the bug in the current code. A code change alters every run, so later seeds are tried too.
    let run = |seed: u64| {
        text(&simulation(&["run", "--seed", &seed.to_string(), "--standby", "--plant", "torn-cut"]))
    };
    assert!((8..108).any(|seed| run(seed).contains("in neither queue:")), "torn-cut was not found");
}
