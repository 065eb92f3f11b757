use warren_types::UnixMillis;

use super::*;

fn at(ms: u64) -> Timestamp {
    Timestamp { wall: UnixMillis(ms), monotonic_ms: ms.try_into().unwrap() }
}

fn follower() -> Follower {
    Follower::new(&Pairing { epoch: 1, ..Pairing::default() }, None, at(0))
}

/// Completes a cut at `now`, as a primary that has seen `attempt` would.
fn complete(follower: &mut Follower, attempt: u64, sealed: u64, now: u64) {
    let target = Some(Cut { time_ms: now, sealed, ..Cut::default() });
    let fetched = Fetched { target, is_complete: true, attempt, ..Fetched::default() };
    follower.on_fetched(&fetched, 3, at(now), at(now));
}

fn draining() -> Follower {
    let mut follower = follower();
    complete(&mut follower, 0, 0, 10);
    follower.promote(at(20)).unwrap();
    assert_eq!(follower.decide(true, at(20)), Decision::Store);
    assert_eq!(follower.fetch(at(20)).attempt, 1);
    follower
}

#[test]
fn an_incomplete_first_copy_cannot_be_promoted() {
    assert!(follower().promote(at(0)).is_err() && follower().force().is_err());
}

#[test]
fn a_planned_promotion_needs_the_sealed_cut_of_its_own_attempt_applied() {
    let mut follower = draining();
    complete(&mut follower, 1, 0, 30);
    assert_eq!(follower.decide(true, at(30)), Decision::Continue);
    complete(&mut follower, 1, 1, 40);
    assert_eq!(follower.decide(false, at(40)), Decision::Continue);
    let mut next = Follower::new(&Pairing::default(), Some(follower.progress().clone()), at(50));
    assert_eq!(next.decide(true, at(50)), Decision::Store);
    assert_eq!((next.progress().outcome(), next.succession(0, vec![7], None).attempt), (Outcome::Planned, 1));
}

#[test]
fn an_aborted_attempt_never_promotes_and_the_primary_learns_of_it() {
    let mut follower = draining();
    complete(&mut follower, 1, 1, 40);
    follower.abort().unwrap();
    assert!(follower.has_unsent_abort() && follower.abort().is_err());
    follower.promote(at(50)).unwrap();
    assert_eq!(follower.decide(true, at(50)), Decision::Store);
    assert_eq!(follower.decide(true, at(50)), Decision::Continue);
    assert_eq!((follower.progress().attempt, follower.progress().outcome()), (3, Outcome::Undecided));
    assert!(matches!(follower.decide(true, at(50 + DRAIN_MAX_MS)), Decision::Abort(_)));
    assert_eq!(follower.fetch(at(0)).attempt, 4);
}

#[test]
fn an_abort_on_the_primary_overrides_a_sealed_cut() {
    let mut follower = draining();
    complete(&mut follower, 2, 1, 40);
    assert!(matches!(follower.decide(true, at(40)), Decision::Abort(_)));
    assert_eq!(follower.decide(true, at(40)), Decision::Continue);
}

#[test]
fn a_standby_that_is_behind_does_not_stop_the_primary() {
    let mut follower = follower();
    complete(&mut follower, 0, 0, 0);
    follower.promote(at(5_000)).unwrap();
    assert_eq!(follower.decide(true, at(5_000)), Decision::Continue);
    assert!(matches!(follower.decide(true, at(5_000 + CATCH_UP_MAX_MS)), Decision::Abort(_)));
    assert_eq!(follower.progress().attempt, 0);
}

#[test]
fn the_lag_counts_from_the_request_that_sampled_the_cut() {
    let mut follower = follower();
    let partial = Fetched { target: Some(Cut { time_ms: 999, ..Cut::default() }), ..Fetched::default() };
    follower.on_fetched(&partial, 2, at(100), at(150));
    follower.on_fetched(&Fetched { is_complete: true, ..partial }, 1, at(200), at(250));
    let report = follower.report(at(300));
    assert_eq!((report.cut_ms, report.lag_ms, follower.progress().first_item), (999, 200, 3));
}

#[test]
fn a_large_difference_between_the_clocks_is_reported() {
    let mut follower = follower();
    complete(&mut follower, 0, 0, 100_000);
    assert_eq!(follower.report(at(100_000)).error, "");
    let behind = Fetched { target: Some(Cut { time_ms: 40_000, ..Cut::default() }), ..Fetched::default() };
    follower.on_fetched(&behind, 0, at(100_000), at(100_050));
    assert!(follower.report(at(100_050)).error.contains("differ by 60 s"));
}

#[test]
fn responses_shrink_on_a_slow_link_and_grow_again() {
    let mut follower = follower();
    let sizes = [120_000, 40_000, 40_000, 20_000, 100].map(|duration_ms| {
        follower.on_request_ended(duration_ms);
        follower.fetch(at(0)).budget_bytes >> 10
    });
    assert_eq!(sizes, [2048, 512, 256, 256, 512]);
}

#[test]
fn a_jump_of_the_wall_clock_changes_no_deadline_and_no_lag() {
    for wall in [0, 1 << 40].map(UnixMillis) {
        let (mut follower, soon) = (draining(), Timestamp { wall, ..at(30) });
        let report = follower.report(soon);
        assert_eq!((report.lag_ms, report.is_connected), (20, true));
        assert_eq!(follower.decide(true, soon), Decision::Continue);
        let late = Timestamp { wall, ..at(20 + DRAIN_MAX_MS) };
        assert!(matches!(follower.decide(true, late), Decision::Abort(_)));
    }
}

#[test]
fn a_new_coordinator_continues_the_stored_lag() {
    let start = Timestamp { monotonic_ms: 0, ..at(510) };
    let next = Follower::new(&Pairing::default(), Some(draining().progress().clone()), start);
    assert_eq!(next.report(at(7)).lag_ms, 507);
}
