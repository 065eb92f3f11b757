//! Builds the server's async runtime.

use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

/// How long a blocking thread may be idle before it exits.
///
/// Tokio wakes its idle threads in turn, so with the default of 10 s, a few tasks per second keep the pool at its peak
/// size forever. The allocator holds megabytes for each thread, and reuses them only after that thread has exited.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(100);

pub(crate) fn build() -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .enable_all()
        .thread_name("warren")
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .build()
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
