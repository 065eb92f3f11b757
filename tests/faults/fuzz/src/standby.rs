//! Fuzzes what a standby reads from its primary.
#![allow(clippy::expect_used, reason = "a panic reports a failure")]

use warren_proto::standby::{Cursor, Cut, Encoding as _, Fetched, Item, Pairing};
use warren_standby::{Follower, Timestamp, cut, items};
use warren_types::UnixMillis;

use crate::mutate::Rng;
use crate::records;

/// Returns responses with commands and records as seed inputs.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let response = |(group, payloads): (u32, Vec<Vec<u8>>)| {
        let item = |payload: Vec<u8>| Item { group, payload: payload.into(), ..Item::default() };
        let fetched = Fetched {
            cursors: vec![Cursor { is_complete: true, index: 3, ..Cursor::default() }; 2],
            target: Some(Cut { time_ms: 1, indexes: vec![3, 3], late: vec![3, 4], ..Cut::default() }),
            is_complete: true,
            items: items::compress(payloads.into_iter().take(4).map(item).collect()),
            attempt: 2,
            ..Fetched::default()
        };
        fetched.encode_to_vec()
    };
    [(0, records::command_seeds()), (1, records::record_seeds())].map(response).to_vec()
}

/// Decodes a response, and passes it to the coordinator's state machine.
pub fn response(bytes: &[u8], _: &mut Rng) {
    let Ok(fetched) = Fetched::decode(bytes) else { return };
    if let Ok(decoded) = items::decompress(&fetched.items) {
        let _or_error = items::validate(&decoded, fetched.cursors.len());
        let again = items::decompress(&items::compress(decoded.clone()));
        assert_eq!(again.expect("compressed items must decode"), decoded);
    }
    let now = Timestamp { wall: UnixMillis(1), monotonic_ms: 1 };
    let mut follower = Follower::new(&Pairing::default(), None, now);
    follower.on_fetched(&fetched, 1, now, now);
    let _or_error = follower.promote(now);
    for _ in 0..3 {
        follower.decide(true, now);
    }
    let next = follower.fetch(now);
    assert!(cut::plan(&next.cursors, next.target.as_ref()).len() <= next.cursors.len());
}
