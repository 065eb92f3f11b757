//! The segment files that hold a stream's messages once they have left the log.
//!
//! A segment is a sequence of [frames](format), with a sparse index in a second file. Both only grow. Their valid
//! lengths are part of the checkpoint, which is written after they are synced, so whatever a crash leaves beyond those
//! lengths is ignored and overwritten. Retention deletes whole segments.

mod files;
pub(crate) mod format;
mod locate;
mod open;
mod read;
mod salvage;
mod sync;
mod write;

pub(crate) use self::files::{Segment, SegmentDirectory};
pub(crate) use self::format::{Frame, Seek};
pub use self::locate::LocatedChunk;
pub(crate) use self::sync::SegmentSync;
pub(crate) use self::write::Appender;
