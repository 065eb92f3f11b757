//! Renders and sends metrics pages within a memory limit. The pages may need no login, and a page for 100,000
//! queues takes 100 MB. Only a few are therefore rendered at a time, and each is shared by all requests that
//! were waiting when rendering started. The total size of unread pages is also bounded, no matter how slow
//! the clients are.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use tokio::sync::Semaphore;
use warren_broker::admin::Operator;

use super::View;
use crate::error::ApiError;
use crate::stats::Stats;

/// How long a finished page is kept for the requests that waited for it.
const RETENTION: Duration = Duration::from_secs(1);
/// Maximum total size of the pages that are still being read, excluding the newest. It fits two pages for
/// 100,000 queues. A single page may be larger.
const RETAINED_MAX_BYTES: usize = 256 * 1024 * 1024;
/// The size of the chunks that are copied for a reader.
const CHUNK_BYTES: usize = 64 * 1024;

/// The metrics pages that are being rendered or read.
pub(crate) struct Pages {
    /// Permits for aggregated pages. They are cheap and are scraped regularly, so they do not wait for per-object
    /// pages.
    aggregated: Arc<Semaphore>,
    /// Permits for per-object pages.
    objects: Arc<Semaphore>,
    /// The pages that are still in memory, newest first.
    rendered: Mutex<VecDeque<Weak<RenderedPage>>>,
    retained_max_bytes: usize,
}

impl Default for Pages {
    fn default() -> Self {
        Self::with_limit(RETAINED_MAX_BYTES)
    }
}

impl Pages {
    fn with_limit(retained_max_bytes: usize) -> Self {
        let (aggregated, objects) = (Arc::new(Semaphore::new(1)), Arc::new(Semaphore::new(2)));
        Self { aggregated, objects, rendered: Mutex::default(), retained_max_bytes }
    }

    /// Returns a page whose rendering started after this call. Rendering continues if the caller is
    /// cancelled, because other requests may be waiting for the page.
    ///
    /// # Errors
    /// Returns 503 if the node is stopping.
    pub(crate) async fn page(
        self: &Arc<Self>,
        admin: &Arc<Operator>,
        stats: &Arc<Stats>,
        view: View,
    ) -> Result<Body, ApiError> {
        let requested = Instant::now();
        let stopping = || ApiError::Unavailable("the node is stopping".to_owned());
        let permits = match view {
            View::Aggregated | View::AggregatedWithoutNames | View::MemoryBreakdown => &self.aggregated,
            View::PerObject | View::Detailed(_) => &self.objects,
        };
        let permit = Arc::clone(permits).acquire_owned().await.map_err(|_| stopping())?;
        if let Some(rendered) = self.find_fresh(&view, requested) {
            return Ok(Body::new(Reader { rendered, read: 0 }));
        }
        let (pages, admin, stats) = (Arc::clone(self), Arc::clone(admin), Arc::clone(stats));
        let rendering = tokio::spawn(async move {
            let started = Instant::now();
            let directory = stats.queues.directory(admin.as_ref()).await?;
            let text = super::page(admin.as_ref(), &directory, &stats.problems, &view).await;
            let rendered = pages.insert(view, started, text);
            drop(permit);
            let kept = Arc::clone(&rendered);
            tokio::spawn(async move {
                tokio::time::sleep(RETENTION).await;
                drop(kept);
            });
            Ok::<_, ApiError>(rendered)
        });
        let rendered = rendering.await.map_err(|_| stopping())??;
        Ok(Body::new(Reader { rendered, read: 0 }))
    }

    fn find_fresh(&self, view: &View, requested: Instant) -> Option<Arc<RenderedPage>> {
        let rendered = self.rendered();
        rendered
            .iter()
            .filter_map(Weak::upgrade)
            .find(|rendered| rendered.view == *view && rendered.started >= requested)
    }

    /// Registers a new page, and evicts the oldest ones if they exceed the memory limit. The newest of the existing
    /// pages always stays. Otherwise a page above the limit could never be read while others are being rendered.
    fn insert(&self, view: View, started: Instant, text: String) -> Arc<RenderedPage> {
        let mut bytes = 0;
        let mut all = self.rendered();
        all.retain(|rendered| {
            let Some(rendered) = rendered.upgrade() else { return false };
            bytes += rendered.length;
            let stays = bytes == rendered.length || bytes <= self.retained_max_bytes;
            if !stays {
                *rendered.text() = String::new();
            }
            stays
        });
        let rendered = Arc::new(RenderedPage { view, started, length: text.len(), text: Mutex::new(text) });
        all.push_front(Arc::downgrade(&rendered));
        rendered
    }

    fn rendered(&self) -> MutexGuard<'_, VecDeque<Weak<RenderedPage>>> {
        self.rendered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A rendered page. It stays in memory briefly, and then as long as it has readers, unless it is evicted.
struct RenderedPage {
    view: View,
    /// When rendering started. The page reflects everything that happened before.
    started: Instant,
    length: usize,
    /// The page's text, which is empty after eviction.
    text: Mutex<String>,
}

impl RenderedPage {
    fn text(&self) -> MutexGuard<'_, String> {
        self.text.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends a page to one client. A stalled client holds only one chunk, not a copy of the page.
struct Reader {
    rendered: Arc<RenderedPage>,
    read: usize,
}

impl HttpBody for Reader {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        if self.read >= self.rendered.length {
            return Poll::Ready(None);
        }
        let end = self.rendered.length.min(self.read + CHUNK_BYTES);
        let chunk = self.rendered.text().as_bytes().get(self.read..end).map(Bytes::copy_from_slice);
        let Some(chunk) = chunk else {
            let reason = "metrics response dropped: the client is reading too slowly";
            return Poll::Ready(Some(Err(io::Error::other(reason))));
        };
        self.read = end;
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.read >= self.rendered.length
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rendered.length.saturating_sub(self.read) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;

    async fn read(page: Body) -> Option<String> {
        let bytes = axum::body::to_bytes(page, usize::MAX).await.ok()?;
        Some(String::from_utf8(bytes.to_vec()).unwrap())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_requests_share_one_page() {
        let node = TestNode::start().await;
        let stats = Arc::default();
        let (pages, admin) = (Arc::new(Pages::default()), node.node().admin());
        // Rendering must not start before both requests have arrived.
        let busy = pages.aggregated.acquire().await.unwrap();
        let (first, second, ()) = tokio::join!(
            biased;
            pages.page(&admin, &stats, View::Aggregated),
            pages.page(&admin, &stats, View::Aggregated),
            async { drop(busy) }
        );
        assert_eq!(pages.rendered().len(), 1);
        let (first, second) = (read(first.unwrap()).await, second.unwrap());
        assert_eq!(second.size_hint().exact(), first.as_ref().map(|text| text.len() as u64));
        assert_eq!(read(second).await, first);
        let other = read(pages.page(&admin, &stats, View::PerObject).await.unwrap()).await;
        assert!(other.is_some_and(|text| text.contains("per-object")));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_later_request_gets_a_fresh_page() {
        let node = TestNode::start().await;
        assert!(node.metrics(View::Aggregated).await.contains("\nwarren_connections 0\n"));
        let _connection = node.connect("guest").await;
        assert!(node.metrics(View::Aggregated).await.contains("\nwarren_connections 1\n"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn aggregated_pages_do_not_wait_for_per_object_pages() {
        let node = TestNode::start().await;
        let stats = Arc::default();
        let (pages, admin) = (Arc::new(Pages::default()), node.node().admin());
        let _slow = pages.objects.acquire_many(2).await.unwrap();
        assert!(pages.page(&admin, &stats, View::Aggregated).await.is_ok());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn old_unread_pages_are_evicted_except_the_newest() {
        let node = TestNode::start().await;
        let stats = Arc::default();
        let (pages, admin) = (Arc::new(Pages::with_limit(1)), node.node().admin());
        let oldest = pages.page(&admin, &stats, View::Aggregated).await.unwrap();
        let old = pages.page(&admin, &stats, View::PerObject).await.unwrap();
        let new = pages.page(&admin, &stats, View::Aggregated).await.unwrap();
        assert_eq!(read(oldest).await, None);
        assert!(read(old).await.is_some_and(|text| text.contains("per-object")));
        assert!(read(new).await.is_some_and(|text| text.contains("aggregated")));
    }
}
