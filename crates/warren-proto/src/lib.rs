//! The formats of logs and of messages between nodes: generated Protobuf types, and their checked conversion
//! to and from Warren's types.
//!
//! Each family of messages has one file with its types, their encoding and the rejection of unknown input.
//! A generated type is public only if it needs neither validation nor one of Warren's types.

#[macro_use]
mod convert;

pub mod catalogue;
mod counters;
mod error;
pub mod history;
pub mod operate;
pub mod session;
pub mod shard;
pub mod standby;

/// The requests between nodes for stream protocol clients, generated from `proto/stream.proto`. They are never stored
/// and need no validation, so they are used as generated.
#[allow(missing_docs, clippy::all, clippy::pedantic, reason = "generated")]
pub mod stream {
    pub use prost::Message as Encoding;

    include!(concat!(env!("OUT_DIR"), "/warren.stream.v1.rs"));
}

/// The operator calls as release 0.4.0 encodes them, generated from `proto/operate_0_4.proto`. Only the broker's adapter
/// for that release uses them.
#[allow(missing_docs, clippy::all, clippy::pedantic, reason = "generated")]
pub mod operate_0_4 {
    pub use prost::Message as Encoding;

    include!(concat!(env!("OUT_DIR"), "/warren.operate.previous.rs"));
}

pub use error::DecodeError;

/// Generated from `proto/`. A package that imports another, or is imported, needs a module for its version.
#[allow(missing_docs, unreachable_pub, dead_code, clippy::all, clippy::pedantic, reason = "generated")]
pub(crate) mod generated {
    /// Generated from `proto/catalogue.proto`.
    pub(crate) mod catalogue {
        include!(concat!(env!("OUT_DIR"), "/warren.catalogue.v1.rs"));
    }
    /// Generated from `proto/shard.proto`.
    pub(crate) mod shard {
        pub(crate) mod v1 {
            include!(concat!(env!("OUT_DIR"), "/warren.shard.v1.rs"));
        }
        pub use v1::*;
    }
    /// Generated from `proto/operate.proto`.
    pub(crate) mod operate {
        pub(crate) mod v1 {
            include!(concat!(env!("OUT_DIR"), "/warren.operate.v1.rs"));
        }
        pub use v1::*;
    }
    /// Generated from `proto/session.proto`.
    pub(crate) mod session {
        pub(crate) mod v1 {
            include!(concat!(env!("OUT_DIR"), "/warren.session.v1.rs"));
        }
        pub use v1::*;
    }
}
