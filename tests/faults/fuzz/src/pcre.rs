//! Fuzzes the translation of policies' patterns.

use warren_catalogue::Pattern;
use warren_catalogue::pcre::translate;

use crate::mutate::Rng;

/// The growth of `\b`, which has the longest translation.
const GROWTH_MAX: usize = 36;
/// Longer patterns are not compiled, because that is slow.
const COMPILED_MAX_BYTES: usize = 32;

/// Returns patterns with each construct that is rewritten.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    [r"^(?!amq\.)\w+\b", r"\Qa.é\E\h\H\<\>", r"[^]\W[:^alpha:][a&&b~~c]\B", r"[]\Q]\E]\\", "^a|é$"]
        .map(|text| text.as_bytes().to_vec())
        .to_vec()
}

/// Checks that the result is bounded, that only ASCII syntax changes, and that quoted text matches exactly itself.
pub fn run(bytes: &[u8], _: &mut Rng) {
    let text = String::from_utf8_lossy(bytes);
    let translated = translate(&text);
    assert!(translated.len() <= GROWTH_MAX * text.len(), "{translated}");
    assert!(text.contains(['\\', '[']) || translated == text, "{translated}");
    let is_wide = |one: &char| !one.is_ascii();
    assert!(text.chars().filter(is_wide).eq(translated.chars().filter(is_wide)), "{translated}");
    if text.len() <= COMPILED_MAX_BYTES && !text.is_empty() && !text.contains(r"\E") {
        let quoted = Pattern::for_policy(&format!(r"^\Q{text}\E$"), false);
        assert!(quoted.is_ok_and(|quoted| quoted.matches(&text) && !quoted.matches(&format!("{text}x"))));
    }
}
