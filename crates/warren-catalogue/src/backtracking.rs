//! Finds the patterns on which the backtracking engine would panic, or run out of stack or memory. Patterns are
//! compiled while a command is applied, so one of them would stop every node at every start.

use std::collections::BTreeMap;

use fancy_regex::Expr;

/// The number of times that the engine inlines a recursive subroutine call.
const RECURSION_MAX: usize = 19;
/// The deepest tree that the engine's parser produces, before calls are inlined.
const DEPTH_MAX: usize = 260;
/// Maximum number of nodes after inlining, which can be exponential in the pattern's length.
const NODES_MAX: usize = 100_000;
/// Maximum length of the shortest match, which the engine computes without checking for overflow.
const LENGTH_MAX: u64 = 1 << 48;

const TOO_LARGE: &str = "it has too many nested repetitions or subroutine calls";

/// Returns the reason why the engine must not get a pattern. Syntax errors are left to the engine.
#[must_use]
pub fn hazard(pattern: &str) -> Option<&'static str> {
    let root = Expr::parse_tree(pattern).ok()?.expr;
    let mut walk = Walk { groups: vec![&root], ..Walk::default() };
    walk.number_groups(&root);
    walk.visit(&root, 0).err()
}

#[derive(Default)]
struct Walk<'a> {
    /// The capture groups by number. Group 0 is the whole pattern.
    groups: Vec<&'a Expr>,
    lengths: BTreeMap<usize, u64>,
    /// The calls that enclose the current node.
    open_calls: Vec<usize>,
    nodes: usize,
}

impl<'a> Walk<'a> {
    fn number_groups(&mut self, expr: &'a Expr) {
        if matches!(expr, Expr::Group(_)) {
            self.groups.push(expr);
        }
        expr.children_iter().for_each(|child| self.number_groups(child));
    }

    /// Returns an upper bound for the length of the shortest match.
    fn visit(&mut self, expr: &Expr, depth: usize) -> Result<u64, &'static str> {
        self.nodes += 1;
        if depth > DEPTH_MAX || self.nodes > NODES_MAX {
            return Err(TOO_LARGE);
        }
        let length = match expr {
            Expr::Backref { group, .. } => self.lengths.get(group).copied().unwrap_or(1),
            Expr::Repeat { child, lo, .. } => self.visit(child, depth + 1)?.saturating_mul(*lo as u64),
            Expr::Group(child) => {
                let number = self.groups.iter().rposition(|group| std::ptr::eq(*group, expr)).unwrap_or(0);
                let length = self.visit(child, depth + 1)?;
                self.lengths.insert(number, length);
                length
            }
            Expr::SubroutineCall(number) => {
                let is_inlined =
                    self.open_calls.iter().filter(|open| *open == number).count() < RECURSION_MAX;
                let Some(group) = self.groups.get(*number).copied().filter(|_| is_inlined) else {
                    return Ok(1);
                };
                self.open_calls.push(*number);
                let length = self.visit(group, depth + 1)?;
                self.open_calls.pop();
                length
            }
            _ => {
                let mut length = 1_u64;
                for child in expr.children_iter() {
                    length = length.saturating_add(self.visit(child, depth + 1)?);
                }
                length
            }
        };
        if length > LENGTH_MAX { Err(TOO_LARGE) } else { Ok(length) }
    }
}
