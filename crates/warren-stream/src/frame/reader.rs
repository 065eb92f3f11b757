//! Reads the protocol's field types. Every method returns `None` if the field is malformed or incomplete, and no count
//! from a client decides the size of an allocation.

use warren_types::chunk::Entry;

use crate::properties::Properties;

/// The maximum number of items in a list, other than the entries of a Publish frame.
const LIST_MAX_ITEMS: usize = 65_536;

/// The unread part of a frame.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, tail) = self.0.split_first_chunk()?;
        self.0 = tail;
        Some(*head)
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    #[inline]
    pub(crate) fn entry(&mut self) -> Option<Entry<'a>> {
        Entry::take(&mut self.0)
    }

    /// Reads a string without checking its encoding. Null is read as empty.
    #[inline]
    pub(crate) fn raw_string(&mut self) -> Option<&'a [u8]> {
        match self.u16()? {
            u16::MAX => Some(&[]),
            length => self.0.split_off(..usize::from(length)),
        }
    }

    /// Reads a string, which must be UTF-8. A lossy conversion could give two publishers the same reference.
    pub(crate) fn string(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.raw_string()?).ok()
    }

    pub(crate) fn owned_string(&mut self) -> Option<String> {
        self.string().map(str::to_owned)
    }

    /// Reads a byte array. Null is read as empty.
    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        match self.u32()? {
            u32::MAX => Some(&[]),
            length => self.0.split_off(..length as usize),
        }
    }

    /// Reads a list that other fields follow.
    pub(crate) fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.u32().filter(|count| *count as usize <= LIST_MAX_ITEMS)?;
        (0..count).map(|_| item(self)).collect()
    }

    /// Reads a list that ends with the frame. Its count is ignored, as in RabbitMQ.
    pub(crate) fn last_list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.u32()?;
        let mut items = Vec::new();
        while !self.is_empty() && items.len() < LIST_MAX_ITEMS {
            items.push(item(self)?);
        }
        self.is_empty().then_some(items)
    }

    /// Reads key-value pairs that end with the frame.
    pub(crate) fn properties(&mut self) -> Option<Properties<'a>> {
        self.last_list(|pair| Some((pair.raw_string()?, pair.raw_string()?))).map(Properties)
    }

    /// Reads key-value pairs that the client may omit.
    pub(crate) fn optional_properties(&mut self) -> Option<Properties<'a>> {
        if self.0.len() < 4 { Some(Properties::default()) } else { self.properties() }
    }
}
