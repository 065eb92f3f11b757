//! The *owners* of a stream: its named producers, consumer groups and shovels. The stream records an epoch and a
//! position for each, and its leader refuses writes from an earlier epoch.
//!
//! The epoch is stored like a producer's sequence, which only increases, and the position like a consumer's offset. Both
//! use a reference that is not valid UTF-8, so clients can neither read nor write them.

use bytes::Bytes;

use super::builder::REFERENCE_MAX_BYTES;
use crate::Message;

/// The properties of a chunk or a stored offset.
pub(super) const NO_PROPERTIES: &[u8] = &[0, 0];

/// The kind of an owner. The value is the first byte of its reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum OwnerKind {
    /// The publishers that share a name.
    Producer = 0xfd,
    /// A group of single active consumers.
    Group = 0xfe,
    /// A shovel that reads the stream.
    Shovel = 0xff,
}

impl OwnerKind {
    /// Returns the kind of owner that a reference belongs to, or `None` if a client has chosen the reference.
    #[must_use]
    pub fn of(reference: &[u8]) -> Option<Self> {
        [Self::Producer, Self::Group, Self::Shovel]
            .into_iter()
            .find(|kind| reference.first() == Some(&(*kind as u8)))
    }

    /// Returns the reference of the owner with this name. A checksum distinguishes names that must be truncated.
    #[must_use]
    pub fn reference(self, name: &[u8]) -> Vec<u8> {
        let mut reference = [&[self as u8][..], &crc32fast::hash(name).to_be_bytes(), name].concat();
        reference.truncate(REFERENCE_MAX_BYTES);
        reference
    }
}

impl Message {
    /// Attaches the writer's epoch to a chunk or a stored offset, for the stream's leader to check.
    pub fn set_epoch(&mut self, epoch: u64) {
        if epoch > 0 {
            self.properties = [NO_PROPERTIES, &epoch.to_be_bytes()].concat().into();
        }
    }

    /// Removes the epoch of a chunk or a stored offset, and returns it. The default is 0.
    pub fn take_epoch(&mut self) -> u64 {
        let Some(epoch) = self.properties.last_chunk().copied() else { return 0 };
        self.properties = Bytes::from_static(NO_PROPERTIES);
        u64::from_be_bytes(epoch)
    }
}
