//! The integration tests of `warren-store`. They share one binary, so common code is compiled and linked once.

mod apply;
mod body_files;
mod concurrency;
mod golden;
mod kill;
mod kit;
mod large_blob;
mod log;
mod replica;
mod salvage;
mod system_library;
