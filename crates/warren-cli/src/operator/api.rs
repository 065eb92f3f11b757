//! A blocking client for one node's HTTP API, over TCP or the admin socket.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::Agent;
use ureq::tls::{Certificate, PemItem, TlsConfig, parse_pem};
use warren_api::HealthCheck;
pub(crate) use warren_types::uri::escape as encode;

pub(crate) use super::failure::Failure;
use super::plan_text::render;
use super::readable::object_at;
use super::socket::Socket;

/// Maximum size of a response, enough for a list of several hundred thousand queues.
const RESPONSE_MAX_BYTES: u64 = 512 * 1024 * 1024;
/// Maximum size of a page of messages. A line can have the largest body twice, in base64.
const LINES_MAX_BYTES: u64 = 3 * warren_config::MESSAGE_SIZE_MAX_BYTES;

/// Ends the wait for an import whose connection was lost without a reset, while the probes reach another process.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(3600);

type HttpResult = Result<ureq::http::Response<ureq::Body>, ureq::Error>;

/// The HTTP method of a mutating request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteMethod {
    Put,
    Post,
    /// `DELETE`, which is sent without a body.
    Delete,
}

/// A client for a node's HTTP API.
pub(crate) struct Api {
    agent: Agent,
    transport: Transport,
    timeout_s: u64,
}

enum Transport {
    /// HTTP or HTTPS with basic authentication.
    Tcp { base: String, authorization: String },
    /// A local node's admin socket. Without credentials, it authenticates the caller by its user ID.
    Socket { socket: Socket, authorization: Option<String> },
}

struct Response {
    status: u16,
    date: Option<String>,
    /// The name of a starting node.
    node: Option<String>,
    body: Value,
}

impl Api {
    /// Creates a client for `node`, a URL whose scheme defaults to `http`. `user` is `NAME:PASSWORD`, and
    /// `ca` replaces the public root CAs.
    ///
    /// # Errors
    /// Returns [`Failure::Usage`] if an argument is malformed.
    pub(crate) fn new(node: &str, user: &str, timeout_s: u64, ca: Option<&Path>) -> Result<Self, Failure> {
        let tls = ca.map(load_ca).transpose()?;
        let mut api = Self::with_tls(node, user, timeout_s, TlsConfig::default())?;
        if let Some(tls) = tls {
            api.agent = super::https::agent(api.agent.config().clone(), tls);
        }
        Ok(api)
    }

    /// Like [`Self::new`], with all TLS options.
    pub(crate) fn with_tls(node: &str, user: &str, timeout_s: u64, tls: TlsConfig) -> Result<Self, Failure> {
        let base = match node.split_once("://") {
            Some(("http" | "https", _)) => node.to_owned(),
            Some((scheme, _)) => {
                return Err(Failure::Usage(format!(
                    "invalid --node: the scheme {scheme} is not supported; use http://HOST:PORT or https://HOST:PORT"
                )));
            }
            None => format!("http://{node}"),
        };
        split_user(user)?;
        let transport = Transport::Tcp {
            base: base.trim_end_matches('/').to_owned(),
            authorization: basic_auth_header(user),
        };
        Ok(Self { agent: config(timeout_s, tls).into(), transport, timeout_s })
    }

    /// Creates a client for a local node's admin socket.
    pub(crate) fn from_socket(socket: Socket, timeout_s: u64) -> Self {
        let agent =
            Agent::with_parts(config(timeout_s, TlsConfig::default()), socket.clone(), socket.clone());
        Self { agent, transport: Transport::Socket { socket, authorization: None }, timeout_s }
    }

    /// Like [`Self::from_socket`], with the permissions of `user`, which is `NAME:PASSWORD`.
    pub(crate) fn from_socket_as(socket: Socket, user: &str, timeout_s: u64) -> Result<Self, Failure> {
        split_user(user)?;
        let authorization = Some(basic_auth_header(user));
        let transport = Transport::Socket { socket: socket.clone(), authorization };
        Ok(Self { transport, ..Self::from_socket(socket, timeout_s) })
    }

    /// Returns the admin socket, if this client uses one.
    pub(crate) fn socket(&self) -> Option<&Socket> {
        match &self.transport {
            Transport::Socket { socket, .. } => Some(socket),
            Transport::Tcp { .. } => None,
        }
    }

    /// Returns the node's host, or `None` if this client uses the admin socket.
    pub(crate) fn host(&self) -> Option<&str> {
        let Transport::Tcp { base, .. } = &self.transport else { return None };
        let authority = base.split_once("://")?.1.split('/').next()?;
        let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
        Some(host.trim_matches(['[', ']']))
    }

    /// Gets the raw JSON at `path`, for output that must keep every field.
    pub(crate) fn get(&self, path: &str) -> Result<Value, Failure> {
        self.send("GET", path, &[], None)?.into_body(path)
    }

    /// Gets the text at `path` over TCP, without credentials.
    pub(crate) fn get_text(&self, path: &str) -> Option<String> {
        let Transport::Tcp { base, .. } = &self.transport else { return None };
        let mut response = self.agent.get(format!("{base}{path}")).call().ok()?;
        response.body_mut().with_config().limit(RESPONSE_MAX_BYTES).read_to_string().ok()
    }

    /// Gets the text at `path` over TCP, as the user.
    pub(crate) fn get_protected_text(&self, path: &str) -> Option<String> {
        let Transport::Tcp { base, authorization } = &self.transport else { return None };
        let request = self.agent.get(format!("{base}{path}")).header("authorization", authorization);
        request
            .call()
            .ok()
            .filter(|response| response.status().is_success())?
            .body_mut()
            .read_to_string()
            .ok()
    }

    /// Gets `path` and parses the response.
    pub(crate) fn get_as<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        decode(self.get(path)?)
    }

    /// Fails only if the node reports that the object at `path` does not exist. It explains another request's result.
    pub(crate) fn reject_missing(&self, path: &str) -> Result<(), Failure> {
        match self.get(path) {
            Err(failure @ Failure::NotFound { .. }) => Err(failure),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Like [`Self::get`], but also returns the response's `Date` header.
    pub(crate) fn get_with_date(&self, path: &str) -> Result<(Value, Option<String>), Failure> {
        let mut response = self.send("GET", path, &[], None)?;
        let date = response.date.take();
        Ok((response.into_body(path)?, date))
    }

    /// Returns the name of a local node that may still be starting. A starting node of 0.4.0 does not report it.
    pub(crate) fn local_node_name(&self) -> Option<String> {
        let response = self.send("GET", "/api/whoami", &[], None).ok()?;
        match &response.node {
            Some(escaped) => warren_types::uri::unescape(escaped).ok(),
            None => response.body.get("node")?.as_str().map(str::to_owned),
        }
    }

    /// Whether the node accepts these credentials (`NAME:PASSWORD`), regardless of the user's tags.
    pub(crate) fn authenticates(&self, user: &str) -> Result<bool, Failure> {
        let path = "/api/whoami";
        match self.send("GET", path, &[("authorization", &basic_auth_header(user))], None)?.into_body(path) {
            Ok(_) => Ok(true),
            // A user without tags cannot use the API, but the password was correct.
            Err(Failure::AccessDenied(reason)) => Ok(reason == "Not management user"),
            Err(failure) => Err(failure),
        }
    }

    pub(crate) fn put(&self, path: &str, request: &impl Serialize) -> Result<(), Failure> {
        self.change(WriteMethod::Put, path, &to_json(request)?)
    }

    /// Like [`Self::put`], but returns false and changes nothing if the object exists.
    pub(crate) fn add(&self, path: &str, request: &impl Serialize) -> Result<bool, Failure> {
        let response =
            self.send("PUT", path, &[("if-none-match", "*")], Some(&to_json(request)?.to_string()))?;
        // Release 0.4.0 ignores the header, and responds with 204 to a PUT of an existing object.
        if matches!(response.status, 204 | 412) {
            return Ok(false);
        }
        response.into_body(path).map(|_| true)
    }

    pub(crate) fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
    ) -> Result<T, Failure> {
        decode(self.request(WriteMethod::Post, path, &to_json(request)?)?)
    }

    /// Like [`Self::post`], for bodies that are too large to convert.
    pub(crate) fn post_bytes(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let mut response = self.exchange("POST", path, headers, Some(body))?;
        if !response.status().is_success() {
            return self.read_json(response)?.into_body(path).map(|_| Vec::new());
        }
        let body = response.body_mut().with_config().limit(LINES_MAX_BYTES).read_to_vec();
        body.map_err(|error| self.failure(error))
    }

    pub(crate) fn delete(&self, path: &str) -> Result<(), Failure> {
        self.change(WriteMethod::Delete, path, &Value::Null)
    }

    /// Sends a request with a raw JSON body, and discards the response.
    pub(crate) fn change(&self, change: WriteMethod, path: &str, body: &Value) -> Result<(), Failure> {
        self.request(change, path, body).map(drop)
    }

    /// Sends a request with a raw JSON body, and returns the raw response.
    pub(crate) fn request(&self, change: WriteMethod, path: &str, body: &Value) -> Result<Value, Failure> {
        let response = match change {
            WriteMethod::Put => self.send("PUT", path, &[], Some(&body.to_string()))?,
            WriteMethod::Post => self.send("POST", path, &[], Some(&body.to_string()))?,
            WriteMethod::Delete => self.send("DELETE", path, &[], None)?,
        };
        response.into_body(path)
    }

    /// Closes the connections at `path`, and sends `reason` to their clients.
    pub(crate) fn close(&self, path: &str, reason: &str) -> Result<(), Failure> {
        // A header value can hold only printable ASCII.
        let reason: String = reason.chars().filter(|character| matches!(character, ' '..='~')).collect();
        self.send("DELETE", path, &[("x-reason", &reason)], None)?.into_body(path).map(drop)
    }

    /// Runs the health check at `path`, and returns its result whether it passed or failed.
    pub(crate) fn health(&self, path: &str) -> Result<HealthCheck, Failure> {
        let response = self.send("GET", path, &[], None)?;
        if response.status == 503 && response.body.get("status").is_some() {
            return decode(response.body);
        }
        decode(response.into_body(path)?)
    }

    /// Runs the health check at `path`.
    ///
    /// # Errors
    /// Returns [`Failure::Failed`] with the node's reason if the check fails.
    pub(crate) fn check(&self, path: &str) -> Result<Value, Failure> {
        match self.get(path) {
            Err(Failure::Refused { status: 503, reason }) => Err(Failure::Failed(reason)),
            result => result,
        }
    }

    fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<&str>,
    ) -> Result<Response, Failure> {
        self.read_json(self.exchange(method, path, headers, body.map(str::as_bytes))?)
    }

    /// Sends a request, and returns the response with its body unread.
    fn exchange(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<&[u8]>,
    ) -> Result<ureq::http::Response<ureq::Body>, Failure> {
        let (base, own) = match &self.transport {
            Transport::Tcp { base, authorization } => {
                (base.as_str(), ("authorization", authorization.as_str()))
            }
            Transport::Socket { authorization: Some(authorization), .. } => {
                ("http://localhost", ("authorization", authorization.as_str()))
            }
            Transport::Socket { .. } => ("http://localhost", ("content-type", "application/json")),
        };
        let mut request = ureq::http::Request::builder().method(method).uri(format!("{base}{path}"));
        let is_overridden = headers.iter().any(|(name, _)| *name == own.0);
        for (name, value) in [own].iter().filter(|_| !is_overridden).chain(headers) {
            request = request.header(*name, *value);
        }
        let invalid = |error: ureq::http::Error| Failure::Usage(format!("invalid --node: {error}"));
        let response = match body {
            Some(body) if is_import(path) => {
                self.run_import(base, request.body(body.to_owned()).map_err(invalid)?)?
            }
            Some(body) => self.agent.run(request.body(body).map_err(invalid)?),
            None => self.agent.run(request.body(()).map_err(invalid)?),
        };
        response.map_err(|error| self.failure(error))
    }

    fn read_json(&self, mut response: ureq::http::Response<ureq::Body>) -> Result<Response, Failure> {
        if let Some(nodes) = response.headers().get(warren_api::UNRESPONSIVE_NODES_HEADER) {
            let nodes = nodes.as_bytes().escape_ascii();
            eprintln!("Warning: the clients of {nodes} are missing, because there was no response in time");
        }
        let status = response.status().as_u16();
        let header = |name: &str| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
        let (date, node) = (header("date"), header(warren_config::ADMIN_SOCKET_NODE_HEADER));
        let body = response.body_mut().with_config().limit(RESPONSE_MAX_BYTES).read_to_string();
        let body = body.map_err(|error| self.failure(error))?;
        Ok(Response { status, date, node, body: parse(status, &body)? })
    }

    /// Sends a request whose duration depends on the size of a file. The node would continue after a timeout, so this
    /// waits for as long as the node responds to a liveness probe.
    fn run_import(&self, base: &str, request: ureq::http::Request<Vec<u8>>) -> Result<HttpResult, Failure> {
        let request = self.agent.configure_request(request).timeout_global(Some(IMPORT_TIMEOUT)).build();
        let (agent, (sender, receiver)) = (self.agent.clone(), std::sync::mpsc::sync_channel(1));
        std::thread::spawn(move || drop(sender.send(agent.run(request))));
        loop {
            match receiver.recv_timeout(Duration::from_secs(self.timeout_s.max(1))) {
                Ok(response) => return Ok(response),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(Failure::Failed("the request failed".to_owned()));
                }
            }
            if let Err(error) = self.agent.get(format!("{base}/health/live")).call() {
                let hint = "the node may continue with the definitions; repeat the command to complete them";
                return receiver.try_recv().map_err(|_| self.failure(error).with_hint(hint));
            }
        }
    }

    fn failure(&self, error: ureq::Error) -> Failure {
        let node = match &self.transport {
            Transport::Tcp { base, .. } => base.clone(),
            Transport::Socket { socket, .. } => socket.path.display().to_string(),
        };
        match error {
            ureq::Error::Timeout(_) => Failure::Timeout { node, timeout_s: self.timeout_s },
            ureq::Error::BadUri(reason) => Failure::Usage(format!("invalid --node: {reason}")),
            error if self.socket().is_none() => Failure::Unreachable { node, reason: error.to_string() },
            ureq::Error::Io(error)
                if !matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData) =>
            {
                Failure::Unreachable { node, reason: error.to_string() }
            }
            ureq::Error::BodyExceedsLimit(_) => {
                Failure::InvalidResponse("the response is too large".to_owned())
            }
            _ => Failure::InvalidResponse("malformed or incomplete HTTP response".to_owned()),
        }
    }
}

/// Whether a body that is sent to `path` holds definitions.
fn is_import(path: &str) -> bool {
    let prefixes = [
        "/api/",
        "/api/warren/preview/",
        "/api/warren/diff/",
        "/api/warren/apply/",
        "/api/warren/preview/apply/",
    ];
    prefixes.iter().filter_map(|prefix| path.strip_prefix(prefix)).any(|rest| rest.starts_with("definitions"))
}

fn config(timeout_s: u64, tls: TlsConfig) -> ureq::config::Config {
    Agent::config_builder()
        .timeout_global(Some(Duration::from_secs(timeout_s)))
        .http_status_as_error(false)
        .max_redirects(0)
        // Never send an operator's credentials through a proxy from the environment.
        .proxy(None)
        .tls_config(tls)
        .build()
}

/// Splits the value of `--user` into the name and the password.
pub(crate) fn split_user(user: &str) -> Result<(&str, &str), Failure> {
    user.split_once(':').ok_or_else(|| Failure::Usage("invalid --user: expected NAME:PASSWORD".to_owned()))
}

fn basic_auth_header(user: &str) -> String {
    format!("Basic {}", STANDARD.encode(user))
}

fn parse(status: u16, body: &str) -> Result<Value, Failure> {
    match serde_json::from_str(body) {
        Ok(value) => Ok(value),
        Err(_) if status >= 300 || body.is_empty() => Ok(Value::Null),
        Err(error) => Err(Failure::InvalidResponse(error.to_string())),
    }
}

fn load_ca(path: &Path) -> Result<rustls::ClientConfig, Failure> {
    let invalid = |reason| Failure::Usage(format!("invalid --ca: {}: {reason}", path.display()));
    let certificates = load_certificates(path).map_err(invalid)?;
    let trusted = certificates.iter().map(|certificate| certificate.der().to_vec().into()).collect();
    warren_tls::pinning_config(trusted).map_err(|error| invalid(error.to_string()))
}

/// Reads the certificates of a PEM file. The error does not name the file.
pub(crate) fn load_certificates(path: &Path) -> Result<Vec<Certificate<'static>>, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let text = warren_types::text::strip_bom(&bytes).map_err(|error| error.to_string())?;
    let mut certificates = Vec::new();
    for item in parse_pem(&text) {
        if let PemItem::Certificate(certificate) = item.map_err(|error| error.to_string())? {
            certificates.push(certificate);
        }
    }
    if certificates.is_empty() {
        return Err("the file contains no certificate".to_owned());
    }
    Ok(certificates)
}

impl Response {
    /// Returns the body of a successful response, or converts an error status to a failure.
    fn into_body(self, path: &str) -> Result<Value, Failure> {
        let reason = |default| reason(&self.body, default);
        match self.status {
            200..=299 => Ok(self.body),
            401 if reason("") == "Access refused." => {
                let object =
                    object_at(path, "").map(|object| format!("the operation is not allowed on {object}"));
                Err(Failure::AccessDenied(object.unwrap_or_else(|| reason(""))))
            }
            401 | 403 => Err(Failure::AccessDenied(reason("login failed"))),
            409 if self.body.get("error").is_some_and(|error| error == "plan_changed") => {
                let plan = render(&decode(self.body.get("preview").cloned().unwrap_or_default())?);
                Err(Failure::Failed(format!("{}. The new plan:\n{}", reason(""), plan.trim_end())))
            }
            404 => Err(Failure::NotFound { path: path.to_owned(), reason: reason("") }),
            status => Err(Failure::Refused { status, reason: reason("the request failed") }),
        }
    }
}

fn reason(body: &Value, default: &str) -> String {
    match body.get("reason") {
        Some(Value::String(reason)) => reason.clone(),
        Some(reason @ Value::Array(_)) => reason.to_string(),
        Some(Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_)) | None => default.to_owned(),
    }
}

/// Parses a response, tolerating the differences between broker versions.
pub(crate) fn decode<T: DeserializeOwned>(response: Value) -> Result<T, Failure> {
    warren_api::from_value(response).map_err(|error| Failure::InvalidResponse(error.to_string()))
}

fn to_json(request: &impl Serialize) -> Result<Value, Failure> {
    serde_json::to_value(request).map_err(|error| Failure::Usage(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    /// Returns a client for a mock server that sends one canned response.
    fn mock_api(response: &'static str) -> Api {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            let _bytes = stream.read(&mut request).unwrap();
            let _ignored = stream.write_all(response.as_bytes());
        });
        Api::new(&address.to_string(), "guest:guest", 5, None).unwrap()
    }

    #[test]
    fn each_kind_of_response_has_its_exit_code() {
        for (response, code) in [
            ("HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n", 6),
            ("HTTP/1.1 404 Not Found\r\ncontent-length: 2\r\n\r\n{}", 4),
            ("HTTP/1.1 503 No\r\ncontent-length: 20\r\n\r\n{\"reason\":\"no quorum\"}", 1),
            ("HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n<html", 1),
            ("not http at all\r\n\r\n", 7),
        ] {
            assert_eq!(mock_api(response).check("/").unwrap_err().exit_code(), code, "{response}");
        }
        let api = mock_api("HTTP/1.1 200 OK\r\ncontent-length: 15\r\n\r\n{\"status\":\"ok\"}");
        assert_eq!(api.check("/").unwrap(), serde_json::json!({ "status": "ok" }));
    }

    #[test]
    fn an_import_outlasts_the_timeout_while_the_node_responds() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = Api::new(&listener.local_addr().unwrap().to_string(), "guest:guest", 2, None).unwrap();
        std::thread::spawn(move || {
            // The import gets its response only after a probe, which follows the timeout.
            let (import, (mut probe, _)) = (listener.accept().unwrap().0, listener.accept().unwrap());
            let _bytes = probe.read(&mut [0; 4096]).unwrap();
            for mut stream in [&probe, &import] {
                stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
            }
            let _closed = std::io::copy(&mut &import, &mut std::io::sink());
        });
        api.change(WriteMethod::Post, "/api/definitions?report=true", &Value::Null).unwrap();
    }

    #[test]
    fn a_closed_port_is_unreachable() {
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let api = Api::new(&format!("http://{free}"), "guest:guest", 5, None).unwrap();
        assert_eq!(api.get("/api/nodes").unwrap_err().exit_code(), 7);
    }

    #[test]
    fn invalid_node_url_or_credentials_are_usage_errors() {
        for (node, user) in [("amqp://a:1", "a:b"), ("ftp://a", "a:b"), ("http://a:1", "guest")] {
            assert_eq!(Api::new(node, user, 1, None).err().unwrap().exit_code(), 2, "{node} {user}");
        }
    }

    #[test]
    fn the_vhost_slash_is_encoded_in_a_path() {
        assert_eq!(encode("/"), "%2F");
        assert_eq!(encode("a b~ü"), "a%20b~%C3%BC");
    }
}
