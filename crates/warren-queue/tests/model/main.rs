//! Compares the leader with a reference model, under random settings, operations and leader changes.
//!
//! `MODEL_SEEDS=0:100000` selects the seeds. A difference is shrunk and printed as Rust code.
#![allow(unreachable_pub, clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

mod case;
mod cluster;
mod compare;
mod generate;
#[path = "../suite/kit/mod.rs"]
mod kit;
mod reference;
mod regressions;
mod settings;
mod stream;

use std::ops::Range;

use compare::{Difference, compare, is_fatal};
use generate::{generate, shrink};

const DEFAULT_SEEDS: Range<u64> = 0..2000;
/// The number of differences after which a run stops.
const DIFFERENCES_MAX: usize = 50;

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("MODEL_SEEDS") else { return DEFAULT_SEEDS };
    let range = text.split_once(':').and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    range.unwrap_or_else(|| panic!("MODEL_SEEDS must have the form FIRST:END, but is {text:?}"))
}

#[test]
fn the_leader_behaves_like_the_model() {
    let mut failed = Vec::new();
    for seed in seeds() {
        let mut case = generate(seed);
        let Err(Difference { at, part, .. }) = compare(&case) else { continue };
        case.ops.truncate(at + 1);
        let case = shrink(case, |case| {
            compare(case).is_err_and(|other| other.part == part || !(is_fatal(other.part) || is_fatal(part)))
        });
        let Difference { part, details, .. } = compare(&case).unwrap_err();
        println!("seed {seed}, {part}: {case}\n{details}");
        failed.push(seed);
        if failed.len() == DIFFERENCES_MAX {
            break;
        }
    }
    assert!(failed.is_empty(), "the leader differs from the model for the seeds {failed:?}");
}
