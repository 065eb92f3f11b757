//! The MQTT UTF-8 string type.

use std::fmt;

use bytes::Bytes;

/// A UTF-8 string without U+0000 (MQTT 5.0 §1.5.4), stored as a slice of the packet that contained it.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Text(Bytes);

impl Text {
    /// Creates a string from bytes. Returns `None` if they are not valid UTF-8 or contain U+0000.
    #[must_use]
    pub fn new(bytes: Bytes) -> Option<Self> {
        let valid = std::str::from_utf8(&bytes).is_ok() && !bytes.contains(&0);
        valid.then_some(Self(bytes))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    /// The text's bytes.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Whether the string is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<&str> for Text {
    /// Converts a string, truncating it at the first U+0000.
    fn from(text: &str) -> Self {
        let text = text.split('\0').next().unwrap_or_default();
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}
