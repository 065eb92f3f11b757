//! A short, deterministic fuzz run that is part of the regular tests.
#![allow(clippy::panic, reason = "tests")]

use warren_fuzz::{TARGETS, input};

const SEED: u64 = 20_261_124;
const ROUNDS: u64 = 3_000;

#[test]
fn the_seeds_pass() {
    for target in TARGETS {
        for bytes in (target.seeds)() {
            (target.run)(&bytes, &mut warren_fuzz::mutate::Rng::new(SEED));
        }
    }
}

#[test]
fn mutated_inputs_pass_a_short_fixed_run() {
    for target in TARGETS {
        let seeds = (target.seeds)();
        for round in 0..ROUNDS {
            let (bytes, mut rng) = input(target, &seeds, SEED, round);
            let ran =
                std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| (target.run)(&bytes, &mut rng)));
            assert!(ran.is_ok(), "--target {} --seed {SEED} --round {round}: {bytes:02x?}", target.name);
        }
    }
}

#[test]
fn the_same_seed_and_round_give_the_same_input() {
    let Some(target) = TARGETS.first() else { panic!("no target") };
    let seeds = (target.seeds)();
    let made: Vec<Vec<u8>> = (0..50).map(|round| input(target, &seeds, 1, round).0).collect();
    let again: Vec<Vec<u8>> = (0..50).map(|round| input(target, &seeds, 1, round).0).collect();
    assert_eq!(made, again);
    assert_ne!(made.first(), made.get(1));
}
