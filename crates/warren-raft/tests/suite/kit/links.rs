//! Network links between nodes that tests can cut. Cutting a link stalls data and connection attempts. Rejecting
//! it makes both fail, as some firewalls do.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use warren_rpc::network::{Network, Wire};

/// Interval between checks for whether a cut link has been restored.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What happens to the traffic on a broken link.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Cut,
    Rejected,
}

/// The links that are currently broken, as pairs of node addresses.
#[derive(Clone, Default)]
pub(crate) struct Links(Arc<Mutex<BTreeMap<(SocketAddr, SocketAddr), Fault>>>);

impl Links {
    pub(crate) fn cut(&self, one: SocketAddr, other: SocketAddr) {
        self.0.lock().extend([((one, other), Fault::Cut), ((other, one), Fault::Cut)]);
    }

    pub(crate) fn reject(&self, one: SocketAddr, other: SocketAddr) {
        self.0.lock().extend([((one, other), Fault::Rejected), ((other, one), Fault::Rejected)]);
    }

    pub(crate) fn heal(&self) {
        self.0.lock().clear();
    }

    /// Returns the network as seen by the node at `from`.
    pub(crate) fn of(&self, from: SocketAddr) -> Arc<dyn Network> {
        Arc::new(From { from, links: self.clone() })
    }

    fn is_cut(&self, link: (SocketAddr, SocketAddr)) -> bool {
        self.0.lock().get(&link) == Some(&Fault::Cut)
    }

    fn check_rejected(&self, link: (SocketAddr, SocketAddr)) -> io::Result<()> {
        let is_rejected = self.0.lock().get(&link) == Some(&Fault::Rejected);
        if is_rejected { Err(io::ErrorKind::ConnectionRefused.into()) } else { Ok(()) }
    }
}

struct From {
    from: SocketAddr,
    links: Links,
}

impl Network for From {
    fn connect(&self, address: &str) -> Pin<Box<dyn Future<Output = io::Result<Box<dyn Wire>>> + Send>> {
        let (from, links, to) = (self.from, self.links.clone(), address.parse::<SocketAddr>().unwrap());
        Box::pin(async move {
            while links.is_cut((from, to)) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            links.check_rejected((from, to))?;
            let stream = TcpStream::connect(to).await?;
            stream.set_nodelay(true)?;
            let pause = Box::pin(tokio::time::sleep(Duration::ZERO));
            Ok(Box::new(Link { stream, link: (from, to), links, pause }) as Box<dyn Wire>)
        })
    }
}

struct Link {
    stream: TcpStream,
    link: (SocketAddr, SocketAddr),
    links: Links,
    pause: Pin<Box<Sleep>>,
}

impl Link {
    /// Waits until the link is restored. Fails if it is rejected.
    fn poll_restored(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.links.is_cut(self.link) {
            self.pause.as_mut().reset(tokio::time::Instant::now() + POLL_INTERVAL);
            if self.pause.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
        }
        Poll::Ready(self.links.check_rejected(self.link))
    }
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_restored(context))?;
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        octets: &[u8],
    ) -> Poll<io::Result<usize>> {
        std::task::ready!(self.poll_restored(context))?;
        Pin::new(&mut self.stream).poll_write(context, octets)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
