//! Rewrites the parts of a PCRE pattern that the `regex` crate refuses or reads differently.

const WORD: &str = "[0-9A-Za-z_]";

/// Returns the pattern in the syntax of `regex`. A pattern without such parts is returned unchanged.
#[must_use]
pub fn translate(pattern: &str) -> String {
    let (mut out, mut chars, mut in_class) = (String::new(), pattern.chars(), false);
    while let Some(next) = chars.next() {
        let rest = chars.as_str();
        let mut verbatim = 0;
        match next {
            '\\' => match chars.next() {
                Some('Q') => {
                    let text = chars.as_str();
                    let (quoted, after) = text.split_once(r"\E").unwrap_or((text, ""));
                    out.push_str(&regex::escape(quoted));
                    chars = after.chars();
                }
                Some(escaped) => out.push_str(&escape(escaped, in_class)),
                None => out.push(next),
            },
            '[' if !in_class => {
                in_class = true;
                out.push(next);
                // A class cannot be empty, so a leading `]` is a member.
                verbatim = ["]", "^]"].into_iter().find(|start| rest.starts_with(*start)).map_or(0, str::len);
            }
            '[' => {
                verbatim = posix_class_len(rest).unwrap_or(0);
                out.push_str(if verbatim == 0 { r"\[" } else { "[" });
            }
            // PCRE has no set operators.
            '&' | '~' if in_class && rest.starts_with(next) => {}
            _ => {
                in_class &= next != ']';
                out.push(next);
            }
        }
        out.extend(chars.by_ref().take(verbatim));
    }
    out
}

/// RabbitMQ does not enable Unicode, so only ASCII characters form words.
fn escape(escaped: char, in_class: bool) -> String {
    match escaped {
        'w' => WORD.to_owned(),
        'W' => WORD.replace('[', "[^"),
        'b' if !in_class => format!("(?:(?<={WORD})(?!{WORD})|(?<!{WORD})(?={WORD}))"),
        'B' if !in_class => format!("(?:(?<={WORD})(?={WORD})|(?<!{WORD})(?!{WORD}))"),
        'h' => r"[ \t]".to_owned(),
        'H' => r"[^ \t]".to_owned(),
        'E' => String::new(),
        '<' | '>' => escaped.to_string(),
        _ => format!(r"\{escaped}"),
    }
}

/// Returns the length of a leading `:alpha:]` or the like.
fn posix_class_len(text: &str) -> Option<usize> {
    let after =
        text.strip_prefix(':')?.trim_start_matches(|one: char| one == '^' || one.is_ascii_lowercase());
    Some(text.len() - after.strip_prefix(":]")?.len())
}

#[cfg(test)]
mod tests {
    use super::translate;

    #[test]
    fn common_patterns_are_unchanged() {
        for pattern in [r"^(?!amq\.).*", r"^[a-z0-9_-]+\.\d+$", r"\\w", "[[:alpha:]]", "[^]a]", "a&&b", "é"]
        {
            assert_eq!(translate(pattern), pattern);
        }
    }

    #[test]
    fn every_short_pattern_translates_and_can_be_quoted() {
        let alphabet = ['\\', '[', ']', '^', ':', 'Q', 'w', '&', 'é'];
        for number in 0..9_usize.pow(5) {
            let text: String =
                (0..5).filter_map(|place| alphabet.get(number / 9_usize.pow(place) % 9)).collect();
            assert_eq!(translate(&text).matches('é').count(), text.matches('é').count(), "{text}");
            assert_eq!(translate(&format!(r"\Q{text}\E")), regex::escape(&text));
        }
    }
}
