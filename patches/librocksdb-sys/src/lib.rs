//! The part of RocksDB's C API that the `rocksdb` crate calls.
//!
//! The published `librocksdb-sys` needs libclang, and compiles RocksDB for every profile. This one has
//! pregenerated bindings (`update.sh`), and its build script prefers a library that already exists.

#![allow(clippy::all, nonstandard_style, unused_variables, reason = "generated code")]

include!(concat!(env!("OUT_DIR"), "/bindings.rs"));
