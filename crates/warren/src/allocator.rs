//! The memory allocator, and the task that makes it return freed memory to the system.

use std::time::Duration;

// Frames and message bodies cause many allocations of all sizes in many threads. glibc's allocator, which RocksDB
// still uses, would not return that memory after a peak.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// mimalloc's own delay, before which it keeps freed memory for reuse.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);
/// A block of this size has a page of its own.
const OWN_PAGE_BYTES: usize = 1 << 20;

/// Makes sure that an idle node returns its freed memory. Otherwise a memory alarm could outlast its cause, because
/// it blocks the publishers whose allocations would clear it.
///
/// mimalloc has no background thread. It only returns memory when it frees a page, and its function for that is unsafe.
pub(crate) async fn return_freed_memory() {
    loop {
        tokio::time::sleep(PURGE_INTERVAL).await;
        drop(std::hint::black_box(Vec::<u8>::with_capacity(OWN_PAGE_BYTES)));
    }
}
