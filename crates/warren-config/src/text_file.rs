//! Reads configuration files, with a limit on their size.

use std::borrow::Cow;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use warren_types::text;

/// Maximum size of a configuration file.
const FILE_MAX_BYTES: u64 = 1024 * 1024;

/// Reads a file in UTF-8 or UTF-16. The error does not name the file.
pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_MAX_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > FILE_MAX_BYTES {
        return Err(format!("the file is larger than {FILE_MAX_BYTES} bytes"));
    }
    text::decode(&bytes).map(Cow::into_owned).map_err(|error| error.to_string())
}

/// Like [`read_text`], but converts bare CR line endings to LF. Otherwise a comment on the first line would
/// hide the whole file.
pub(crate) fn read_lines(path: &Path) -> Result<String, String> {
    read_text(path).map(|text| if text.contains('\n') { text } else { text.replace('\r', "\n") })
}
