//! The texts that a name must contain to match a policy's pattern. They narrow a search for policies or queues, and the
//! pattern then decides. Whatever this module does not understand therefore yields fewer texts, never wrong ones.

use std::str::Chars;

/// The characters that stand for themselves after a backslash. `\<` and `\>` can be word boundaries.
const ESCAPABLE: &str = r##"\.+*?()|[]{}^$#&-~/:@!%,;="' _"##;

/// What every name that a pattern matches has in common.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Literals {
    /// The name begins with this text, which may be empty.
    pub(super) prefix: String,
    /// Whether the name is the prefix itself.
    pub(super) is_exact: bool,
    /// The name contains each of these texts. None is empty.
    pub(super) infixes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Literal(char),
    Quantifier,
    Open,
    Close,
    Alternation,
    /// A class, an assertion or the like.
    Other,
    /// Syntax that can change the meaning of everything after it, such as a flag or a quotation.
    Unknown,
}

impl Literals {
    pub(crate) fn of(pattern: &str) -> Self {
        let mut characters = pattern.strip_prefix('^').unwrap_or(pattern).chars();
        let (mut literals, mut run, mut depth) = (Self::default(), String::new(), 0_usize);
        let mut is_at_start = pattern.starts_with('^');
        loop {
            let rest = characters.as_str();
            let token = next_token(&mut characters);
            match token {
                // A group may be optional or have alternatives, so its content does not count.
                Some(Token::Literal(literal)) if depth == 0 => {
                    run.push(literal);
                    continue;
                }
                Some(Token::Alternation) if depth == 0 => return Self::default(),
                Some(Token::Unknown) if rest.contains('|') => return Self::default(),
                // A quantifier may follow unknown syntax, such as a comment or an empty quotation.
                Some(Token::Quantifier | Token::Unknown) => drop(run.pop()),
                Some(Token::Open) => depth += 1,
                Some(Token::Close) => depth = depth.saturating_sub(1),
                Some(Token::Literal(_) | Token::Alternation | Token::Other) | None => {}
            }
            if std::mem::take(&mut is_at_start) {
                (literals.prefix, literals.is_exact) = (std::mem::take(&mut run), rest == "$");
            } else if !run.is_empty() {
                literals.infixes.push(std::mem::take(&mut run));
            }
            if matches!(token, None | Some(Token::Unknown)) {
                return literals;
            }
        }
    }

    /// Returns the items that any of the patterns may match, or `None` instead of checking more than `visits_max`. An
    /// item can occur repeatedly. `starting_at` lists the items in the order of their names, from a given name on.
    pub(crate) fn search<'a, 'p, T: 'a, I: Iterator<Item = &'a T>>(
        patterns: &'p [Self],
        mut visits_max: usize,
        starting_at: impl Fn(&'p str) -> I,
        name: impl Fn(&T) -> &str,
    ) -> Option<Vec<&'a T>> {
        let mut found = Vec::new();
        for pattern in patterns {
            for item in starting_at(&pattern.prefix).take_while(|item| pattern.is_in_range(name(item))) {
                visits_max = visits_max.checked_sub(1)?;
                found.extend(pattern.may_match(name(item)).then_some(item));
            }
        }
        Some(found)
    }

    fn is_in_range(&self, name: &str) -> bool {
        if self.is_exact { name == self.prefix } else { name.starts_with(&self.prefix) }
    }

    /// Returns false only if the pattern does not match the name.
    fn may_match(&self, name: &str) -> bool {
        self.is_in_range(name) && self.infixes.iter().all(|infix| name.contains(infix))
    }
}

fn next_token(characters: &mut Chars<'_>) -> Option<Token> {
    let (first, rest) = (characters.next()?, characters.as_str());
    let mut skip = |after: Option<&str>, token| {
        let Some(after) = after else { return Token::Unknown };
        *characters = rest.get(rest.len() - after.len()..).unwrap_or_default().chars();
        token
    };
    Some(match first {
        '\\' => match rest.chars().next() {
            Some(escaped) if ESCAPABLE.contains(escaped) => skip(rest.get(1..), Token::Literal(escaped)),
            Some('d' | 'D' | 's' | 'S' | 'w' | 'W' | 'b' | 'B') => skip(rest.get(1..), Token::Other),
            Some(_) | None => Token::Unknown,
        },
        '*' | '+' | '?' => Token::Quantifier,
        '{' => {
            let after = rest.trim_start_matches(|one: char| one.is_ascii_digit() || one == ',');
            skip(after.strip_prefix('}'), Token::Quantifier)
        }
        '[' => {
            let is_plain = |members: &str| !matches!(members, "" | "^") && !members.contains(['[', '\\']);
            skip(
                rest.split_once(']').filter(|(members, _)| is_plain(members)).map(|(_, after)| after),
                Token::Other,
            )
        }
        '(' if rest.starts_with(['?', '*']) => skip(rest.strip_prefix("?:"), Token::Open),
        '(' => Token::Open,
        ')' => Token::Close,
        '|' => Token::Alternation,
        '.' | '^' | '$' | ']' | '}' => Token::Other,
        literal => Token::Literal(literal),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Pattern;

    #[test]
    fn common_patterns_yield_their_texts() {
        for (pattern, prefix, is_exact, infixes) in [
            (r"^svc12\.", "svc12.", false, &[][..]),
            (r"^my\-queue\ 1$", "my-queue 1", true, &[]),
            ("^orders.12$", "orders", false, &["12"]),
            (r"^svc1\.(jobs|mail)$", "svc1.", false, &[]),
            (r"^[a-z]+\d{1,2}-eu\.dlq", "", false, &["-eu.dlq"]),
            ("jobs?-7$", "", false, &["job", "-7"]),
            ("^a|b", "", false, &[]),
            ("(?i)^jobs", "", false, &[]),
        ] {
            let infixes = infixes.iter().map(ToString::to_string).collect();
            assert_eq!(
                Literals::of(pattern),
                Literals { prefix: prefix.into(), is_exact, infixes },
                "{pattern}"
            );
        }
    }

    #[test]
    fn no_name_that_a_pattern_matches_is_ruled_out() {
        let parts = [
            "", "a", "b", r"\.", ".", "?", "*", "{0}", "|", "$", "(?i)", "(?#c)", r"\Q\E", r"\d", "[ab]",
            "é", "(a|b)", "[(]", "(?x) ", r"\<",
        ];
        let names =
            ["", "a", "b", "A", "aB", "ab", "ba", "a.", "a.b", "a1", "aé", "é", "a\n", "b\na", "(", "<a"];
        for [one, two, three] in
            parts.iter().flat_map(|a| parts.iter().flat_map(move |b| parts.map(|c| [*a, *b, c])))
        {
            let source = format!("^{one}{two}{three}");
            let Ok(pattern) = Pattern::for_policy(&source, false) else { continue };
            let literals = Literals::of(&source);
            for name in names.into_iter().filter(|name| pattern.matches(name)) {
                assert!(literals.may_match(name), "{source} matches {name:?}");
            }
        }
    }
}
