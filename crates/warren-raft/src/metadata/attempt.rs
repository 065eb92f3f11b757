//! The result of a single attempt to send a request to the metadata leader.

/// The result of a single attempt to send a request to the metadata leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Attempt<T> {
    Done(T),
    Retry,
    Stopping,
}

impl<T> Attempt<T> {
    pub(crate) fn map<U>(self, change: impl FnOnce(T) -> U) -> Attempt<U> {
        match self {
            Self::Done(value) => Attempt::Done(change(value)),
            Self::Retry => Attempt::Retry,
            Self::Stopping => Attempt::Stopping,
        }
    }
}
