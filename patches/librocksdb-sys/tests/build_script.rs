//! Runs the tests of the build script, which cargo does not do by itself.

#[expect(dead_code, reason = "only its tests run")]
#[path = "../build/main.rs"]
mod script;
