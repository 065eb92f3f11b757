//! Pending commands of the metadata group, and the encoding of a batch as one entry.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_proto::catalogue::{Applied, Command};
use warren_types::AmqpError;

use crate::metadata::attempt::Tried;
use crate::replication::wire::Malformed;

/// Maximum number of entries in flight. While one is synced and sent, the next is proposed.
pub(crate) const UNDER_WAY_MAX: usize = 2;
/// Maximum number of commands in one entry.
const COMMANDS_MAX: usize = 256;
/// Maximum size of a batch. A larger command gets an entry of its own.
const BYTES_MAX: usize = 256 * 1024;

/// The result of one attempt at a command.
pub(crate) type Outcome = Tried<Result<Applied, AmqpError>>;

type Waiting = (Bytes, oneshot::Sender<Outcome>);

/// The pending commands, each with the channel for its result.
#[derive(Default)]
pub(crate) struct Gathering(pub(crate) Mutex<Inner>);

#[derive(Default)]
pub(crate) struct Inner {
    pub(crate) waiting: VecDeque<Waiting>,
    pub(crate) under_way: usize,
}

impl Gathering {
    /// Takes the next batch. If there is none, it releases the caller's in-flight slot.
    pub(crate) fn take(&self, together: bool) -> Vec<Waiting> {
        let mut inner = self.0.lock();
        inner.waiting.retain(|(_, asker)| !asker.is_closed());
        let (mut taken, mut bytes) = (Vec::new(), 0);
        let most = if together { COMMANDS_MAX } else { 1 };
        while taken.len() < most
            && let Some((command, _)) = inner.waiting.front()
            && (taken.is_empty() || bytes + command.len() <= BYTES_MAX)
        {
            bytes += command.len();
            taken.extend(inner.waiting.pop_front());
        }
        if taken.is_empty() {
            inner.under_way -= 1;
        }
        taken
    }
}

/// Encodes commands, each prefixed with its length in bytes.
pub(crate) fn encode(commands: &[Bytes]) -> Bytes {
    let mut out = BytesMut::with_capacity(commands.iter().map(|command| 4 + command.len()).sum());
    for command in commands {
        // Longer commands are not accepted from peers or clients.
        out.put_u32_le(u32::try_from(command.len()).unwrap_or(u32::MAX));
        out.put_slice(command);
    }
    out.freeze()
}

/// The commands of an entry that [`encode`] made.
///
/// # Errors
/// [`Malformed`].
pub(crate) fn decode(mut entry: &[u8]) -> Result<Vec<Command>, Malformed> {
    const WRONG: Malformed = Malformed("an entry of several commands");
    let mut commands = Vec::new();
    while !entry.is_empty() {
        let (length, rest) = entry.split_first_chunk::<4>().ok_or(WRONG)?;
        let length = usize::try_from(u32::from_le_bytes(*length)).map_err(|_| WRONG)?;
        let (command, rest) = rest.split_at_checked(length).ok_or(WRONG)?;
        commands.push(Command::decode(command).map_err(|_| WRONG)?);
        entry = rest;
    }
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(name: &str) -> Command {
        Command::CreateVhost { name: name.to_owned() }
    }

    type Askers = Vec<oneshot::Receiver<Outcome>>;

    fn gathering(lengths: &[usize]) -> (Gathering, Askers) {
        let (tell, askers): (Vec<_>, Askers) = lengths.iter().map(|_| oneshot::channel()).unzip();
        let waiting = lengths.iter().map(|length| Bytes::from(vec![0; *length])).zip(tell);
        (Gathering(Mutex::new(Inner { waiting: waiting.collect(), under_way: 1 })), askers)
    }

    fn lengths(taken: &[Waiting]) -> Vec<usize> {
        taken.iter().map(|(command, _)| command.len()).collect()
    }

    #[test]
    fn an_entry_of_several_commands_is_read_as_it_was_written() {
        let commands = [command("a"), command(""), command(&"v".repeat(300))];
        let encoded = encode(&commands.iter().map(Command::encode).collect::<Vec<_>>());
        assert_eq!(decode(&encoded).unwrap(), commands);
        for end in 1..encoded.len() {
            // Whole commands, or an error; never a panic.
            assert!(decode(&encoded[..end]).map_or(true, |commands| commands.len() < 3), "{end}");
        }
    }

    #[test]
    fn what_waits_goes_together_in_its_order_within_the_bounds() {
        let (few, _askers) = gathering(&[1, 2, 3]);
        assert_eq!(lengths(&few.take(true)), [1, 2, 3]);
        assert!(few.take(true).is_empty());
        assert_eq!(few.0.lock().under_way, 0);
        let (large, _askers) = gathering(&[BYTES_MAX + 1, 5, BYTES_MAX, 6]);
        assert_eq!(lengths(&large.take(true)), [BYTES_MAX + 1]);
        assert_eq!(lengths(&large.take(true)), [5]);
        assert_eq!(lengths(&large.take(true)), [BYTES_MAX]);
        let (many, _askers) = gathering(&[1; COMMANDS_MAX + 1]);
        assert_eq!(many.take(true).len(), COMMANDS_MAX);
        assert_eq!(many.take(true).len(), 1);
    }

    #[test]
    fn what_nobody_waits_for_any_more_is_not_proposed() {
        let (gathering, mut askers) = gathering(&[1, 2, 3]);
        askers.remove(1);
        assert_eq!(lengths(&gathering.take(true)), [1, 3]);
    }

    #[test]
    fn they_go_one_by_one_where_a_node_does_not_understand_them_together() {
        let (gathering, _askers) = gathering(&[1, 2]);
        assert_eq!(lengths(&gathering.take(false)), [1]);
        assert_eq!(lengths(&gathering.take(false)), [2]);
    }
}
