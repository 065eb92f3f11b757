//! Validates a server's responses before `ldap3` decodes them.
//!
//! `ldap3` panics on a malformed or unexpected response, even on a diagnostic that is not UTF-8, and a panic
//! aborts a release build. It therefore only receives messages that this module has rebuilt (RFC 4511 §4).

const INTEGER: u8 = 0x02;
const STRING: u8 = 0x04;
const ENUMERATED: u8 = 0x0a;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const BIND_REQUEST: u8 = 0x60;
const BIND_RESPONSE: u8 = 0x61;
const SEARCH_REQUEST: u8 = 0x63;
const SEARCH_ENTRY: u8 = 0x64;
const SEARCH_DONE: u8 = 0x65;
const SEARCH_REFERENCE: u8 = 0x73;
const EXTENDED_REQUEST: u8 = 0x77;
const EXTENDED_RESPONSE: u8 = 0x78;
/// Diagnostics are logged, so they are truncated.
const DIAGNOSTIC_MAX_BYTES: usize = 200;

/// A valid response.
#[derive(Debug, PartialEq, Eq)]
pub enum Response {
    /// A search entry, as a complete message.
    Entry(Vec<u8>),
    /// A reference to another server. References are not followed.
    Reference,
    /// The last response to a request.
    Done {
        /// The result code.
        code: u8,
        /// The complete message.
        message: Vec<u8>,
    },
}

/// Rebuilds a response without its optional parts. Returns `None` unless it is a valid response to `request`.
#[must_use]
pub fn sanitize(request: &[u8], response: &[u8]) -> Option<Response> {
    let (id, requested, _) = envelope(request)?;
    let (_, operation, mut content) = envelope(response).filter(|(answered, ..)| *answered == id)?;
    let rebuild =
        |content: &[u8]| encode(SEQUENCE, &[encode(INTEGER, id), encode(operation, content)].concat());
    match (requested, operation) {
        (SEARCH_REQUEST, SEARCH_ENTRY) => validate_entry(content).map(|()| Response::Entry(rebuild(content))),
        (SEARCH_REQUEST, SEARCH_REFERENCE) => Some(Response::Reference),
        (SEARCH_REQUEST, SEARCH_DONE)
        | (BIND_REQUEST, BIND_RESPONSE)
        | (EXTENDED_REQUEST, EXTENDED_RESPONSE) => {
            // All standard result codes fit in one byte. Any other becomes 80, "other".
            let code = if let [code] = take(&mut content, ENUMERATED)? { *code } else { 80 };
            take(&mut content, STRING)?;
            let text = take(&mut content, STRING)?;
            let text = String::from_utf8_lossy(text.get(..DIAGNOSTIC_MAX_BYTES).unwrap_or(text));
            let text = text.replace(char::is_control, " ");
            let fields =
                [encode(ENUMERATED, &[code]), encode(STRING, b""), encode(STRING, text.trim().as_bytes())];
            Some(Response::Done { code, message: rebuild(&fields.concat()) })
        }
        _ => None,
    }
}

/// Returns a message's ID, and its operation's tag and content.
fn envelope(mut message: &[u8]) -> Option<(&[u8], u8, &[u8])> {
    let mut fields = take(&mut message, SEQUENCE)?;
    let mut id = take(&mut fields, INTEGER)?;
    // Some servers pad integers.
    while let [0, rest @ ..] = id {
        id = rest;
    }
    let operation = *fields.first()?;
    Some((id, operation, take(&mut fields, operation)?))
}

fn validate_entry(mut entry: &[u8]) -> Option<()> {
    str::from_utf8(take(&mut entry, STRING)?).ok()?;
    let mut attributes = take(&mut entry, SEQUENCE).filter(|_| entry.is_empty())?;
    while !attributes.is_empty() {
        let mut attribute = take(&mut attributes, SEQUENCE)?;
        str::from_utf8(take(&mut attribute, STRING)?).ok()?;
        let mut values = take(&mut attribute, SET).filter(|_| attribute.is_empty())?;
        while !values.is_empty() {
            take(&mut values, STRING)?;
        }
    }
    Some(())
}

/// Removes the next BER element from `input`, and returns its content if it has this tag.
fn take<'a>(input: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let (header, length) = header(input).filter(|_| input.first() == Some(&tag))?;
    let (content, rest) = input.get(header..)?.split_at_checked(length)?;
    *input = rest;
    Some(content)
}

/// Returns the sizes of a BER element's header and content, or `None` if the header is incomplete or invalid.
pub(super) fn header(input: &[u8]) -> Option<(usize, usize)> {
    match *input.get(1)? {
        short @ 0..=0x7f => Some((2, short.into())),
        long @ 0x81..=0x84 => {
            let end = 2 + usize::from(long & 0x7f);
            Some((end, input.get(2..end)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte))))
        }
        _ => None,
    }
}

fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&[tag, 0x84], length.as_slice(), content].concat()
}
