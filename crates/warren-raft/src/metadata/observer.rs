//! Lets a node observe the effect of the commands that it proposed itself, exactly once.
//!
//! The leader's response cannot serve this purpose. If the leader fails after committing a command, the retry
//! changes nothing, and looks the same as a command that lost a race with another node. A proposer therefore marks
//! the command with its identity, and recognizes the mark when it applies the log.
//!
//! The mark is a Protobuf field in front of the encoded command. Decoders skip it as an unknown field, so it has no
//! effect on the catalogue.

use bytes::{BufMut, Bytes, BytesMut};
use warren_proto::catalogue::Command;
use warren_types::NodeId;

/// The Protobuf key of the mark: field 2047, length-delimited.
const KEY: [u8; 2] = [0xFA, 0x7F];
/// The size of the node ID and the incarnation, which precede the label.
const PROPOSER_BYTES: usize = 16;
/// Maximum size of the field, whose length is always a two-byte varint.
const FIELD_MAX_BYTES: usize = (1 << 14) - 1;

/// Observes the commands that this process proposes to the metadata group.
pub trait CommandObserver: Send + Sync {
    /// Returns a label for a command that is to be observed. The label is stored in the log, and ignored if it is
    /// longer than 16,367 bytes. Runs in the task that proposes the command.
    fn label(&self, command: &Command) -> Option<Vec<u8>>;

    /// Runs before this node applies a labelled command. The returned function runs afterwards if the command has
    /// changed the catalogue. Both may read the catalogue, and both delay the commands that follow.
    fn before_apply<'a>(&'a self, command: &'a Command, label: &'a [u8]) -> Option<Box<dyn FnOnce() + 'a>>;
}

/// One run of a node. Commands from earlier runs are not observed when the log is replayed.
#[derive(Clone, Copy)]
pub(crate) struct Proposer([u8; PROPOSER_BYTES]);

impl Proposer {
    pub(crate) fn new(node: NodeId, incarnation: u64) -> Self {
        Self((u128::from(node.0) << 64 | u128::from(incarnation)).to_le_bytes())
    }

    /// Marks an encoded command.
    pub(crate) fn mark(self, command: Bytes, label: &[u8]) -> Bytes {
        let length = PROPOSER_BYTES + label.len();
        if length > FIELD_MAX_BYTES {
            return command;
        }
        let ([low, ..], [high, ..]) = (length.to_le_bytes(), (length >> 7).to_le_bytes());
        let mut marked = BytesMut::with_capacity(KEY.len() + 2 + length + command.len());
        for part in [&KEY[..], &[low | 0x80, high], &self.0, label, &command] {
            marked.put_slice(part);
        }
        marked.freeze()
    }

    /// Returns the label of an encoded command if this proposer marked it.
    pub(crate) fn label_of(self, command: &[u8]) -> Option<&[u8]> {
        let ([low, high], rest) = command.strip_prefix(&KEY)?.split_first_chunk()?;
        let length = usize::from(low & 0x7F) | usize::from(*high) << 7;
        rest.get(..length)?.strip_prefix(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marked_command_decodes_unchanged_and_only_its_proposer_finds_the_label() {
        let command = Command::CreateVhost { name: "v".to_owned() };
        let proposer = Proposer::new(NodeId(1), 2);
        for length in [0, 1, 111, 112, 300, FIELD_MAX_BYTES - PROPOSER_BYTES] {
            let label = vec![7; length];
            let marked = proposer.mark(command.encode(), &label);
            assert_eq!(Command::decode(&marked).unwrap(), command, "{length}");
            assert_eq!(proposer.label_of(&marked), Some(label.as_slice()));
            assert_eq!(Proposer::new(NodeId(1), 3).label_of(&marked), None);
            assert_eq!(Proposer::new(NodeId(2), 2).label_of(&marked), None);
        }
        assert_eq!(proposer.label_of(&command.encode()), None);
        assert_eq!(proposer.mark(command.encode(), &[7; FIELD_MAX_BYTES]), command.encode());
    }
}
