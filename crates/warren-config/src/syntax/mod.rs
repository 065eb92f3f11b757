//! Parsers for RabbitMQ's file formats. They turn text into values with line numbers; they read no files and do
//! not know what any key means.
//!
//! Error messages never quote the input, because it may hold a password.

pub mod conf;
pub mod env_file;

pub use warren_types::erlang;
use warren_types::syntax::Cursor;
pub use warren_types::syntax::SyntaxError;

/// Maximum size of one value after variables have been expanded.
pub const VALUE_MAX_BYTES: usize = 64 * 1024;
