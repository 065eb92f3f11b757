//! Escapes names, which clients choose freely. Printed for people, they must not move the cursor, begin a
//! line or reverse the text that follows.

use std::fmt;

/// Whether a character does something else than show itself.
pub(crate) fn is_active(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            // Marks of direction, separators of lines, what has no width, and tags.
            '\u{61c}'
                | '\u{180e}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{feff}'
                | '\u{fff9}'..='\u{fffb}'
                | '\u{e0000}'..='\u{e007f}'
        )
}

/// Passes text on and writes `\n` or `\u{1b}` for active characters.
pub struct Escaping<'a>(pub &'a mut dyn fmt::Write);

impl fmt::Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut rest = text;
        while let Some((at, character)) = rest.char_indices().find(|(_, character)| is_active(*character)) {
            let (shown, behind) = rest.split_at(at);
            self.0.write_str(shown)?;
            write!(self.0, "{}", character.escape_default())?;
            rest = behind.get(character.len_utf8()..).unwrap_or_default();
        }
        self.0.write_str(rest)
    }
}

/// The text with `\n` or `\u{1b}` for active characters.
pub(crate) fn escaped(text: &str) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _infallible = fmt::Write::write_str(&mut Escaping(&mut out), text);
    out
}

/// JSON on one line that only shows itself, too: another way to write the same texts.
pub(crate) fn json(value: &serde_json::Value) -> String {
    plain_json(&value.to_string())
}

/// Writes the active characters in JSON, which only its texts can have, as JSON escapes them. Line ends
/// between its parts stay.
pub(crate) fn plain_json(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for character in json.chars() {
        if is_active(character) && character != '\n' {
            for unit in character.encode_utf16(&mut [0; 2]) {
                out += &format!("\\u{unit:04x}");
            }
        } else {
            out.push(character);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    #[test]
    fn json_means_the_same_when_it_only_shows_itself() {
        let value = serde_json::json!({ "a\u{202e}b": "\u{1b}[2J\u{9b}\u{e0041}\n兎" });
        let text = json(&value);
        assert_eq!(text, "{\"a\\u202eb\":\"\\u001b[2J\\u009b\\udb40\\udc41\\n兎\"}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap(), value);
    }

    #[test]
    fn only_what_does_something_is_escaped() {
        for (text, escaped) in [
            ("Zoë's \"queue\" \\ 兎", "Zoë's \"queue\" \\ 兎"),
            ("a\nb\r\t", "a\\nb\\r\\t"),
            ("\u{1b}[2J\u{9b}1m\u{7f}", "\\u{1b}[2J\\u{9b}1m\\u{7f}"),
            ("admin\u{202e}nimda\u{200b}\u{2066}", "admin\\u{202e}nimda\\u{200b}\\u{2066}"),
            ("", ""),
        ] {
            let mut out = String::new();
            Escaping(&mut out).write_str(text).unwrap();
            assert_eq!(out, escaped);
        }
    }
}
