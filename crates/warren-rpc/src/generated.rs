//! Code generated from `proto/member.proto`. It is private to this crate.
#![allow(missing_docs, unreachable_pub, dead_code, clippy::all, clippy::pedantic, reason = "generated")]

tonic::include_proto!("warren.member.v1");
