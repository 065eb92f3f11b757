//! Login attempt counters by source, for `/api/auth/attempts`.

use std::collections::BTreeMap;

use warren_api::calls::Attempt;

use super::Protocol;

/// Maximum number of sources that are counted separately. A new source replaces the one that has been idle
/// longest.
const SOURCES_MAX: usize = 1000;

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    succeeded: u64,
    failed: u64,
    /// The sequence number of the source's latest attempt. All sources share one sequence.
    last: u64,
}

/// Login attempt counters since the node started or since the last reset.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    all: u64,
    by_protocol: BTreeMap<Protocol, Counts>,
    by_source: BTreeMap<(String, String, Protocol), Counts>,
}

impl Attempts {
    pub(super) fn add(&mut self, protocol: Protocol, address: &str, user: &str, succeeded: bool) {
        self.all += 1;
        let last = self.all;
        let add = |counts: &mut Counts| {
            counts.succeeded += u64::from(succeeded);
            counts.failed += u64::from(!succeeded);
            counts.last = last;
        };
        add(self.by_protocol.entry(protocol).or_default());
        let source = (address.to_owned(), user.to_owned(), protocol);
        if self.by_source.len() >= SOURCES_MAX && !self.by_source.contains_key(&source) {
            let oldest = self.by_source.iter().min_by_key(|(_, counts)| counts.last);
            if let Some(oldest) = oldest.map(|(source, _)| source.clone()) {
                self.by_source.remove(&oldest);
            }
        }
        add(self.by_source.entry(source).or_default());
    }

    pub(super) fn list(&self, by_source: bool) -> Vec<Attempt> {
        let to_attempt = |protocol: &Protocol, address: &str, user: &str, counts: &Counts| Attempt {
            protocol: protocol.as_str().to_owned(),
            address: address.to_owned(),
            user: user.to_owned(),
            succeeded: counts.succeeded,
            failed: counts.failed,
        };
        if by_source {
            let sources = self.by_source.iter();
            sources
                .map(|((address, user, protocol), counts)| to_attempt(protocol, address, user, counts))
                .collect()
        } else {
            self.by_protocol.iter().map(|(protocol, counts)| to_attempt(protocol, "", "", counts)).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_are_counted_by_protocol_and_by_source() {
        let mut attempts = Attempts::default();
        for (protocol, address, succeeded) in [
            (Protocol::Http, "10.0.0.1", false),
            (Protocol::Http, "10.0.0.1", true),
            (Protocol::Http, "10.0.0.2", false),
            (Protocol::Amqp, "10.0.0.1", false),
        ] {
            attempts.add(protocol, address, "eve", succeeded);
        }
        let counts = |by_source| {
            let list = attempts.list(by_source).into_iter();
            list.map(|one| (one.protocol, one.address, one.succeeded, one.failed)).collect::<Vec<_>>()
        };
        let line = |protocol: &str, address: &str, succeeded, failed| {
            (protocol.to_owned(), address.to_owned(), succeeded, failed)
        };
        assert_eq!(counts(false), [line("amqp091", "", 0, 1), line("http", "", 1, 2)]);
        let by_source = [
            line("amqp091", "10.0.0.1", 0, 1),
            line("http", "10.0.0.1", 1, 1),
            line("http", "10.0.0.2", 0, 1),
        ];
        assert_eq!(counts(true), by_source);
    }

    #[test]
    fn a_flood_of_user_names_does_not_evict_an_active_source() {
        let mut attempts = Attempts::default();
        attempts.add(Protocol::Http, "10.0.0.1", "ann", true);
        for number in 0..2 * SOURCES_MAX {
            attempts.add(Protocol::Http, "10.0.0.9", &format!("eve{number}"), false);
            attempts.add(Protocol::Http, "10.0.0.1", "ann", true);
        }
        let list = attempts.list(true);
        assert_eq!(list.len(), SOURCES_MAX);
        let ann = list.iter().find(|one| one.user == "ann").unwrap();
        assert_eq!(ann.succeeded, 2 * SOURCES_MAX as u64 + 1);
    }
}
