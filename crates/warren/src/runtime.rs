//! Builds the server's async runtime.

use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

/// How long a blocking thread may be idle before it exits.
///
/// Tokio wakes its idle threads in turn, so with the default of 10 s, a few tasks per second keep the pool at its peak
/// size forever. The allocator holds megabytes for each thread, and reuses them only after that thread has exited.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(100);

pub(crate) fn build() -> std::io::Result<Runtime> {
    let runtime = Builder::new_multi_thread()
        .enable_all()
        .thread_name("warren")
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .build()?;
    runtime.spawn_blocking(keep_pool_alive);
    Ok(runtime)
}

/// Keeps a thread in the blocking pool until the runtime shuts down.
///
/// If the system refuses a new thread, tokio queues the task for a running one, but panics if the pool is empty.
/// This task queues its successor instead of looping, so that its thread also runs those tasks.
fn keep_pool_alive() {
    // Shorter than the keep-alive, so the successor finds an idle thread instead of creating one.
    std::thread::sleep(THREAD_KEEP_ALIVE / 2);
    tokio::task::spawn_blocking(keep_pool_alive);
}

#[cfg(test)]
mod tests {
    use std::cell::OnceCell;
    use std::sync::{Arc, Barrier};

    use super::*;

    const BURST: usize = 32;

    thread_local!(static HELD: OnceCell<Arc<Barrier>> = const { OnceCell::new() });

    #[test]
    fn the_threads_of_a_burst_exit_under_a_steady_load() {
        let runtime = build().unwrap();
        let barrier = Arc::new(Barrier::new(BURST + 1));
        for _ in 0..BURST {
            let barrier = Arc::clone(&barrier);
            runtime.spawn_blocking(move || HELD.with(|held| held.get_or_init(|| barrier).wait()));
        }
        barrier.wait();
        let living_threads = || Arc::strong_count(&barrier) - 1;
        for _ in 0..1000 {
            if living_threads() <= BURST / 4 {
                return;
            }
            runtime.spawn_blocking(|| ());
            std::thread::sleep(Duration::from_millis(30));
        }
        panic!("{} threads are left", living_threads());
    }
}
