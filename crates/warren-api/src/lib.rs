//! Request and response types of the HTTP API, shared by the server and the command-line tools. [`calls`] has
//! those that nodes exchange to serve an operator.
//!
//! The doc comments on these types are also the descriptions in the OpenAPI document. A field with `?` or
//! `skip_serializing_if` is absent when it has no value; any other optional field is null.
//!
//! Clients should parse responses with [`from_value`], which also accepts those of older Warren nodes and of RabbitMQ.

#[macro_use]
mod objects;

mod access;
mod alterations;
mod backups;
pub mod calls;
mod clients;
mod common;
mod compactions;
mod definitions;
mod differences;
mod exchanges;
mod export;
mod features;
mod find;
mod groups;
mod health;
mod health_summary;
mod history;
mod lenient;
mod links;
mod messages;
pub mod migrate;
mod migration;
mod nodes;
mod overview;
mod parking;
mod policies;
mod preview;
pub mod problems;
mod queues;
mod reasons;
mod redundancy;
mod sessions;
mod standby;
mod stats;
mod streams;
pub mod timeline;
mod upgrade;
mod users;
mod vhosts;

pub use self::access::*;
pub use self::alterations::*;
pub use self::backups::*;
pub use self::clients::*;
pub use self::common::*;
pub use self::compactions::*;
pub use self::definitions::*;
pub use self::differences::*;
pub use self::exchanges::*;
pub use self::export::*;
pub use self::features::*;
pub use self::find::*;
pub use self::groups::*;
pub use self::health::*;
pub use self::health_summary::*;
pub use self::history::*;
pub use self::lenient::from_value;
pub use self::links::*;
pub use self::messages::*;
pub use self::migration::*;
pub use self::nodes::*;
pub use self::overview::*;
pub use self::parking::*;
pub use self::policies::*;
pub use self::preview::*;
pub use self::problems::Problem;
pub use self::queues::*;
pub use self::reasons::without_terms;
pub use self::redundancy::*;
pub use self::sessions::*;
pub use self::standby::*;
pub use self::stats::*;
pub use self::streams::*;
pub use self::upgrade::*;
pub use self::users::*;
pub use self::vhosts::*;
