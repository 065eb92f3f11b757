//! What a segment needs in order to be sent to sockets by the kernel, which bypasses its checksums.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long data may be sent unverified after it was written or verified. That soon it still comes from the page
/// cache, so a disk cannot have damaged it.
const TRUST_PERIOD: Duration = Duration::from_secs(300);
/// The maximum number of segments that the process keeps open. A client that stops reading holds on to one.
const OPEN_MAX: usize = 32;

static OPEN_COUNT: AtomicUsize = AtomicUsize::new(0);

/// A segment's data file, which all of its readers share.
#[derive(Debug)]
pub(super) struct OpenFile(pub(super) File);

impl AsFd for OpenFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        OPEN_COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A segment's open file, and the part of it that is known to be intact.
#[derive(Debug, Default)]
pub(super) struct DirectAccess {
    file: Mutex<Weak<OpenFile>>,
    trusted: Mutex<Option<(Range<u64>, Instant)>>,
}

impl DirectAccess {
    /// Records that these bytes have just been written or verified.
    pub(super) fn trust(&self, range: Range<u64>) {
        let mut trusted = self.trusted.lock();
        match &mut *trusted {
            Some((known, since))
                if since.elapsed() < TRUST_PERIOD && range.start <= known.end && known.start <= range.end =>
            {
                *known = known.start.min(range.start)..known.end.max(range.end);
            }
            Some((known, since))
                if since.elapsed() < TRUST_PERIOD && known.end - known.start > range.end - range.start => {}
            Some(_) | None => *trusted = Some((range, Instant::now())),
        }
    }

    /// Returns the bytes that need no verification.
    pub(super) fn trusted(&self) -> Option<Range<u64>> {
        self.trusted
            .lock()
            .clone()
            .filter(|(_, since)| since.elapsed() < TRUST_PERIOD)
            .map(|(range, _)| range)
    }

    /// Returns the open file, unless too many are open.
    pub(super) fn open(&self, path: &Path) -> io::Result<Option<Arc<OpenFile>>> {
        let mut shared = self.file.lock();
        let open = shared.upgrade();
        if open.is_some() || OPEN_COUNT.load(Ordering::Relaxed) >= OPEN_MAX {
            return Ok(open);
        }
        let file = Arc::new(OpenFile(File::open(path)?));
        OPEN_COUNT.fetch_add(1, Ordering::Relaxed);
        *shared = Arc::downgrade(&file);
        Ok(Some(file))
    }
}
