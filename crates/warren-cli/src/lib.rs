//! Warren's operator commands (`operator`) and RabbitMQ's command-line tools (`rabbit` and `admin`).
//!
//! The commands are clients of a node's HTTP API, over TCP or the admin socket. Only `restore` writes to a data
//! directory itself.

pub mod admin;
mod command;
mod escape;
mod locate;
pub mod manual;
mod operator;
mod private_file;
mod rabbit;
mod raw_stdout;

pub use command::Command;
pub use escape::{EscapingWriter, escaped, json as escaped_json};
pub use locate::listeners::bench_uri;
pub use locate::{DEFAULT_USER, DEV_VARIABLE, point_at_dev};
pub use operator::backup::stream as backup_stream;
pub use operator::standby::syntax as standby_syntax;
pub use operator::{AmqpOptions, Failure, StoreFunctions, parse_field, print_stdout};
pub use rabbit::{Tool, run as run_rabbitmq_tool};
pub use raw_stdout::RawStdout;
