//! Plain text for the reasons of errors, which imitate RabbitMQ's and so contain Erlang terms. Warren's own commands and
//! the management UI show this text.

/// Terms that need a translation. Each includes enough context not to match a name.
const PHRASES: &[(&str, &str)] = &[
    ("<<>>", "''"),
    (": no_integer", ": expected an integer"),
    ("unacceptable_type,longstr", "unacceptable type: string"),
    ("of type 'longstr'", "of type 'string'"),
    ("expected longstr", "expected string"),
    ("\"expected integer, got longstr\"", "expected integer, got string"),
];

/// Replaces the Erlang terms in a reason with plain text. Quoted names stay unchanged.
#[must_use]
pub fn without_terms(reason: &str) -> String {
    if let Ok((tag, value)) = serde_json::from_str::<(String, String)>(reason) {
        return format!("{}: {value}", tag.replace('_', " "));
    }
    if reason.chars().all(is_atom_character) {
        return reason.replace('_', " ");
    }
    // `open` holds the closing brackets of the enclosing terms.
    let (mut text, mut rest, mut open) = (String::new(), reason.trim_end(), Vec::new());
    loop {
        if let Some((plain, after)) =
            PHRASES.iter().find_map(|(term, plain)| Some((*plain, rest.strip_prefix(*term)?)))
        {
            text += plain;
            rest = after;
            continue;
        }
        if let Some((binary, after)) = rest.strip_prefix("<<\"").and_then(|rest| rest.split_once(">>")) {
            let binary = binary.strip_suffix("/utf8").unwrap_or(binary);
            text += &format!("'{}'", binary.strip_suffix('"').unwrap_or(binary));
            rest = after;
            continue;
        }
        let mut characters = rest.chars();
        let Some(character) = characters.next() else { return text };
        rest = characters.as_str();
        match (character, open.last()) {
            ('\'' | '"', _) if !text.ends_with(char::is_alphanumeric) => {
                let (quoted, after) = rest.split_at(rest.find(character).map_or(0, |end| end + 1));
                text.push(character);
                text += quoted;
                rest = after;
            }
            ('{', outer) if outer.is_some() || starts_term(rest) => open.push('}'),
            ('[', outer) if outer.is_some() || rest.starts_with(['{', '<']) => open.push(']'),
            (_, Some(closing)) if *closing == character => open.truncate(open.len() - 1),
            (',', Some('}')) => text += ": ",
            (',', Some(_)) => text += ", ",
            ('_', Some(_)) => text.push(' '),
            _ => text.push(character),
        }
    }
}

fn is_atom_character(character: char) -> bool {
    character.is_ascii_lowercase() || character == '_'
}

/// Whether the text after a brace is an Erlang tuple, as opposed to JSON or a regular expression.
fn starts_term(text: &str) -> bool {
    let after_atom = text.trim_start_matches(is_atom_character);
    text.starts_with(['{', '<']) || (after_atom.len() < text.len() && after_atom.starts_with(','))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_become_plain_text_and_names_are_kept() {
        for (reason, expected) in [
            (r#"[{<<"a_b">>,1},{<<"é"/utf8>>,<<"x">>}] are unknown"#, "'a_b': 1, 'é': 'x' are unknown"),
            ("queue '{a_b,c}': {value_negative,-1}", "queue '{a_b,c}': value negative: -1"),
            (r#"["not_boolean","maybe"]"#, "not boolean: maybe"),
            ("invalid expiration 'x': no_integer", "invalid expiration 'x': expected an integer"),
            ("queue 'longstr': {unacceptable_type,longstr}", "queue 'longstr': unacceptable type: string"),
            ("the value '<<>>' of type 'longstr'", "the value '<<>>' of type 'string'"),
            ("<<>> is invalid", "'' is invalid"),
            ("tags_not_present", "tags not present"),
            (r#"the user's [a_z]{1,2} and {"a_b":1}"#, r#"the user's [a_z]{1,2} and {"a_b":1}"#),
        ] {
            assert_eq!(without_terms(reason), expected);
        }
    }

    #[test]
    fn no_sequence_of_tokens_loses_its_text() {
        let tokens = ["<<\"", ">>", "\"", "'", "{", "}", "[", "]", "a,", "é"];
        for number in 0..100_000 {
            let reason: String = (0..5).map(|digit| tokens[number / 10_usize.pow(digit) % 10]).collect();
            assert_eq!(without_terms(&reason).matches('é').count(), reason.matches('é').count(), "{reason}");
        }
    }
}
