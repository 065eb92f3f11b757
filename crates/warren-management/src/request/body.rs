//! Reads a request body, with limits on size and time. The body is parsed as JSON whatever its content type.
//!
//! Handlers read it field by field instead of deserializing the request types of `warren-api`, because they must
//! accept the same loose encodings as RabbitMQ and report its error messages.

use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::http::HeaderValue;
use futures_util::StreamExt as _;
use serde_json::{Map, Value};
use tokio::sync::{Semaphore, SemaphorePermit};
use warren_broker::admin::Operator;
use warren_types::scalar::{double_to_integer, parse_boolean, parse_integer};
use warren_types::text;

use super::query;
use crate::error::ApiError;

/// Maximum size of an ordinary body, which describes one object.
const BODY_MAX_BYTES: usize = 1024 * 1024;
/// Maximum size of a body that contains definitions or a message to publish.
const LARGE_BODY_MAX_BYTES: usize = 20 * 1024 * 1024;
/// Maximum size of a replay, which fits a message of the default maximum size in base64.
const REPLAY_MAX_BYTES: usize = 24 * 1024 * 1024;
/// What a body of JSON Lines may have besides three times the maximum message size: escapes, and the properties.
const LINES_EXTRA_BYTES: usize = 8 * 1024 * 1024;
/// Maximum size of a login request's body, which is read before the client is authenticated.
const LOGIN_MAX_BYTES: usize = 8 * 1024;
/// Maximum size of a form with an access token, which can list hundreds of groups. A header can be as large.
const TOKEN_FORM_MAX_BYTES: usize = 64 * 1024;
/// The error message for a body that was JSON-encoded twice.
const DOUBLE_ENCODED_ERROR: &str =
    "invalid payload: the request body JSON-decoded to a string. Is the input doubly-JSON-encoded?";
/// Timeout for receiving a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The rate at which a body of JSON Lines must arrive, after [`BODY_TIMEOUT`].
const LINES_BYTES_PER_S: u64 = 1024 * 1024;
/// Timeout for acquiring a permit for a large body. It is shorter than client timeouts, so that clients
/// receive the error.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits the number of concurrent bodies that may exceed [`BODY_MAX_BYTES`], because parsed JSON takes up to
/// twenty times the size of its text.
static LARGE_BODY_PERMITS: Semaphore = Semaphore::const_new(2);

/// The format and size limit of a route's request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyKind {
    /// The body is not read.
    Ignored,
    /// URL-encoded credentials.
    LoginForm,
    /// A URL-encoded access token.
    TokenForm,
    /// Credentials in JSON.
    LoginJson,
    Json,
    /// JSON with a message's payload.
    Message,
    /// JSON with saved messages.
    Replay,
    /// A saved message on each line. The handler parses it, and its limit is [`lines_max_bytes`].
    Lines,
    /// JSON, or a multipart form with JSON in its `file` part, as browsers and `curl --form` send it.
    Definitions,
}

impl BodyKind {
    pub(crate) fn max_bytes(self) -> usize {
        match self {
            Self::Ignored | Self::Lines => 0,
            Self::LoginForm | Self::LoginJson => LOGIN_MAX_BYTES,
            Self::TokenForm => TOKEN_FORM_MAX_BYTES,
            Self::Json => BODY_MAX_BYTES,
            Self::Message | Self::Definitions => LARGE_BODY_MAX_BYTES,
            Self::Replay => REPLAY_MAX_BYTES,
        }
    }
}

/// A JSON object from a request.
#[derive(Debug, Default)]
pub(crate) struct Object {
    members: Map<String, Value>,
    /// The body, if it is JSON Lines.
    lines: Bytes,
    /// The permit for a large body, held until the object is dropped.
    _permit: Option<SemaphorePermit<'static>>,
}

/// Reads and parses a request body. An empty body yields an empty object.
///
/// # Errors
/// Returns 400 if the body is too large or malformed, or 408 if it does not arrive in time.
pub(crate) async fn read(
    kind: BodyKind,
    body: Body,
    content_type: Option<&HeaderValue>,
) -> Result<Object, ApiError> {
    if kind == BodyKind::Ignored {
        return Ok(Object::default());
    }
    let may_be_large = kind.max_bytes() > BODY_MAX_BYTES && !is_small(&body);
    let permit = if may_be_large { Some(large_body_permit().await?) } else { None };
    let bytes = read_bytes(body, kind.max_bytes(), BODY_TIMEOUT).await?;
    let object = match (kind, content_type.and_then(|value| value.to_str().ok()).and_then(boundary)) {
        (BodyKind::LoginForm | BodyKind::TokenForm, _) => parse_form(&bytes),
        (BodyKind::Definitions, Some(boundary)) => {
            let missing = || ApiError::BadRequest("the form has no part named file".to_owned());
            parse(find_file_part(&bytes, &boundary).ok_or_else(missing)?)
        }
        _ => parse(&bytes),
    };
    // A body of unknown length may turn out to be small.
    Ok(Object { _permit: permit.filter(|_| bytes.len() > BODY_MAX_BYTES), ..object? })
}

/// Returns the maximum size of a body of JSON Lines. A line can have a message's body twice, in base64.
pub(crate) fn lines_max_bytes(admin: &Operator) -> usize {
    let message = usize::try_from(admin.max_message_size_bytes()).unwrap_or(usize::MAX);
    message.saturating_mul(3).saturating_add(LINES_EXTRA_BYTES)
}

/// Like [`read`], for [`BodyKind::Lines`].
pub(crate) async fn read_lines(admin: &Operator, body: Body) -> Result<Object, ApiError> {
    let permit = if is_small(&body) { None } else { Some(large_body_permit().await?) };
    let max_bytes = lines_max_bytes(admin);
    let expected_bytes = body.size_hint().lower().min(max_bytes as u64);
    let timeout = BODY_TIMEOUT + Duration::from_secs(expected_bytes / LINES_BYTES_PER_S);
    Ok(Object { lines: read_bytes(body, max_bytes, timeout).await?, _permit: permit, members: Map::new() })
}

/// Reads and discards the body of a rejected request if it is small, so that the client can reuse the
/// connection.
pub(crate) async fn discard(body: Body) {
    if is_small(&body) {
        let mut chunks = body.into_data_stream();
        let skip = async { while let Some(Ok(_)) = chunks.next().await {} };
        let _timed_out = tokio::time::timeout(BODY_TIMEOUT, skip).await;
    }
}

fn is_small(body: &Body) -> bool {
    body.size_hint().upper().is_some_and(|bytes| bytes <= BODY_MAX_BYTES as u64)
}

async fn large_body_permit() -> Result<SemaphorePermit<'static>, ApiError> {
    match tokio::time::timeout(PERMIT_TIMEOUT, LARGE_BODY_PERMITS.acquire()).await {
        Ok(Ok(permit)) => Ok(permit),
        Ok(Err(_)) | Err(_) => {
            Err(ApiError::Unavailable("too many large requests are in progress".to_owned()))
        }
    }
}

/// Returns the multipart boundary if the content type is a multipart form (RFC 7578).
fn boundary(kind: &str) -> Option<String> {
    let mut words = kind.split(';').map(str::trim);
    if !words.next()?.eq_ignore_ascii_case("multipart/form-data") {
        return None;
    }
    let named = words.find_map(|word| word.strip_prefix("boundary="))?;
    Some(named.trim_matches('"').to_owned()).filter(|boundary| !boundary.is_empty())
}

fn find_file_part<'a>(body: &'a [u8], boundary: &str) -> Option<&'a [u8]> {
    let delimiter = format!("--{boundary}");
    let find = |text: &[u8], needle: &[u8]| text.windows(needle.len()).position(|window| window == needle);
    let mut rest = body.get(find(body, delimiter.as_bytes())? + delimiter.len()..)?;
    let end = format!("\r\n{delimiter}");
    loop {
        let part = rest.get(..find(rest, end.as_bytes())?)?;
        let head_end = find(part, b"\r\n\r\n")?;
        let head = String::from_utf8_lossy(part.get(..head_end)?);
        if head.contains("name=\"file\"") || head.contains("name=file") {
            return part.get(head_end + 4..);
        }
        rest = rest.get(part.len() + end.len()..)?;
    }
}

fn parse_form(bytes: &[u8]) -> Result<Object, ApiError> {
    let form = std::str::from_utf8(bytes).map_err(|_| ApiError::BadRequest("not a form".to_owned()))?;
    // Reversed, so that the first of several values for a key wins.
    Ok(Object::new(query::pairs(form)?.into_iter().rev().map(|(key, value)| (key, value.into())).collect()))
}

async fn read_bytes(body: Body, max_bytes: usize, timeout: Duration) -> Result<Bytes, ApiError> {
    tokio::time::timeout(timeout, axum::body::to_bytes(body, max_bytes))
        .await
        .map_err(|_| ApiError::BodyTimeout)?
        .map_err(|_| ApiError::BadRequest(format!("the body is incomplete or longer than {max_bytes} bytes")))
}

/// Parses an object from JSON.
///
/// # Errors
/// Returns 400 if the bytes are not a JSON object.
pub(crate) fn parse(bytes: &[u8]) -> Result<Object, ApiError> {
    // A client may upload a file with its byte-order mark.
    let text = text::strip_bom(bytes).map_err(|_| ApiError::BadRequest("not_json".to_owned()))?;
    let bytes = &*text;
    // Some clients send `null` or `undefined` instead of an empty body.
    if matches!(bytes, b"null" | b"undefined") {
        return Ok(Object::default());
    }
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Ok(Object::default());
    }
    match serde_json::from_slice(bytes) {
        Ok(Value::Object(members)) => Ok(Object::new(members)),
        Ok(Value::String(_)) => Err(ApiError::BadRequest(DOUBLE_ENCODED_ERROR.to_owned())),
        Ok(Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_)) | Err(_) => {
            Err(ApiError::BadRequest("not_json".to_owned()))
        }
    }
}

/// Reads an integer, which may also be written as `5.0` or `"5"`.
pub(crate) fn integer(value: &Value) -> Option<i64> {
    let text = || value.as_str().and_then(parse_integer);
    value.as_i64().or_else(text).or_else(|| double_to_integer(value.as_f64()?))
}

impl Object {
    /// Wraps a nested object.
    pub(crate) fn new(members: Map<String, Value>) -> Self {
        Self { members, ..Self::default() }
    }

    /// Returns a body of JSON Lines.
    pub(crate) fn lines(&self) -> Bytes {
        self.lines.clone()
    }

    /// Checks that all of `keys` are present.
    ///
    /// # Errors
    /// Returns 400 with the names of all missing keys.
    pub(crate) fn require_keys(&self, keys: &[&str]) -> Result<(), ApiError> {
        let missing: Vec<&str> =
            keys.iter().copied().filter(|key| !self.members.contains_key(*key)).collect();
        if missing.is_empty() { Ok(()) } else { Err(ApiError::missing(&missing)) }
    }

    /// Checks that the object has no keys other than `known`.
    ///
    /// # Errors
    /// Returns 400 with the first unknown key.
    pub(crate) fn deny_unknown_keys(&self, known: &[&str]) -> Result<(), ApiError> {
        let Some(key) = self.members.keys().find(|key| !known.contains(&key.as_str())) else { return Ok(()) };
        let expected = if known.is_empty() { "no fields".to_owned() } else { known.join(", ") };
        Err(ApiError::BadRequest(format!("unknown field '{key}'; expected {expected}")))
    }

    /// Returns the value of a key, unless it is absent or null.
    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.members.get(key).filter(|value| !value.is_null())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.members.keys().map(String::as_str)
    }

    pub(crate) fn is_null(&self, key: &str) -> bool {
        self.members.get(key).is_some_and(Value::is_null)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Value> {
        self.members.get_mut(key)
    }

    /// Reads an optional string field.
    ///
    /// # Errors
    /// Returns 400 if the value is not a string.
    pub(crate) fn text(&self, key: &str) -> Result<Option<&str>, ApiError> {
        let bad = || ApiError::BadRequest(format!("{key} must be a string"));
        self.get(key).map(|value| value.as_str().ok_or_else(bad)).transpose()
    }

    /// Reads a boolean field, also accepting the strings `"true"` and `"false"` that old clients send.
    /// `absent` is the default.
    ///
    /// # Errors
    /// Returns 400 for any other value.
    pub(crate) fn boolean(&self, key: &str, absent: bool) -> Result<bool, ApiError> {
        match self.get(key) {
            None => Ok(absent),
            Some(Value::Bool(flag)) => Ok(*flag),
            Some(Value::String(text)) => {
                parse_boolean(text).ok_or_else(|| ApiError::term("not_boolean", text))
            }
            Some(other) => Err(ApiError::term("not_boolean", &other.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use axum::body::HttpBody;
    use hyper::body::Frame;

    use super::*;

    async fn read_definitions(body: Body) -> Result<Object, ApiError> {
        read(BodyKind::Definitions, body, None).await
    }

    /// A body without a declared length.
    struct Chunked(Body);

    impl HttpBody for Chunked {
        type Data = Bytes;
        type Error = axum::Error;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
            Pin::new(&mut self.0).poll_frame(context)
        }
    }

    #[tokio::test]
    async fn large_bodies_are_limited_and_small_ones_do_not_wait() {
        let large = || Body::from(format!("{{\"a\":\"{}\"}}", "x".repeat(BODY_MAX_BYTES)));
        let first = read_definitions(large()).await.unwrap();
        let _second = read_definitions(large()).await.unwrap();
        assert_eq!(LARGE_BODY_PERMITS.available_permits(), 0);
        assert_eq!(read_definitions(Body::from("{\"a\":1}")).await.unwrap().get("a"), Some(&1.into()));
        let third = tokio::spawn(read_definitions(large()));
        drop(first);
        assert!(third.await.unwrap().unwrap().get("a").is_some());
    }

    #[tokio::test]
    async fn a_small_chunked_body_releases_its_permit() {
        let small = read_definitions(Body::new(Chunked(Body::from("{\"a\":1}")))).await.unwrap();
        assert!(small.get("a").is_some() && small._permit.is_none());
    }

    #[test]
    fn byte_order_marks_and_utf16_are_accepted() {
        let wide: Vec<u8> = "\u{feff}{\"a\":1}\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for body in [&b"\xef\xbb\xbf{\"a\":1}\r\n"[..], &wide] {
            assert_eq!(parse(body).unwrap().get("a"), Some(&1.into()));
        }
        assert!(parse(b"\xff\xfe{").is_err());
        assert!(parse(b"\xef\xbb\xbf").unwrap().members.is_empty());
    }

    #[test]
    fn integers_may_be_written_as_doubles_or_strings() {
        use serde_json::json;
        for (value, expected) in [
            (json!(5), Some(5)),
            (json!(60000.0), Some(60_000)),
            (json!("5"), Some(5)),
            (json!(-1.0), Some(-1)),
            (json!(5.5), None),
            (json!(1e300), None),
            (json!("5.0x"), None),
            (json!(null), None),
        ] {
            assert_eq!(integer(&value), expected, "{value}");
        }
    }

    #[test]
    fn the_file_part_of_a_multipart_form_is_found() {
        let kind = "multipart/form-data; boundary=\"x-y\"";
        let boundary = boundary(kind).unwrap();
        let head = "content-disposition: form-data; name=";
        let form = format!(
            "--x-y\r\n{head}\"a\"\r\n\r\nno\r\n--x-y\r\n{head}\"file\"; \
             filename=\"d\"\r\n\r\n{{\"a\":1}}\r\n--x-y--\r\n"
        );
        assert_eq!(find_file_part(form.as_bytes(), &boundary), Some(&b"{\"a\":1}"[..]));
        for length in 0..form.len() - 10 {
            // The part is not found in a truncated form.
            assert_eq!(find_file_part(&form.as_bytes()[..length], &boundary), None, "{length}");
        }
        assert_eq!(super::boundary("application/json; boundary=x"), None);
        assert_eq!(super::boundary("multipart/form-data"), None);
    }
}
