//! AMQP short strings. They are slices of a read buffer, and cheap to clone.

use std::borrow::Cow;
use std::fmt;
use std::hash::{Hash, Hasher};

use bytes::Bytes;

/// An error returned when bytes are not a valid short string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The string is longer than 255 bytes.
    #[error("a short string is limited to 255 bytes, but this one has {0}")]
    TooLong(usize),
    /// The string is not valid UTF-8.
    #[error("Malformed UTF-8 in shortstr")]
    NotUtf8,
}

/// An AMQP short string (0-9-1 §4.2.5.3) of at most 255 bytes. It is UTF-8, except for names that publishers
/// choose, which RabbitMQ does not check. It is a slice of a shared buffer, so store long-lived names as
/// `Arc<str>` to avoid keeping the whole buffer alive.
#[derive(Clone, Default)]
pub struct ShortStr(Bytes);

impl ShortStr {
    /// Creates a short string from UTF-8 bytes.
    ///
    /// # Errors
    /// Returns [`NameError`] if the bytes are too long or not valid UTF-8.
    pub fn new(bytes: Bytes) -> Result<Self, NameError> {
        if bytes.len() > 255 {
            return Err(NameError::TooLong(bytes.len()));
        }
        std::str::from_utf8(&bytes).map_err(|_| NameError::NotUtf8)?;
        Ok(Self(bytes))
    }

    /// Creates a short string from bytes that need not be UTF-8.
    ///
    /// # Errors
    /// Returns [`NameError::TooLong`] if there are more than 255 bytes.
    pub fn from_raw(bytes: Bytes) -> Result<Self, NameError> {
        if bytes.len() > 255 { Err(NameError::TooLong(bytes.len())) } else { Ok(Self(bytes)) }
    }

    /// Returns the text, or an empty string if the bytes are not valid UTF-8.
    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    /// Returns the text with invalid UTF-8 replaced, so that a routing key that is not UTF-8 can still be
    /// split into words.
    #[must_use]
    pub fn to_string_lossy(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.0)
    }

    /// The underlying bytes.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Copies the string into its own allocation, so that it does not keep a read buffer alive.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// Whether the string is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The string's length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl TryFrom<&str> for ShortStr {
    type Error = NameError;

    fn try_from(text: &str) -> Result<Self, NameError> {
        Self::new(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl PartialEq for ShortStr {
    fn eq(&self, other: &Self) -> bool {
        // The default exchange's name is empty and points to unmapped memory. On AVX-512, `memcmp` takes
        // over 100 ns for such a pointer, even with a length of 0.
        self.0.len() == other.0.len() && (self.0.is_empty() || self.0 == other.0)
    }
}

impl Eq for ShortStr {}

impl PartialOrd for ShortStr {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ShortStr {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.cmp(&other.0)
    }
}

impl Hash for ShortStr {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl fmt::Display for ShortStr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_string_lossy())
    }
}

impl fmt::Debug for ShortStr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_string_lossy())
    }
}
