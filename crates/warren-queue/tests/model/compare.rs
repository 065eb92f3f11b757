//! Runs a case on the model and on the leader, and finds their first difference.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use crate::case::{Case, Fault, Observation, Op, Outcome, Setup};
use crate::cluster::{Cluster, NEVER_IDLE};
use crate::reference::Model;

pub struct Difference {
    /// The index of the operation.
    pub at: usize,
    /// The part of the observation that differs, or "panic" or "busy".
    pub part: &'static str,
    pub details: String,
}

/// Whether the leader failed to complete the operation.
pub fn is_fatal(part: &str) -> bool {
    matches!(part, "panic" | "busy")
}

pub fn compare(case: &Case) -> Result<(), Difference> {
    let mut cluster = Cluster::new(case);
    // All states of the model that explain the observations so far.
    let mut models = vec![Model::new(case)];
    let mut fault = None;
    for (at, op) in case.ops.iter().enumerate() {
        let mut next = match op {
            Op::Handover(_) | Op::Crash(..) | Op::Restart(_) | Op::Interrupt(_)
                if case.setup.contains(&Setup::Transient) =>
            {
                None
            }
            Op::Interrupt(next) => {
                fault = Some(*next);
                None
            }
            _ => models[0].resolve(op.clone()),
        };
        while let Some(op) = next {
            // The end of a move would be a second operation, with no defined order between the two.
            let fault = fault.take().filter(|_| models[0].resolve(Op::AbortMove(0)).is_none());
            let actual = apply(&mut cluster, &op, fault).map_err(|details| Difference {
                at,
                part: if details.contains(NEVER_IDLE) { "busy" } else { "panic" },
                details,
            })?;
            let successors = models.iter().flat_map(|model| model.successors(&op, cluster.change, &actual));
            let (mut matching, mut first) = (Vec::new(), None);
            for mut model in successors {
                let expected = std::mem::take(&mut model.expected);
                match expected.difference(&actual) {
                    Some(part) => first = first.or(Some((part, expected))),
                    None if matching.contains(&model) => {}
                    None => matching.push(model),
                }
            }
            if let Some((part, expected)) = first.filter(|_| matching.is_empty()) {
                return Err(Difference { at, part, details: describe(&expected, &actual) });
            }
            if actual.is_deleted {
                return Ok(());
            }
            models = matching;
            next = models[0].auto_acked().map(|id| Op::Settle(id, Outcome::Ack));
        }
    }
    Ok(())
}

/// Turns a panic into an error without printing it, because shrinking repeats it hundreds of times.
fn apply(cluster: &mut Cluster, op: &Op, fault: Option<Fault>) -> Result<Observation, String> {
    thread_local!(static CAUGHT: Cell<Option<String>> = const { Cell::new(None) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let default = panic::take_hook();
        panic::set_hook(Box::new(move |info| match CAUGHT.take() {
            Some(_) => CAUGHT.set(Some(info.to_string())),
            None => default(info),
        }));
    });
    CAUGHT.set(Some(String::new()));
    let result = panic::catch_unwind(AssertUnwindSafe(|| cluster.apply(op, fault)));
    result.ok().ok_or(CAUGHT.take().unwrap_or_default())
}

fn describe(expected: &Observation, actual: &Observation) -> String {
    macro_rules! fields {
        ($($field:ident),*) => {
            [$((expected.$field != actual.$field).then(|| {
                format!("  {}: expected {:?}, got {:?}\n", stringify!($field), expected.$field, actual.$field)
            })),*]
        };
    }
    let lines = fields!(
        is_deleted,
        responses,
        consumers,
        deliveries,
        messages,
        dead_letters,
        counts,
        groups,
        deaths,
        bytes,
        history
    );
    lines.into_iter().flatten().take(2).collect()
}
