//! The result of one attempt at a request to the metadata leader.

/// The result of one attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tried<T> {
    Done(T),
    Again,
    Stopping,
}

impl<T> Tried<T> {
    pub(crate) fn map<U>(self, change: impl FnOnce(T) -> U) -> Tried<U> {
        match self {
            Self::Done(answer) => Tried::Done(change(answer)),
            Self::Again => Tried::Again,
            Self::Stopping => Tried::Stopping,
        }
    }
}
