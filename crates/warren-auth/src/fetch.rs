//! An HTTP client for authentication servers. It keeps connections open, follows redirects within an origin, and
//! bounds the time, size and number of requests.

use std::error::Error;
use std::io;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::uri::Scheme;
use http::{HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use warren_dial::Dialer;

use crate::redirect::same_origin_target;
use crate::tls::ClientTls;

/// Maximum number of requests in flight. Each needs a socket, and further ones wait within their timeout.
const IN_FLIGHT_MAX: usize = 512;
/// Maximum number of idle connections to one server.
const IDLE_MAX: usize = 32;
/// How long an idle connection is kept. Load balancers often drop one silently after a minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response's body.
const BODY_MAX_BYTES: usize = 1 << 20;
/// How often a request is repeated if the server has closed the connection, as in RabbitMQ.
const RETRIES_MAX: usize = 3;
/// Maximum number of redirects for one request.
const REDIRECTS_MAX: usize = 5;

static DIALER: LazyLock<Dialer> = LazyLock::new(Dialer::for_servers);

/// A server's response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) body: Bytes,
    location: Option<HeaderValue>,
}

/// Why a request got no response. The text never contains the URL, which may carry a password.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("failed to connect: {0}")]
    Connect(String),
    #[error("the connection failed: {0}")]
    Connection(String),
    #[error("the response is larger than {BODY_MAX_BYTES} bytes")]
    TooLarge,
    #[error("the server redirected to another scheme, host or port; configure the final URL")]
    ForeignRedirect,
    #[error("the server redirected more than {REDIRECTS_MAX} times")]
    TooManyRedirects,
}

/// A pool of connections. Clones share it.
#[derive(Clone)]
pub(crate) struct HttpClient {
    client: Client<HttpsConnector<Connector>, Full<Bytes>>,
    in_flight: Arc<Semaphore>,
    timeout: Duration,
}

impl HttpClient {
    /// Creates a client whose requests take at most `timeout` in total.
    pub(crate) fn new(tls: &ClientTls, timeout: Duration) -> Self {
        Self::with_connect_timeout(tls, timeout, timeout)
    }

    pub(crate) fn with_connect_timeout(tls: &ClientTls, timeout: Duration, connect: Duration) -> Self {
        let mut builder =
            HttpsConnectorBuilder::new().with_tls_config(Arc::unwrap_or_clone(tls.config())).https_or_http();
        if let Some(name) = tls.server_name.clone() {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let connector = builder.enable_http1().wrap_connector(Connector { timeout: connect });
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_MAX)
            .http1_title_case_headers(true)
            .build(connector);
        Self { client, in_flight: Arc::new(Semaphore::new(IN_FLIGHT_MAX)), timeout }
    }

    pub(crate) async fn get(&self, uri: &Uri) -> Result<Response, FetchError> {
        let mut request = Request::new(Bytes::new());
        *request.uri_mut() = uri.clone();
        self.send(request).await
    }

    /// Posts a form that is already encoded.
    pub(crate) async fn post_form(&self, uri: &Uri, form: String) -> Result<Response, FetchError> {
        let mut request = Request::new(Bytes::from(form));
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, uri.clone());
        let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        request.headers_mut().insert(header::CONTENT_TYPE, content_type);
        self.send(request).await
    }

    /// Sends a request, which must be safe to repeat.
    pub(crate) async fn send(&self, mut request: Request<Bytes>) -> Result<Response, FetchError> {
        // Some firewalls in front of identity providers refuse requests without this header.
        request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static("Warren"));
        let attempts = async {
            let _permit = self.in_flight.acquire().await;
            for _ in 0..=REDIRECTS_MAX {
                let response = self.send_with_retries(&request).await?;
                let (301..=303 | 307 | 308, Some(location)) = (response.status.as_u16(), &response.location)
                else {
                    return Ok(response);
                };
                let target = location.to_str().ok().and_then(|text| same_origin_target(request.uri(), text));
                *request.uri_mut() = target.ok_or(FetchError::ForeignRedirect)?;
                // Browsers also change to GET after 301 and 302, but the service needs the form.
                if response.status == StatusCode::SEE_OTHER {
                    (*request.method_mut(), *request.body_mut()) = (Method::GET, Bytes::new());
                    request.headers_mut().remove(header::CONTENT_TYPE);
                }
            }
            Err(FetchError::TooManyRedirects)
        };
        tokio::time::timeout(self.timeout, attempts).await.unwrap_or(Err(FetchError::Timeout(self.timeout)))
    }

    async fn send_with_retries(&self, request: &Request<Bytes>) -> Result<Response, FetchError> {
        for _ in 0..RETRIES_MAX {
            match self.attempt(request.clone()).await {
                Err(FetchError::Connection(_)) => {}
                result => return result,
            }
        }
        self.attempt(request.clone()).await
    }

    async fn attempt(&self, request: Request<Bytes>) -> Result<Response, FetchError> {
        let response =
            self.client.request(request.map(Full::new)).await.map_err(|error| match error.is_connect() {
                true => FetchError::Connect(root_cause(&error)),
                false => FetchError::Connection(root_cause(&error)),
            })?;
        let (status, location) = (response.status(), response.headers().get(header::LOCATION).cloned());
        match Limited::new(response.into_body(), BODY_MAX_BYTES).collect().await {
            Ok(body) => Ok(Response { status, body: body.to_bytes(), location }),
            Err(error) if error.is::<LengthLimitError>() => Err(FetchError::TooLarge),
            Err(error) => Err(FetchError::Connection(root_cause(&*error))),
        }
    }
}

/// Adapts the dialer to hyper.
#[derive(Clone)]
struct Connector {
    timeout: Duration,
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let timeout = self.timeout;
        Box::pin(async move {
            let host = uri.host().ok_or_else(|| io::Error::other("the URL has no host"))?;
            let default_port = if uri.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 };
            let connecting = DIALER.connect(host, uri.port_u16().unwrap_or(default_port));
            Ok(TokioIo::new(tokio::time::timeout(timeout, connecting).await??))
        })
    }
}

fn root_cause(mut error: &(dyn Error + 'static)) -> String {
    while let Some(source) = error.source().filter(|_| !error.is::<io::Error>()) {
        error = source;
    }
    error.to_string()
}
