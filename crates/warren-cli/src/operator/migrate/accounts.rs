//! Checks that every message that left the old broker has arrived here or was dropped. This module does no I/O.

use std::collections::BTreeMap;

use warren_api::{MigrationCounts, MigrationLink};

use super::queue::QueueName;
use super::text::push_finding;
use crate::operator::table::{Table, or_dash};

/// The counts of all queues.
pub(super) struct Accounts {
    pub(super) table: Table,
    /// The queues whose counts do not add up.
    pub(super) unbalanced: Vec<String>,
    /// Descriptions of the messages that were dropped or not counted.
    pub(super) exceptions: Vec<String>,
}

impl Accounts {
    pub(super) fn of(links: &BTreeMap<QueueName, MigrationLink>) -> Self {
        let mut table = Table::new(&["vhost", "queue", "left", "arrived", "dropped", "duplicates"], 2);
        let (mut unbalanced, mut with_drops, mut uncounted) = (Vec::new(), Vec::new(), Vec::new());
        for (queue, link) in links {
            let mut cells = [None; 4];
            if let Some(MigrationCounts { taken, stored, dropped }) = link.counts {
                // A link that fails after a message is stored has not taken it, and receives it again.
                let duplicates = stored.saturating_sub(taken);
                let dropped = dropped.min(stored - duplicates);
                cells = [taken, stored - duplicates - dropped, dropped, duplicates].map(Some);
                unbalanced.extend((taken > stored).then(|| format!("{queue} ({} missing)", taken - stored)));
                with_drops.extend((dropped > 0).then(|| format!("{dropped} in {queue}")));
            } else {
                uncounted.push(queue);
            }
            table.row([queue.vhost.clone(), queue.name.clone()].into_iter().chain(cells.map(or_dash)));
        }
        let mut exceptions = Vec::new();
        push_finding(
            &mut exceptions,
            "Messages that a limit, a TTL or retention dropped here",
            &with_drops,
            "Queues with a dead letter exchange have dead-lettered them.",
        );
        push_finding(&mut exceptions, "Queues without counts", &uncounted, "They were deleted here.");
        Self { table, unbalanced, exceptions }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_that_were_never_stored_are_missing() {
        for (stored, dropped, row, is_balanced) in [
            (10, 0, "10 10 0 0", true),
            (10, 4, "10 6 4 0", true),
            (13, 0, "10 10 0 3", true),
            (9, 4, "10 5 4 0", false),
        ] {
            let link = MigrationLink {
                counts: Some(MigrationCounts { taken: 10, stored, dropped }),
                ..MigrationLink::default()
            };
            let accounts =
                Accounts::of(&[(QueueName { vhost: "/".to_owned(), name: "q".to_owned() }, link)].into());
            assert!(accounts.table.plain().replace('\t', " ").ends_with(&format!("/ q {row}\n")), "{row}");
            assert_eq!(
                (accounts.unbalanced.is_empty(), accounts.exceptions.is_empty()),
                (is_balanced, dropped == 0)
            );
        }
    }
}
