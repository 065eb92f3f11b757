//! Matches a name against one part of a scope, which is a wildcard pattern or a regular expression.
//!
//! `{vhost}` and `{CLAIM}` stand for literal text. A claim that contains `*` or `/` never widens a scope.

use std::sync::Arc;

use fancy_regex::{Expr, Regex, RegexBuilder};
use parking_lot::Mutex;
use serde_json::Value;
use warren_catalogue::backtracking;

use super::token::Claims;
use crate::check::is_match_all;

/// The maximum length of a pattern after claims have been substituted. RabbitMQ has this limit for regexes.
const PATTERN_MAX_BYTES: usize = 2048;
/// Bounds the time for a regex with lookaround or backreferences. Other regexes run in linear time.
const BACKTRACK_LIMIT: usize = 10_000;
/// Bounds the memory of a compiled regex and of its cache.
const REGEX_MAX_BYTES: usize = 1 << 20;

/// The value of `scope_pattern_syntax`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Syntax {
    #[default]
    Wildcard,
    Regex,
}

pub(super) enum Pattern {
    /// The texts between the wildcards.
    Wildcard(Vec<Template>),
    Regex(LazyRegex),
}

impl Pattern {
    /// Returns `None` for an invalid pattern, which matches nothing.
    pub(super) fn parse(pattern: &str, syntax: Syntax, claims: &Claims) -> Option<Self> {
        let mut budget = PATTERN_MAX_BYTES;
        let mut template = |text| Template::parse(text, syntax, claims, &mut budget);
        match syntax {
            Syntax::Wildcard => pattern.split('*').map(template).collect::<Option<_>>().map(Self::Wildcard),
            Syntax::Regex if has_inline_options(pattern) => None,
            Syntax::Regex => {
                Some(Self::Regex(LazyRegex { source: template(pattern)?, compiled: Mutex::default() }))
            }
        }
    }

    /// Returns whether the pattern is one of the usual ways to match every name.
    pub(super) fn matches_all(&self) -> bool {
        match self {
            Self::Wildcard(texts) => {
                texts.len() > 1
                    && texts.iter().all(|text| text.head.is_empty() && text.after_vhost.is_empty())
            }
            Self::Regex(LazyRegex { source, .. }) => {
                source.after_vhost.is_empty() && is_match_all(&source.head)
            }
        }
    }

    /// Returns whether the whole name matches.
    pub(super) fn matches(&self, name: &str, vhost: &str) -> bool {
        match self {
            Self::Wildcard(texts) => matches_wildcard(texts, name.as_bytes(), vhost.as_bytes()),
            Self::Regex(regex) => {
                regex.compiled(vhost).is_some_and(|regex| regex.is_match(name).unwrap_or(false))
            }
        }
    }
}

fn matches_wildcard(texts: &[Template], name: &[u8], vhost: &[u8]) -> bool {
    let Some((first, others)) = texts.split_first() else { return false };
    let Some(mut rest) = first.strip_from(name, vhost) else { return false };
    let Some((last, middle)) = others.split_last() else { return rest.is_empty() };
    for text in middle {
        // The earliest occurrence leaves the most room for the texts that follow.
        match (0..=rest.len()).find_map(|start| text.strip_from(rest.get(start..)?, vhost)) {
            Some(after) => rest = after,
            None => return false,
        }
    }
    let tail = rest.len().checked_sub(last.len(vhost)).and_then(|start| rest.get(start..));
    tail.is_some_and(|tail| last.strip_from(tail, vhost).is_some())
}

/// Text in which the claims have been substituted. The vhost is only known when a permission is checked.
pub(super) struct Template {
    head: Vec<u8>,
    /// The text that follows each `{vhost}`.
    after_vhost: Vec<Vec<u8>>,
}

impl Template {
    fn parse(mut text: &str, syntax: Syntax, claims: &Claims, budget: &mut usize) -> Option<Self> {
        let mut template = Self { head: Vec::new(), after_vhost: Vec::new() };
        loop {
            let piece = template.after_vhost.last_mut().unwrap_or(&mut template.head);
            let (literal, rest) = text.split_at_checked(find_variable(text, syntax).unwrap_or(text.len()))?;
            *budget = budget.checked_sub(literal.len() + 1)?;
            match syntax {
                Syntax::Wildcard => url_decode(literal, piece)?,
                Syntax::Regex => piece.extend(literal.as_bytes()),
            }
            let Some(variable) = rest.strip_prefix('{') else { return Some(template) };
            let (name, after) = variable.split_once('}')?;
            text = after;
            if name.is_empty() || name.contains(['{', '.', '*']) {
                return None;
            } else if name == "vhost" {
                template.after_vhost.push(Vec::new());
                continue;
            }
            // RabbitMQ replaces an unknown variable with its name.
            let value = claims.get(name).and_then(Value::as_str).unwrap_or(name);
            *budget = budget.checked_sub(value.len())?;
            match syntax {
                Syntax::Wildcard => piece.extend(value.as_bytes()),
                Syntax::Regex => piece.extend(regex::escape(value).as_bytes()),
            }
        }
    }

    fn pieces<'a>(&'a self, vhost: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let others = self.after_vhost.iter().flat_map(move |text| [vhost, text.as_slice()]);
        std::iter::once(self.head.as_slice()).chain(others)
    }

    fn len(&self, vhost: &[u8]) -> usize {
        self.pieces(vhost).map(<[u8]>::len).sum()
    }

    /// Returns the rest of `name` if it starts with this text.
    fn strip_from<'a>(&self, name: &'a [u8], vhost: &[u8]) -> Option<&'a [u8]> {
        self.pieces(vhost).try_fold(name, |rest, piece| rest.strip_prefix(piece))
    }
}

/// Finds the brace that opens the first variable. In a regex, `a{2,3}`, `\{` and `\p{L}` are not variables.
fn find_variable(text: &str, syntax: Syntax) -> Option<usize> {
    text.match_indices('{').map(|(position, _)| position).find(|&position| {
        let (before, after) = text.split_at(position);
        let is_quantifier = after.chars().nth(1).is_some_and(|next| next.is_ascii_digit());
        let is_escaped = ["\\", "\\p", "\\P", "\\x"].iter().any(|escape| before.ends_with(escape));
        syntax == Syntax::Wildcard || !(is_quantifier || is_escaped)
    })
}

/// Unlike `percent_decode`, this fails on an invalid escape.
fn url_decode(text: &str, decoded: &mut Vec<u8>) -> Option<()> {
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(match byte {
            b'%' => u8::try_from(digit()? * 16 + digit()?).ok()?,
            b'+' => b' ',
            other => other,
        });
    }
    Some(())
}

/// RabbitMQ rejects flags such as `(?i)`, comments and verbs, so such a scope must grant nothing here either.
fn has_inline_options(regex: &str) -> bool {
    regex.contains("(*")
        || regex.split("(?").skip(1).any(|group| group.starts_with(|c| "imsxuJUnCR-#".contains(c)))
}

/// A regex that is compiled on first use, because most scopes of a token are never evaluated.
pub(super) struct LazyRegex {
    source: Template,
    compiled: Mutex<Option<Compiled>>,
}

struct Compiled {
    vhost: String,
    /// `None` if the regex is invalid.
    regex: Option<Arc<Regex>>,
}

impl LazyRegex {
    fn compiled(&self, vhost: &str) -> Option<Arc<Regex>> {
        let mut compiled = self.compiled.lock();
        // A connection uses one vhost, so one entry is enough.
        compiled.take_if(|compiled| !self.source.after_vhost.is_empty() && compiled.vhost != vhost);
        let compile = || Compiled { vhost: vhost.to_owned(), regex: self.compile(vhost).map(Arc::new) };
        compiled.get_or_insert_with(compile).regex.clone()
    }

    fn compile(&self, vhost: &str) -> Option<Regex> {
        let vhost = regex::escape(vhost);
        let source =
            String::from_utf8(self.source.pieces(vhost.as_bytes()).flatten().copied().collect()).ok()?;
        // Unbalanced parentheses, as in `a)|(b`, would escape from the anchors.
        Expr::parse_tree(&source).ok()?;
        let anchored = format!(r"\A(?:{source})\z");
        if backtracking::hazard(&anchored).is_some() {
            return None;
        }
        RegexBuilder::new(&anchored)
            .backtrack_limit(BACKTRACK_LIMIT)
            .delegate_size_limit(REGEX_MAX_BYTES)
            .delegate_dfa_size_limit(REGEX_MAX_BYTES)
            .build()
            .ok()
    }
}
