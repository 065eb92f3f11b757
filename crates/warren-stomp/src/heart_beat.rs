//! Heart-beat negotiation.

use crate::error::ErrorFrame;
use crate::frame::Frame;

/// The maximum interval between transmissions in each direction; 0 disables heart-beats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeartBeat {
    /// The server's interval in milliseconds.
    pub send_interval_ms: u64,
    /// The client's interval in milliseconds.
    pub receive_interval_ms: u64,
}

impl HeartBeat {
    /// Accepts the client's proposal, rounded to whole seconds as in RabbitMQ.
    pub(crate) fn negotiate(connect: &Frame) -> Result<Self, ErrorFrame> {
        let Some(text) = connect.text("heart-beat") else { return Ok(Self::default()) };
        let number = |text: &str| warren_types::scalar::parse_integer::<u32>(text);
        let numbers = text.split_once(',').and_then(|(sends, wants)| Some((number(sends)?, number(wants)?)));
        let Some((client_sends, client_wants)) = numbers else {
            return Err(ErrorFrame::invalid_header("heart-beat", "two comma-separated numbers"));
        };
        Ok(Self {
            send_interval_ms: whole_seconds(client_wants),
            receive_interval_ms: whole_seconds(client_sends),
        })
    }
}

fn whole_seconds(ms: u32) -> u64 {
    match ms {
        0 => 0,
        1..1000 => 1000,
        1000.. => u64::from(ms / 1000) * 1000,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::frame::Command;

    #[test]
    fn heart_beats_are_mirrored_in_whole_seconds() {
        let frame = |value: &'static str| Frame {
            command: Command::Connect,
            headers: vec![(Bytes::from_static(b"heart-beat"), Bytes::from_static(value.as_bytes()))],
            body: Bytes::new(),
        };
        for (proposal, send_interval_ms, receive_interval_ms) in
            [("500,2500", 2000, 1000), ("0,0", 0, 0), ("10000, 1", 1000, 10_000)]
        {
            let expected = HeartBeat { send_interval_ms, receive_interval_ms };
            assert_eq!(HeartBeat::negotiate(&frame(proposal)), Ok(expected), "{proposal}");
        }
        for wrong in ["", "1", "a,b", "-1,0", "1,2,3", "99999999999,1"] {
            assert!(HeartBeat::negotiate(&frame(wrong)).is_err(), "{wrong}");
        }
    }
}
