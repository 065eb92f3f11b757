//! Simulates a whole cluster in one thread. The broker's own code runs, from the client's bytes down to the log, on a
//! clock, a network and disks that one seed determines. See `tests/README.md`.

mod amqp;
mod clients;
mod command;
mod disk;
mod faults;
mod groups;
mod kinds;
mod machine;
mod mix;
mod network;
mod observations;
mod plain;
mod protocols;
mod queue_history;
mod queue_settings;
mod rng;
mod runtime;
mod standby;
mod streams;
mod trace;
mod world;

use std::process::ExitCode;

/// The same allocator as the broker's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    command::main()
}
