//! Makes and sends metrics pages. They need no login, and a page about 100,000 queues has a hundred
//! megabytes. So only a few are made at a time, each for all requests that waited when it was begun, and
//! their total size is bounded, however many clients read them and however slowly. Later requests get a newer
//! page.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use tokio::sync::Semaphore;
use warren_broker::admin::Admin;

use super::View;
use crate::error::ApiError;

/// How long a finished page is kept for the requests that waited for it.
const KEPT: Duration = Duration::from_secs(1);
/// Most bytes of pages that are still being read, besides the newest: two pages about 100,000 queues. A
/// single page may be larger.
const READ_MAX_BYTES: usize = 256 * 1024 * 1024;
/// Bytes that are copied for a reader at a time.
const PIECE_BYTES: usize = 64 * 1024;

/// The pages of a listener.
pub(crate) struct Pages {
    /// The turns for pages of sums. They are quick to make, and monitoring systems ask for them: they do not
    /// wait for the others.
    sums: Arc<Semaphore>,
    /// The turns for pages about single objects.
    objects: Arc<Semaphore>,
    /// The pages that still exist, the newest first.
    made: Mutex<VecDeque<Weak<Made>>>,
    read_max_bytes: usize,
}

impl Default for Pages {
    fn default() -> Self {
        Self::of(READ_MAX_BYTES)
    }
}

impl Pages {
    fn of(read_max_bytes: usize) -> Self {
        let (sums, objects) = (Arc::new(Semaphore::new(1)), Arc::new(Semaphore::new(2)));
        Self { sums, objects, made: Mutex::default(), read_max_bytes }
    }

    /// A page that was begun after the call. A page that has been begun is finished even if the caller has
    /// gone, for others that wait for it.
    ///
    /// # Errors
    /// 503 when the node is stopping.
    pub(crate) async fn page(self: &Arc<Self>, admin: &Arc<dyn Admin>, view: View) -> Result<Body, ApiError> {
        let asked = Instant::now();
        let stopping = || ApiError::Unavailable("the node is stopping".to_owned());
        let turns = match view {
            View::Aggregated | View::AggregatedWithoutNames | View::MemoryBreakdown => &self.sums,
            View::PerObject | View::Detailed(_) => &self.objects,
        };
        let turn = Arc::clone(turns).acquire_owned().await.map_err(|_| stopping())?;
        if let Some(made) = self.fresh(&view, asked) {
            return Ok(Body::new(Reader { made, read: 0 }));
        }
        let (pages, admin) = (Arc::clone(self), Arc::clone(admin));
        let making = tokio::spawn(async move {
            let begun = Instant::now();
            let text = super::page(admin.as_ref(), &view).await;
            let made = pages.keep(view, begun, text);
            drop(turn);
            let kept = Arc::clone(&made);
            tokio::spawn(async move {
                tokio::time::sleep(KEPT).await;
                drop(kept);
            });
            made
        });
        let made = making.await.map_err(|_| stopping())?;
        Ok(Body::new(Reader { made, read: 0 }))
    }

    fn fresh(&self, view: &View, asked: Instant) -> Option<Arc<Made>> {
        let made = self.made();
        made.iter().filter_map(Weak::upgrade).find(|made| made.view == *view && made.begun >= asked)
    }

    /// Registers a new page. If the others take too much memory, the oldest are taken from their readers,
    /// though never the newest of them: else a page above the limit could not be read while others are made.
    fn keep(&self, view: View, begun: Instant, text: String) -> Arc<Made> {
        let mut bytes = 0;
        let mut all = self.made();
        all.retain(|made| {
            let Some(made) = made.upgrade() else { return false };
            bytes += made.length;
            let stays = bytes == made.length || bytes <= self.read_max_bytes;
            if !stays {
                *made.text() = String::new();
            }
            stays
        });
        let made = Arc::new(Made { view, begun, length: text.len(), text: Mutex::new(text) });
        all.push_front(Arc::downgrade(&made));
        made
    }

    fn made(&self) -> MutexGuard<'_, VecDeque<Weak<Made>>> {
        self.made.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A page. It exists for a moment, and as long as it is read, unless it is taken away.
struct Made {
    view: View,
    /// When the page was begun: everything that happened before is in it.
    begun: Instant,
    length: usize,
    /// The page's text; empty once it was taken away.
    text: Mutex<String>,
}

impl Made {
    fn text(&self) -> MutexGuard<'_, String> {
        self.text.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A page on its way to one reader: a reader that stops has a piece of the page, and not all of it.
struct Reader {
    made: Arc<Made>,
    read: usize,
}

impl HttpBody for Reader {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        if self.read >= self.made.length {
            return Poll::Ready(None);
        }
        let end = self.made.length.min(self.read + PIECE_BYTES);
        let piece = self.made.text().as_bytes().get(self.read..end).map(Bytes::copy_from_slice);
        let Some(piece) = piece else {
            let reason = "the page was read so slowly that newer ones took its place";
            return Poll::Ready(Some(Err(io::Error::other(reason))));
        };
        self.read = end;
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.read >= self.made.length
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.made.length.saturating_sub(self.read) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fake;

    async fn read(page: Body) -> Option<String> {
        let octets = axum::body::to_bytes(page, usize::MAX).await.ok()?;
        Some(String::from_utf8(octets.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn who_waits_for_a_page_when_it_is_begun_gets_the_same() {
        let (pages, admin) = (Arc::new(Pages::default()), Arc::new(Fake::default()) as Arc<dyn Admin>);
        let (first, second) =
            tokio::join!(pages.page(&admin, View::Aggregated), pages.page(&admin, View::Aggregated));
        assert_eq!(pages.made().len(), 1);
        let (first, second) = (read(first.unwrap()).await, second.unwrap());
        assert_eq!(second.size_hint().exact(), first.as_ref().map(|text| text.len() as u64));
        assert_eq!(read(second).await, first);
        let other = read(pages.page(&admin, View::PerObject).await.unwrap()).await;
        assert_eq!(other, Some(super::super::page(admin.as_ref(), &View::PerObject).await));
    }

    #[tokio::test]
    async fn who_asks_again_at_once_is_told_what_has_happened_since() {
        let pages = Arc::new(Pages::default());
        let alone = Fake { ready: Err("alone".to_owned()), ..Fake::default() };
        for (admin, line) in [(Fake::default(), "warren_ready 1"), (alone, "warren_ready 0")] {
            let admin = Arc::new(admin) as Arc<dyn Admin>;
            let text = read(pages.page(&admin, View::Aggregated).await.unwrap()).await.unwrap();
            assert!(text.lines().any(|printed| printed == line), "{line} in\n{text}");
        }
    }

    #[tokio::test]
    async fn sums_do_not_wait_for_pages_of_single_objects() {
        let (pages, admin) = (Arc::new(Pages::default()), Arc::new(Fake::default()) as Arc<dyn Admin>);
        let _slow = pages.objects.acquire_many(2).await.unwrap();
        assert!(pages.page(&admin, View::Aggregated).await.is_ok());
    }

    #[tokio::test]
    async fn old_pages_that_are_not_read_make_room_for_newer_ones_up_to_the_last() {
        let (pages, admin) = (Arc::new(Pages::of(1)), Arc::new(Fake::default()) as Arc<dyn Admin>);
        let oldest = pages.page(&admin, View::Aggregated).await.unwrap();
        let old = pages.page(&admin, View::PerObject).await.unwrap();
        let new = pages.page(&admin, View::Aggregated).await.unwrap();
        assert_eq!(read(oldest).await, None);
        assert!(read(old).await.is_some_and(|text| text.contains("per-object")));
        assert!(read(new).await.is_some_and(|text| text.contains("aggregated")));
    }
}
