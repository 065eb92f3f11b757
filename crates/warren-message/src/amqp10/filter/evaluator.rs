//! Evaluates a SQL expression with three-valued logic. Evaluation cannot fail: an invalid operation yields an
//! unknown value, and a message matches only if the result is true.

use std::cmp::Ordering;

use super::parser::{Arithmetic, Comparison, Expression};
use super::scalar::Scalar;
use super::view::View;

impl Expression {
    /// Evaluates a condition. Returns `None` if its value is unknown or not a boolean.
    pub(super) fn truth(&self, view: &View<'_>) -> Option<bool> {
        match self.evaluate(view) {
            Scalar::Bool(value) => Some(value),
            _ => None,
        }
    }

    fn evaluate<'a>(&'a self, view: &'a View<'_>) -> Scalar<'a> {
        let logical = |truth: Option<bool>| truth.map_or(Scalar::Unknown, Scalar::Bool);
        match self {
            Self::Bool(value) => Scalar::Bool(*value),
            Self::Integer(number) => Scalar::Integer(*number),
            Self::Float(number) => Scalar::Float(*number),
            Self::Bytes(bytes) => Scalar::Bytes(bytes),
            Self::Field(field) => view.get(field).unwrap_or(Scalar::Unknown),
            Self::Now => Scalar::Integer(view.now.0.into()),
            Self::Not(operand) => logical(operand.truth(view).map(|value| !value)),
            Self::And(left, right) => logical(connect(false, left, right, view)),
            Self::Or(left, right) => logical(connect(true, left, right, view)),
            Self::Compare(operator, left, right) => {
                logical(compare(*operator, left.evaluate(view), right.evaluate(view)))
            }
            Self::Calculate(operator, left, right) => {
                calculate(*operator, left.evaluate(view), right.evaluate(view))
            }
            Self::Like(subject, pattern) => match subject.evaluate(view) {
                Scalar::Bytes(bytes) => logical(pattern.matches(bytes)),
                _ => Scalar::Unknown,
            },
            // RabbitMQ treats an unknown element as unequal. In standard SQL the result would be unknown.
            Self::In(subject, elements) => match subject.evaluate(view) {
                Scalar::Unknown => Scalar::Unknown,
                value => Scalar::Bool(elements.iter().any(|element| element.evaluate(view).equals(value))),
            },
            Self::IsNull(field) => Scalar::Bool(view.get(field).is_none_or(Scalar::is_unknown)),
        }
    }
}

/// Evaluates `AND` or `OR`. One operand with the `decisive` value determines the result.
fn connect(decisive: bool, left: &Expression, right: &Expression, view: &View<'_>) -> Option<bool> {
    let left = left.truth(view);
    if left == Some(decisive) {
        return left;
    }
    right.truth(view).filter(|right| *right == decisive || left.is_some())
}

/// Values of different kinds are unequal and have no order.
fn compare(operator: Comparison, left: Scalar<'_>, right: Scalar<'_>) -> Option<bool> {
    if left.is_unknown() || right.is_unknown() {
        return None;
    }
    Some(match operator {
        Comparison::Equal => left.equals(right),
        Comparison::NotEqual => !left.equals(right),
        Comparison::Less => left.order(right).is_some_and(Ordering::is_lt),
        Comparison::LessOrEqual => left.order(right).is_some_and(Ordering::is_le),
        Comparison::Greater => left.order(right).is_some_and(Ordering::is_gt),
        Comparison::GreaterOrEqual => left.order(right).is_some_and(Ordering::is_ge),
    })
}

/// Division always yields a float, as does an integer result that needs more than 128 bits.
fn calculate(operator: Arithmetic, left: Scalar<'_>, right: Scalar<'_>) -> Scalar<'static> {
    if let (Scalar::Integer(left), Scalar::Integer(right)) = (left, right) {
        let exact = match operator {
            Arithmetic::Add => left.checked_add(right),
            Arithmetic::Subtract => left.checked_sub(right),
            Arithmetic::Multiply => left.checked_mul(right),
            Arithmetic::Divide => None,
            Arithmetic::Remainder => (right != 0).then(|| left.wrapping_rem(right)),
        };
        if let Some(exact) = exact {
            return Scalar::Integer(exact);
        }
    }
    let Some((left, right)) = left.as_float().zip(right.as_float()) else { return Scalar::Unknown };
    match operator {
        Arithmetic::Add => Scalar::float(left + right),
        Arithmetic::Subtract => Scalar::float(left - right),
        Arithmetic::Multiply => Scalar::float(left * right),
        Arithmetic::Divide => Scalar::float(left / right),
        Arithmetic::Remainder => Scalar::Unknown,
    }
}
