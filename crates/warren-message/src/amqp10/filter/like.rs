//! `LIKE` patterns. A pattern is split at each `%` into segments of a fixed number of characters. The first
//! and last segments are anchored, and each of the others takes its leftmost match. Matching therefore never
//! backtracks, and its time is linear in the length of the value.

use std::collections::BTreeMap;

/// The longest segment with `_` between two `%`. Each 64 characters of it add a step for every character of a value.
const MASKED_MAX: usize = 256;
/// The longest value that is searched for segments. Filters run on the queue's leader, which must not stall.
const SEARCHED_MAX_BYTES: usize = 128 * 1024;

/// The characters of a segment. `None` stands for `_`.
type Characters = Vec<Option<char>>;

#[derive(Clone, Debug)]
pub(super) enum Pattern {
    /// A pattern without wildcards.
    Exact(String),
    /// A pattern whose only wildcard is one `%`.
    Affixes {
        prefix: String,
        suffix: String,
    },
    /// A pattern with `_` but without `%`.
    Fixed(Characters),
    General {
        first: Characters,
        middle: Vec<Search>,
        last: Characters,
    },
}

/// A segment between two `%`.
#[derive(Clone, Debug)]
pub(super) enum Search {
    Literal(String),
    /// A segment with `_`, for the shift-and algorithm.
    Masked(Vec<Block>),
}

/// Up to 64 characters of a segment, with one bit for each.
#[derive(Clone, Debug, Default)]
pub(super) struct Block {
    wildcards: u64,
    literals: BTreeMap<char, u64>,
    last_bit: u64,
}

impl Pattern {
    pub(super) fn compile(pattern: &str, escape: Option<char>) -> Result<Self, &'static str> {
        let (mut segments, mut last, mut characters) = (Vec::new(), Vec::new(), pattern.chars());
        while let Some(character) = characters.next() {
            match character {
                _ if Some(character) == escape => {
                    last.push(Some(characters.next().ok_or("the pattern ends with its escape character")?));
                }
                '%' => segments.push(std::mem::take(&mut last)),
                '_' => last.push(None),
                _ => last.push(Some(character)),
            }
            if last.last().copied().flatten().is_some_and(|literal| literal.is_ascii_control()) {
                return Err("control character in a pattern");
            }
        }
        let Some((first, middle)) = segments.split_first() else {
            return Ok(literal(&last).map_or(Self::Fixed(last), Self::Exact));
        };
        if let (Some(prefix), [], Some(suffix)) = (literal(first), middle, literal(&last)) {
            return Ok(Self::Affixes { prefix, suffix });
        }
        if middle.iter().any(|segment| segment.len() > MASKED_MAX && segment.contains(&None)) {
            return Err("more than 256 characters with _ between two %");
        }
        let middle = middle.iter().map(|segment| Search::new(segment)).collect();
        Ok(Self::General { first: first.clone(), middle, last })
    }

    /// Returns `None` if the value is not UTF-8, or too long to search. As in RabbitMQ, `Exact` and `Affixes` accept any bytes.
    pub(super) fn matches(&self, value: &[u8]) -> Option<bool> {
        Some(match self {
            Self::Exact(text) => value == text.as_bytes(),
            Self::Affixes { prefix, suffix } => {
                value.strip_prefix(prefix.as_bytes()).is_some_and(|rest| rest.ends_with(suffix.as_bytes()))
            }
            Self::Fixed(expected) => {
                let mut rest = str::from_utf8(value).ok()?.chars();
                consume(&mut rest, expected.iter()) && rest.next().is_none()
            }
            Self::General { .. } if value.len() > SEARCHED_MAX_BYTES => return None,
            Self::General { first, middle, last } => {
                let mut rest = str::from_utf8(value).ok()?.chars();
                consume(&mut rest, first.iter())
                    && consume(&mut rest.by_ref().rev(), last.iter().rev())
                    && middle
                        .iter()
                        .try_fold(rest.as_str(), |rest, search| search.after_match(rest))
                        .is_some()
            }
        })
    }
}

impl Search {
    fn new(segment: &[Option<char>]) -> Self {
        literal(segment)
            .map_or_else(|| Self::Masked(segment.chunks(64).map(Block::new).collect()), Self::Literal)
    }

    /// Returns the text that follows the leftmost match.
    fn after_match<'a>(&self, text: &'a str) -> Option<&'a str> {
        let blocks = match self {
            Self::Literal(literal) => return text.split_once(literal.as_str()).map(|(_, after)| after),
            Self::Masked(blocks) => blocks,
        };
        // A bit is set if the segment up to its character matches the characters that were read last.
        let (mut states, mut rest) = (vec![0_u64; blocks.len()], text.chars());
        let found = rest.any(|character| {
            let mut carry = true;
            for (state, block) in states.iter_mut().zip(blocks) {
                let shifted = (*state << 1) | u64::from(carry);
                carry = *state & block.last_bit != 0;
                *state = if shifted == 0 { 0 } else { shifted & block.mask(character) };
            }
            states.last().zip(blocks.last()).is_some_and(|(state, block)| state & block.last_bit != 0)
        });
        found.then_some(rest.as_str())
    }
}

impl Block {
    fn new(characters: &[Option<char>]) -> Self {
        let mut block = Self::default();
        for (index, character) in characters.iter().enumerate() {
            block.last_bit = 1 << index;
            match character {
                Some(character) => *block.literals.entry(*character).or_default() |= block.last_bit,
                None => block.wildcards |= block.last_bit,
            }
        }
        block
    }

    /// Returns the bits of the positions that accept this character.
    fn mask(&self, character: char) -> u64 {
        self.wildcards | self.literals.get(&character).copied().unwrap_or(0)
    }
}

/// Returns the text of a segment without `_`.
fn literal(segment: &[Option<char>]) -> Option<String> {
    segment.iter().copied().collect()
}

/// Takes one character of `text` for each of `expected`, and returns whether all of them match.
fn consume<'a>(
    text: &mut impl Iterator<Item = char>,
    mut expected: impl Iterator<Item = &'a Option<char>>,
) -> bool {
    expected.all(|expected| text.next().is_some_and(|next| expected.is_none_or(|expected| expected == next)))
}
