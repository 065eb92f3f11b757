//! Handles CONNECT: negotiates the version and heart-beats, and logs the user in to a virtual host.

use bytes::BytesMut;

use super::{Action, Connection, Credentials};
use crate::error::{ErrorFrame, VERSIONS};
use crate::frame::{Frame, FrameWriter};
use crate::heart_beat::HeartBeat;

/// The state of the connection.
#[derive(Debug)]
pub(super) enum Stage {
    /// The client has not logged in.
    New,
    /// The broker is checking the login.
    Opening(Opening),
    Open,
    /// The connection is closed.
    Closed,
}

/// The settings that take effect once the login is accepted.
#[derive(Debug)]
pub(super) struct Opening {
    version: &'static str,
    heart_beat: HeartBeat,
    /// Whether the client waits for CONNECTED.
    sends_connected: bool,
}

/// Returns the highest version that both sides support. A client that lists no versions is assumed to use
/// 1.0.
fn negotiate(frame: &Frame) -> Option<&'static str> {
    let accepted = frame.text("accept-version").unwrap_or_else(|| "1.0".into());
    let is_accepted = |version: &&str| accepted.split(',').any(|accepted| accepted.trim() == *version);
    VERSIONS.rsplit(',').find(is_accepted)
}

impl Connection {
    pub(super) fn connect(&mut self, frame: &Frame) -> Result<(), ErrorFrame> {
        let Some(version) = negotiate(frame) else {
            let text = format!("Supported versions are {VERSIONS}\n");
            return Err(ErrorFrame::new("Version mismatch", text));
        };
        let mut frame = frame.clone();
        if version == "1.0" {
            frame.trim_values();
        }
        let heart_beat = HeartBeat::negotiate(&frame)?;
        let credentials = frame.text("login").map(|user| Credentials {
            user: user.into_owned(),
            password: frame.header("passcode").map(|passcode| passcode.to_vec()).unwrap_or_default(),
        });
        let vhost = frame.text("host").map(std::borrow::Cow::into_owned);
        self.open(Opening { version, heart_beat, sends_connected: true }, credentials, vhost);
        Ok(())
    }

    /// Logs in a client whose first frame is not CONNECT.
    pub(super) fn connect_implicitly(&mut self) {
        self.open(
            Opening { version: "1.0", heart_beat: HeartBeat::default(), sends_connected: false },
            None,
            None,
        );
    }

    fn open(&mut self, opening: Opening, credentials: Option<Credentials>, vhost: Option<String>) {
        self.stage = Stage::Opening(opening);
        let vhost = vhost.unwrap_or_else(|| self.settings.default_vhost.clone());
        self.actions.push_back(Action::Open { credentials, vhost });
    }

    /// Handles the result of [`Action::Open`]. A refused client may try again.
    pub fn on_opened(&mut self, result: Result<(), ErrorFrame>, out: &mut BytesMut) {
        match (std::mem::replace(&mut self.stage, Stage::New), result) {
            (Stage::Opening(opening), Ok(())) => {
                self.stage = Stage::Open;
                (self.version, self.heart_beat) = (opening.version, opening.heart_beat);
                if opening.sends_connected {
                    self.write_connected(out);
                }
            }
            (Stage::Opening(opening), Err(error)) => {
                // A client that sends no CONNECT has no way to retry with other credentials.
                let error = if opening.sends_connected { error } else { error.fatal() };
                self.send_error(&error, out);
            }
            (stage @ (Stage::New | Stage::Open | Stage::Closed), _) => self.stage = stage,
        }
    }

    fn write_connected(&self, out: &mut BytesMut) {
        let HeartBeat { send_interval_ms, receive_interval_ms } = self.heart_beat;
        let mut frame = FrameWriter::new(out, "CONNECTED");
        if let Some(server) = &self.settings.server {
            frame = frame.header("server", server);
        }
        frame
            .header("session", &self.session)
            .header("heart-beat", format!("{send_interval_ms},{receive_interval_ms}"))
            .header("version", self.version)
            .body(b"");
    }
}
