//! Negotiates the connection limits (0-9-1 §1.4.2.6), with RabbitMQ's error texts.

use warren_types::{AmqpError, ReplyCode};

use super::ConnectionConfig;
use crate::frame::FRAME_MIN;

/// The limits in force on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of open channels; 0 is unlimited.
    pub channel_max: u16,
    /// The maximum frame size in bytes, including overhead; 0 is unlimited.
    pub frame_max: u32,
    /// The heartbeat interval requested by the client, in seconds. 0 disables heartbeats.
    pub heartbeat_s: u16,
}

impl Limits {
    /// Validates the limits that the client requests.
    ///
    /// # Errors
    /// Returns a 530 error if the client requests more than it was offered, or a frame size below the
    /// minimum. The error closes the connection and is attributed to `connection.tune`.
    pub(super) fn negotiate(wanted: Self, config: &ConnectionConfig) -> Result<Self, AmqpError> {
        check("frame_max", wanted.frame_max, FRAME_MIN, config.frame_max)?;
        check("channel_max", wanted.channel_max.into(), 1, config.channel_max.into())?;
        Ok(wanted)
    }

    /// The maximum frame size, with `u32::MAX` for unlimited.
    pub(super) fn frame_limit(self) -> u32 {
        if self.frame_max == 0 { u32::MAX } else { self.frame_max }
    }
}

fn check(field: &str, wanted: u32, minimum: u32, maximum: u32) -> Result<(), AmqpError> {
    let detail = if field == "channel_max" && wanted == 0 { " (no limit)" } else { "" };
    let (relation, bound, limit) = if wanted != 0 && wanted < minimum {
        ("lower", "minimum", minimum)
    } else if maximum != 0 && (wanted == 0 || wanted > maximum) {
        ("higher", "maximum", maximum)
    } else {
        return Ok(());
    };
    Err(AmqpError::new(
        ReplyCode::NotAllowed,
        format!(
            "negotiated {field} = {wanted}{detail} is {relation} than the {bound} allowed value ({limit})"
        ),
    ))
}
