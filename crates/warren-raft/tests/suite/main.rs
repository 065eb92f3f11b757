//! The integration tests of `warren-raft`. They share one binary, so common code is compiled and linked once.

mod cluster;
mod kit;
mod members;
mod sick;
mod spare_copies;
