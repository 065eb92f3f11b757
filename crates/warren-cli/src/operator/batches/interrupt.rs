//! Lets Ctrl-C or SIGTERM stop a command between two of its requests, so that it can report what it has done.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{SignalKind, signal};

use crate::operator::api::Failure;

/// The exit code of a process that SIGINT has ended.
const KILLED: i32 = 130;

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Runs a command that polls [`is_interrupted`]. A second signal ends the process at once.
pub(crate) fn interruptible(command: impl FnOnce() -> Result<(), Failure> + Send) -> Result<(), Failure> {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_io().build() else {
        return command();
    };
    let signals = async { (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) };
    let (Ok(mut interrupts), Ok(mut terminations)) = runtime.block_on(signals) else {
        return command();
    };
    let (done, mut result) = tokio::sync::oneshot::channel();
    // The signal goes to the main thread, where it would make a read from the node fail.
    std::thread::scope(|scope| {
        scope.spawn(move || drop(done.send(command())));
        runtime.block_on(async {
            loop {
                tokio::select! {
                    result = &mut result => {
                        return result.unwrap_or_else(|_| Err(Failure::Failed("the command has crashed".to_owned())));
                    }
                    _ = interrupts.recv() => {}
                    _ = terminations.recv() => {}
                }
                if IS_INTERRUPTED.swap(true, Ordering::Relaxed) {
                    std::process::exit(KILLED);
                }
                eprintln!("stopping after the request that is in flight");
            }
        })
    })
}

pub(crate) fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}
