//! Fuzzes the reader of the file in which a stopping node saves transient messages.
#![allow(clippy::expect_used, reason = "a panic reports a failure")]

use std::io::Cursor;

use warren_proto::shard::{ImportedMessage, ImportedPlace};
use warren_store::{SavedAt, SavedIndex, SavedWriter};
use warren_types::{Message, Position, QueueId, UnixMillis};

use crate::mutate::Rng;

/// Returns a file with three batches.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut writer =
        SavedWriter::new(&mut bytes, SavedAt { cluster: 1, revision: 2 }).expect("a vector grows");
    for queue in [1, 1, 2].map(QueueId) {
        let places = vec![ImportedPlace { queue, position: Position(1), delivery_count: 0 }];
        let message = Message { body: "body".into(), ..Message::default() };
        let messages = vec![ImportedMessage { places, time: UnixMillis(5), message }];
        writer.append(queue, ("/", "jobs"), messages).expect("a vector grows");
    }
    vec![bytes]
}

/// Reads and marks every batch, after which none may be pending.
pub fn run(bytes: &[u8], _: &mut Rng) {
    let mut file = Cursor::new(bytes.to_vec());
    let Ok(index) = SavedIndex::read(&mut file) else { return };
    for batch in index.pending {
        drop(batch.read(&mut file));
        batch.mark_returned(&mut file).expect("the batch is in the file");
    }
    assert!(SavedIndex::read(&mut file).expect("the header is unchanged").pending.is_empty());
}
