//! The outcome of applying a command. It is the same on every replica, and is the leader's response to a node
//! that forwarded the command.

use bytes::Bytes;
use prost::Message as _;
use warren_types::{AmqpError, QueueId, ReplyCode};

use super::wire;
use crate::DecodeError;
use crate::convert::{Context, Wire};
use crate::generated::catalogue as pb;

const MESSAGE_NAME: &str = "catalogue outcome";
const CONTEXT: Context = Context::new(MESSAGE_NAME, usize::MAX);

/// The result of a successful command, whether or not it changed the catalogue.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Applied {
    /// The catalogue's revision after the command. The command's effect is visible on every node that has
    /// reached this revision.
    pub revision: u64,
    /// Whether the command created something.
    pub created: bool,
    /// The declared queue, whether it is new or an equivalent one already existed.
    pub queue: Option<QueueId>,
    /// The queues that the command deleted, whose hosts must drop their messages.
    pub deleted_queues: Vec<QueueId>,
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome(pub Result<Applied, AmqpError>);

impl Outcome {
    /// Encodes the outcome for another node.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let outcome = match &self.0 {
            Ok(applied) => pb::outcome::Outcome::Applied(applied.to_wire()),
            Err(error) => pb::outcome::Outcome::Refused(pb::Refused {
                code: error.code.code().into(),
                text: error.text.clone(),
            }),
        };
        pb::Outcome { version: wire::VERSION, outcome: Some(outcome) }.encode_to_vec().into()
    }

    /// Decodes the output of [`Outcome::encode`].
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are corrupt, come from a newer version, or contain an unknown
    /// reply code.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let message = pb::Outcome::decode(bytes).map_err(|error| CONTEXT.malformed(error))?;
        wire::check_version(MESSAGE_NAME, message.version)?;
        Ok(Self(match message.outcome.ok_or(DecodeError::Unknown { what: MESSAGE_NAME })? {
            pb::outcome::Outcome::Applied(applied) => Ok(Applied::from_wire(applied, CONTEXT)?),
            pb::outcome::Outcome::Refused(refused) => {
                let code = u16::try_from(refused.code)
                    .ok()
                    .and_then(ReplyCode::from_code)
                    .ok_or(DecodeError::Field { what: MESSAGE_NAME, field: "code" })?;
                Err(AmqpError { code, text: refused.text })
            }
        }))
    }
}
