//! Tracks which lines of `warren publish` are stored. Pure.

use std::collections::BTreeSet;

use warren_links::client::{Event, Outcome};

/// The outcomes of a channel's publishes. A line's number is its publish sequence number.
#[derive(Debug, Default)]
pub(super) struct Progress {
    sent: u64,
    unconfirmed: BTreeSet<u64>,
    last_acked: u64,
    first_nacked: Option<u64>,
    /// The reply text of a returned message. A return has no number, but its line is the last that the broker acks.
    returned: Option<String>,
}

impl Progress {
    pub(super) fn on_sent(&mut self) {
        self.sent += 1;
        self.unconfirmed.insert(self.sent);
    }

    pub(super) fn on_event(&mut self, event: &Event) {
        let (number, multiple, is_confirmed) = match event {
            Event::Confirmed { number, multiple, .. } => (*number, *multiple, true),
            Event::Refused { number, multiple, .. } => (*number, *multiple, false),
            Event::Returned { text, .. } => return self.returned = Some(text.clone()),
            Event::Delivered(_)
            | Event::Cancelled { .. }
            | Event::ChannelClosed { .. }
            | Event::Blocked(_)
            | Event::Unblocked => return,
        };
        for line in self.unconfirmed.extract_if(if multiple { 0 } else { number }..=number, |_| true) {
            if is_confirmed {
                self.last_acked = self.last_acked.max(line);
            } else {
                self.first_nacked = Some(self.first_nacked.map_or(line, |first| first.min(line)));
            }
        }
    }

    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.unconfirmed.is_empty()
    }

    /// Returns the outcome of the first line that was not stored, if there is one.
    pub(super) fn outcome(&self) -> Outcome {
        match (&self.returned, self.first_nacked) {
            (Some(text), nacked) if nacked.is_none_or(|line| line > self.last_acked) => {
                Outcome::Unroutable(text.clone())
            }
            (_, Some(_)) => Outcome::Refused,
            (_, None) => Outcome::Stored,
        }
    }

    /// Returns the number of lines that are certainly stored without a gap.
    pub(super) fn published(&self) -> u64 {
        let returned = self.returned.as_ref().map(|_| self.last_acked);
        let gaps = [returned, self.first_nacked, self.unconfirmed.first().copied()];
        gaps.into_iter().flatten().min().map_or(self.sent, |line| line.saturating_sub(1))
    }

    /// Whether a line after the first gap is stored, or may be.
    pub(super) fn has_later_lines(&self) -> bool {
        self.last_possible() > self.published() + 1
    }

    fn last_possible(&self) -> u64 {
        self.unconfirmed.last().map_or(0, |last| *last).max(self.last_acked)
    }

    /// Describes where a command that has failed stopped.
    pub(super) fn describe_stop(&self) -> String {
        let text = format!("stopped at line {}; all earlier lines are published", self.published() + 1);
        match self.has_later_lines() {
            true => format!("{text}, and later ones up to line {} may be", self.last_possible()),
            false => text,
        }
    }
}

#[cfg(test)]
mod tests {
    use warren_types::Message;

    use super::*;

    #[test]
    fn the_report_names_the_first_gap_and_the_lines_that_may_follow_it() {
        let ack = |number, multiple| Event::Confirmed { channel: 1, number, multiple };
        let nack = |number, multiple| Event::Refused { channel: 1, number, multiple };
        let returned =
            Event::Returned { channel: 1, code: 312, text: String::new(), message: Message::default() };
        let unroutable = Outcome::Unroutable(String::new());
        for (events, outcome, later) in [
            (vec![ack(2, true), nack(5, true)], Outcome::Refused, ""),
            (vec![nack(4, false), nack(5, false), nack(3, false), ack(2, true)], Outcome::Refused, ""),
            (vec![returned, nack(4, false), nack(5, false), ack(3, true)], unroutable, ""),
            (
                vec![nack(3, false), ack(4, true), nack(5, false)],
                Outcome::Refused,
                ", and later ones up to line 4 may be",
            ),
            (vec![ack(2, true)], Outcome::Stored, ", and later ones up to line 5 may be"),
        ] {
            let mut progress = Progress::default();
            (0..5).for_each(|_| progress.on_sent());
            events.iter().for_each(|event| progress.on_event(event));
            let expected = format!("stopped at line 3; all earlier lines are published{later}");
            assert_eq!((progress.outcome(), progress.describe_stop()), (outcome, expected), "{events:?}");
        }
    }
}
