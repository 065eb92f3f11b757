//! Pending commands of the metadata group, and the encoding of a batch as one entry.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_proto::DecodeError;
use warren_proto::catalogue::{Applied, Command};
use warren_types::AmqpError;

use crate::metadata::attempt::Attempt;

/// Maximum number of entries in flight. While one is synced and sent, the next is proposed.
pub(crate) const IN_FLIGHT_MAX: usize = 2;
/// Maximum number of commands in one entry.
const COMMANDS_MAX: usize = 256;
/// Maximum size of a batch. A larger command gets an entry of its own.
const BYTES_MAX: usize = 256 * 1024;

/// The result of a single attempt to propose a command.
pub(crate) type Outcome = Attempt<Result<Applied, AmqpError>>;

type PendingCommand = (Bytes, oneshot::Sender<Outcome>);

/// The pending commands, each with the channel for its result.
#[derive(Default)]
pub(crate) struct PendingCommands(pub(crate) Mutex<Inner>);

#[derive(Default)]
pub(crate) struct Inner {
    pub(crate) waiting: VecDeque<PendingCommand>,
    pub(crate) in_flight: usize,
}

impl PendingCommands {
    /// Takes the next batch. If there is none, it releases the caller's in-flight slot.
    pub(crate) fn take(&self) -> Vec<PendingCommand> {
        let mut inner = self.0.lock();
        inner.waiting.retain(|(_, caller)| !caller.is_closed());
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while taken.len() < COMMANDS_MAX
            && let Some((command, _)) = inner.waiting.front()
            && (taken.is_empty() || bytes + command.len() <= BYTES_MAX)
        {
            bytes += command.len();
            taken.extend(inner.waiting.pop_front());
        }
        if taken.is_empty() {
            inner.in_flight -= 1;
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

/// Decodes the commands in an entry that was created by [`encode`]. Returns each with its encoding.
///
/// # Errors
/// Fails if the entry is truncated or contains an invalid command.
pub(crate) fn decode(mut entry: &[u8]) -> Result<Vec<(Command, &[u8])>, DecodeError> {
    const MALFORMED: DecodeError =
        DecodeError::Field { what: "an entry of several commands", field: "length" };
    let mut commands = Vec::new();
    while !entry.is_empty() {
        let (length, rest) = entry.split_first_chunk::<4>().ok_or(MALFORMED)?;
        let length = usize::try_from(u32::from_le_bytes(*length)).map_err(|_| MALFORMED)?;
        let (command, rest) = rest.split_at_checked(length).ok_or(MALFORMED)?;
        commands.push((Command::decode(command)?, command));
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

    type Callers = Vec<oneshot::Receiver<Outcome>>;

    fn pending_commands(lengths: &[usize]) -> (PendingCommands, Callers) {
        let (senders, callers): (Vec<_>, Callers) = lengths.iter().map(|_| oneshot::channel()).unzip();
        let waiting = lengths.iter().map(|length| Bytes::from(vec![0; *length])).zip(senders);
        (PendingCommands(Mutex::new(Inner { waiting: waiting.collect(), in_flight: 1 })), callers)
    }

    fn lengths(taken: &[PendingCommand]) -> Vec<usize> {
        taken.iter().map(|(command, _)| command.len()).collect()
    }

    #[test]
    fn a_batch_of_commands_round_trips() {
        let commands = [command("a"), command(""), command(&"v".repeat(300))];
        let encoded = encode(&commands.iter().map(Command::encode).collect::<Vec<_>>());
        let decoded = decode(&encoded).unwrap().into_iter().map(|(command, _)| command);
        assert_eq!(decoded.collect::<Vec<_>>(), commands);
        for end in 1..encoded.len() {
            // Decoding a truncated entry must return only complete commands or an error, and must not panic.
            assert!(decode(&encoded[..end]).map_or(true, |commands| commands.len() < 3), "{end}");
        }
    }

    #[test]
    fn pending_commands_are_batched_in_order_within_the_limits() {
        let (few, _callers) = pending_commands(&[1, 2, 3]);
        assert_eq!(lengths(&few.take()), [1, 2, 3]);
        assert!(few.take().is_empty());
        assert_eq!(few.0.lock().in_flight, 0);
        let (large, _callers) = pending_commands(&[BYTES_MAX + 1, 5, BYTES_MAX, 6]);
        assert_eq!(lengths(&large.take()), [BYTES_MAX + 1]);
        assert_eq!(lengths(&large.take()), [5]);
        assert_eq!(lengths(&large.take()), [BYTES_MAX]);
        let (many, _callers) = pending_commands(&[1; COMMANDS_MAX + 1]);
        assert_eq!(many.take().len(), COMMANDS_MAX);
        assert_eq!(many.take().len(), 1);
    }

    #[test]
    fn abandoned_commands_are_not_proposed() {
        let (pending_commands, mut callers) = pending_commands(&[1, 2, 3]);
        callers.remove(1);
        assert_eq!(lengths(&pending_commands.take()), [1, 3]);
    }
}
