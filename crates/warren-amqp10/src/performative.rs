//! The bodies of frames (§2.7, §5.3.3), with the termini (§3.5) and outcomes (§3.4) that they carry.

use crate::composite::composites;
use crate::{Error, Field, FieldError, Symbol, Value, descriptor};

/// The `role` of a link endpoint that sends messages.
pub const SENDER: bool = false;
/// The `role` of a link endpoint that receives messages.
pub const RECEIVER: bool = true;
/// The `snd-settle-mode` in which no delivery is settled when it is sent.
pub const UNSETTLED: u8 = 0;
/// The `snd-settle-mode` in which every delivery is settled when it is sent.
pub const SETTLED: u8 = 1;
/// The default `snd-settle-mode`, in which the sender chooses for each delivery.
pub const MIXED: u8 = 2;
/// The `rcv-settle-mode` in which the receiver settles only after the sender.
pub const SETTLES_SECOND: u8 = 1;

/// The entries of a map field.
pub type Fields = Vec<(Value, Value)>;

composites! {
    /// Negotiates a connection.
    Open = OPEN {
        container_id: String,
        hostname: Option<String>,
        max_frame_size: Option<u32>,
        channel_max: Option<u16>,
        idle_time_out: Option<u32>,
        outgoing_locales: Vec<Symbol>,
        incoming_locales: Vec<Symbol>,
        offered_capabilities: Vec<Symbol>,
        desired_capabilities: Vec<Symbol>,
        properties: Value,
    }
    /// Begins a session.
    Begin = BEGIN {
        remote_channel: Option<u16>,
        next_outgoing_id: u32,
        incoming_window: u32,
        outgoing_window: u32,
        handle_max: Option<u32>,
    }
    /// Attaches a link. `source` and `target` stay undecoded, so that they can be echoed.
    Attach = ATTACH {
        name: String,
        handle: u32,
        role: bool,
        snd_settle_mode: Option<u8>,
        rcv_settle_mode: Option<u8>,
        source: Value,
        target: Value,
        unsettled: Option<Fields>,
        incomplete_unsettled: Option<bool>,
        initial_delivery_count: Option<u32>,
        max_message_size: Option<u64>,
        offered_capabilities: Vec<Symbol>,
        desired_capabilities: Vec<Symbol>,
        properties: Value,
    }
    /// Updates a session's windows and, with a handle, a link's credit.
    Flow = FLOW {
        next_incoming_id: Option<u32>,
        incoming_window: u32,
        next_outgoing_id: u32,
        outgoing_window: u32,
        handle: Option<u32>,
        delivery_count: Option<u32>,
        link_credit: Option<u32>,
        available: Option<u32>,
        drain: Option<bool>,
        echo: Option<bool>,
        properties: Value,
    }
    /// Carries a message, or a part of one.
    Transfer = TRANSFER {
        handle: u32,
        delivery_id: Option<u32>,
        delivery_tag: Option<Vec<u8>>,
        message_format: Option<u32>,
        settled: Option<bool>,
        more: Option<bool>,
        rcv_settle_mode: Option<u8>,
        state: Value,
        resume: Option<bool>,
        aborted: Option<bool>,
    }
    /// Reports the state of a range of deliveries.
    Disposition = DISPOSITION {
        role: bool,
        first: u32,
        last: Option<u32>,
        settled: Option<bool>,
        state: Option<DeliveryState>,
    }
    /// Detaches a link.
    Detach = DETACH {
        handle: u32,
        closed: Option<bool>,
        error: Option<Error>,
    }
    /// Ends a session.
    End = END {
        error: Option<Error>,
    }
    /// Closes a connection.
    Close = CLOSE {
        error: Option<Error>,
    }
    /// Offers the server's SASL mechanisms.
    SaslMechanisms = SASL_MECHANISMS {
        mechanisms: Vec<Symbol>,
    }
    /// Selects a SASL mechanism.
    SaslInit = SASL_INIT {
        mechanism: Symbol,
        initial_response: Option<Vec<u8>>,
        hostname: Option<String>,
    }
    /// Asks the client for more SASL data.
    SaslChallenge = SASL_CHALLENGE {
        challenge: Vec<u8>,
    }
    /// Responds to a SASL challenge.
    SaslResponse = SASL_RESPONSE {
        response: Vec<u8>,
    }
    /// Ends the SASL exchange. The code 0 means success.
    SaslOutcome = SASL_OUTCOME {
        code: u8,
    }
    /// The node that a link's messages come from.
    Source = SOURCE {
        address: Option<String>,
        durable: Option<u32>,
        expiry_policy: Option<Symbol>,
        timeout: Option<u32>,
        dynamic: Option<bool>,
        dynamic_node_properties: Value,
        distribution_mode: Option<Symbol>,
        filter: Option<Fields>,
        default_outcome: Option<DeliveryState>,
        outcomes: Vec<Symbol>,
        capabilities: Vec<Symbol>,
    }
    /// The node that a link's messages go to.
    Target = TARGET {
        address: Option<String>,
        durable: Option<u32>,
        expiry_policy: Option<Symbol>,
        timeout: Option<u32>,
        dynamic: Option<bool>,
        dynamic_node_properties: Value,
        capabilities: Vec<Symbol>,
    }
    /// The outcome for a message that is invalid or cannot be processed.
    Rejected = REJECTED {
        error: Option<Error>,
    }
    /// The outcome for a message that was not processed and is returned with changes.
    Modified = MODIFIED {
        delivery_failed: Option<bool>,
        undeliverable_here: Option<bool>,
        message_annotations: Option<Fields>,
    }
}

/// The state of a delivery.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the specification's outcomes")]
pub enum DeliveryState {
    Accepted,
    Rejected(Rejected),
    Released,
    Modified(Modified),
    /// A state that is not an outcome, such as `received` or a transaction's state.
    Other(Value),
}

impl Field for DeliveryState {
    fn from_value(value: Value, name: &'static str) -> Result<Self, FieldError> {
        Ok(match value.code() {
            Some(descriptor::ACCEPTED) => Self::Accepted,
            Some(descriptor::REJECTED) => Self::Rejected(Field::from_value(value, name)?),
            Some(descriptor::RELEASED) => Self::Released,
            Some(descriptor::MODIFIED) => Self::Modified(Field::from_value(value, name)?),
            Some(_) | None => Self::Other(value),
        })
    }

    fn into_value(self) -> Value {
        match self {
            Self::Accepted => Value::composite(descriptor::ACCEPTED, Vec::new()),
            Self::Rejected(rejected) => rejected.into_value(),
            Self::Released => Value::composite(descriptor::RELEASED, Vec::new()),
            Self::Modified(modified) => modified.into_value(),
            Self::Other(value) => value,
        }
    }
}

macro_rules! performatives {
    ($($name:ident($type:ty) = $code:ident,)*) => {
        /// The body of a frame.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs, reason = "each is described at its struct")]
        pub enum Performative { $($name($type),)* }

        impl Field for Performative {
            fn from_value(value: Value, name: &'static str) -> Result<Self, FieldError> {
                match value.code() {
                    $(Some(descriptor::$code) => Ok(Self::$name($name::from_value(value, name)?.into())),)*
                    Some(_) | None => Err(FieldError(name)),
                }
            }

            fn into_value(self) -> Value {
                match self { $(Self::$name(body) => body.into_value(),)* }
            }
        }
    };
}

performatives! {
    Open(Box<Open>) = OPEN,
    Begin(Begin) = BEGIN,
    Attach(Box<Attach>) = ATTACH,
    Flow(Flow) = FLOW,
    Transfer(Transfer) = TRANSFER,
    Disposition(Disposition) = DISPOSITION,
    Detach(Detach) = DETACH,
    End(End) = END,
    Close(Close) = CLOSE,
    SaslMechanisms(SaslMechanisms) = SASL_MECHANISMS,
    SaslInit(SaslInit) = SASL_INIT,
    SaslChallenge(SaslChallenge) = SASL_CHALLENGE,
    SaslResponse(SaslResponse) = SASL_RESPONSE,
    SaslOutcome(SaslOutcome) = SASL_OUTCOME,
}

impl Performative {
    /// Whether the performative belongs to the SASL layer.
    #[must_use]
    pub fn is_sasl(&self) -> bool {
        matches!(
            self,
            Self::SaslMechanisms(_)
                | Self::SaslInit(_)
                | Self::SaslChallenge(_)
                | Self::SaslResponse(_)
                | Self::SaslOutcome(_)
        )
    }
}
