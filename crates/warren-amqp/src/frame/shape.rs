//! The argument types of each method. Before they are parsed, arguments are checked for truncation, trailing
//! bytes, invalid UTF-8 and excessive table nesting.

use warren_types::FieldTable;
use warren_types::table::{self, TableError};

use crate::error::MethodId;

/// An error in a method's arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArgumentError {
    /// The payload ends in the middle of an argument.
    #[error("the arguments are truncated")]
    Truncated,
    /// There are trailing bytes after the last argument.
    #[error("trailing bytes after the arguments")]
    Trailing,
    /// A short string that is not UTF-8.
    #[error("Malformed UTF-8 in shortstr")]
    NotUtf8,
    /// A malformed table.
    #[error(transparent)]
    Table(#[from] TableError),
}

#[derive(Clone, Copy)]
enum Argument {
    Fixed(usize),
    ShortString,
    LongString,
    Table,
}

use Argument::{Fixed, LongString, ShortString, Table};

const BITS: Argument = Fixed(1);
const OCTET: Argument = Fixed(1);
const SHORT: Argument = Fixed(2);
const LONG: Argument = Fixed(4);
const LONG_LONG: Argument = Fixed(8);

/// Returns the types of a method's arguments, or `None` if the method is not part of 0-9-1 or RabbitMQ's
/// extensions. Adjacent bit fields share one byte.
fn arguments(id: MethodId) -> Option<&'static [Argument]> {
    Some(match (id.class, id.method) {
        (10, 10) => &[OCTET, OCTET, Table, LongString, LongString],
        (10, 11) => &[Table, ShortString, LongString, ShortString],
        (10, 20 | 21) | (20, 11) => &[LongString],
        (10, 30 | 31) => &[SHORT, LONG, SHORT],
        (10, 40) => &[ShortString, ShortString, BITS],
        (10, 41 | 60) | (20, 10) | (60, 21 | 31 | 72) => &[ShortString],
        (10, 50) | (20, 40) => &[SHORT, ShortString, SHORT, SHORT],
        (10, 51 | 61 | 71) | (20, 41) => &[],
        (10, 70) => &[LongString, ShortString],
        (20, 20 | 21) | (60, 100 | 110) | (85, 10) => &[BITS],
        (30, 10) | (60, 30) => &[ShortString, BITS],
        (30, 11) => &[SHORT],
        (40, 10) | (60, 20) => &[SHORT, ShortString, ShortString, BITS, Table],
        (40, 11 | 21 | 31 | 51) | (50, 21 | 51) | (60, 11 | 111) | (85, 11) => &[],
        (40, 20) | (50, 30 | 40) | (60, 70) => &[SHORT, ShortString, BITS],
        (40, 30 | 40) | (50, 20) => &[SHORT, ShortString, ShortString, ShortString, BITS, Table],
        (50, 10) => &[SHORT, ShortString, BITS, Table],
        (50, 11) => &[ShortString, LONG, LONG],
        (50, 31 | 41) => &[LONG],
        (50, 50) => &[SHORT, ShortString, ShortString, ShortString, Table],
        (60, 10) => &[LONG, SHORT, BITS],
        (60, 40) => &[SHORT, ShortString, ShortString, BITS],
        (60, 50) => &[SHORT, ShortString, ShortString, ShortString],
        (60, 60) => &[ShortString, LONG_LONG, BITS, ShortString, ShortString],
        (60, 71) => &[LONG_LONG, BITS, ShortString, ShortString, LONG],
        (60, 80 | 90 | 120) => &[LONG_LONG, BITS],
        (90, 10 | 11 | 20 | 21 | 30 | 31) => &[],
        _ => return None,
    })
}

/// Returns whether the method exists.
pub(crate) fn is_known(id: MethodId) -> bool {
    arguments(id).is_some()
}

/// The field table in a method's arguments, and the byte range that it occupies.
pub(crate) struct FoundTable {
    pub(crate) table: FieldTable,
    pub(crate) start: usize,
    pub(crate) end: usize,
}

/// Checks that `bytes` are valid arguments for the given method, and decodes its field table if it has one.
/// The method must exist. No method has more than one table.
///
/// # Errors
/// Returns an [`ArgumentError`] if the arguments are malformed. It is reported as 502 for a malformed table, and
/// as 501 otherwise.
pub(crate) fn check(id: MethodId, bytes: &[u8]) -> Result<Option<FoundTable>, ArgumentError> {
    let mut found = None;
    let mut rest = bytes;
    for argument in arguments(id).unwrap_or_default() {
        match argument {
            Fixed(length) => skip_bytes(&mut rest, *length)?,
            ShortString => {
                let length = rest.first().copied().ok_or(ArgumentError::Truncated)?;
                let text = rest.get(1..=usize::from(length)).ok_or(ArgumentError::Truncated)?;
                std::str::from_utf8(text).map_err(|_| ArgumentError::NotUtf8)?;
                skip_bytes(&mut rest, usize::from(length) + 1)?;
            }
            LongString => {
                let length = rest.first_chunk::<4>().copied().ok_or(ArgumentError::Truncated)?;
                skip_bytes(&mut rest, (u32::from_be_bytes(length) as usize).saturating_add(4))?;
            }
            Table => {
                let start = bytes.len() - rest.len();
                let (table, after) = table::decode_prefix(rest)?;
                found = Some(FoundTable { table, start, end: bytes.len() - after.len() });
                rest = after;
            }
        }
    }
    if rest.is_empty() { Ok(found) } else { Err(ArgumentError::Trailing) }
}

fn skip_bytes(rest: &mut &[u8], length: usize) -> Result<(), ArgumentError> {
    *rest = rest.get(length..).ok_or(ArgumentError::Truncated)?;
    Ok(())
}
