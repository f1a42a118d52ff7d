//! Limits the classes in new Unicode patterns, whose parsing the regex library's size limit does not cover. It folds the case of
//! a class one character at a time, and sorts a class again for each class that is added to it.
//!
//! The two engines parse a pattern differently, so the checks read the text and overestimate.

use crate::policy::pcre::without_comment;

/// Folded classes in a pattern that may have a wide one, and in any other.
const MAX_WIDE_FOLDS: usize = 1;
const MAX_FOLDS: usize = 8;

/// Classes in a pattern that has one of [`LARGE_CLASSES`]. Each can take 60 µs.
const MAX_CLASSES: usize = 128;

/// In Unicode, these have up to 800 ranges.
const LARGE_CLASSES: [&str; 6] = [r"\w", r"\W", r"\d", r"\D", r"\p", r"\P"];
const SMALL_CLASSES: [&str; 6] = ["[", r"\s", r"\S", "&&", "~~", "--"];

const UNICODE_ESCAPES: [&str; 5] = [r"\x{", r"\u", r"\U", r"\p", r"\P"];
const NEGATIONS: [&str; 5] = [r"\S", r"\W", r"\D", "[^", "[:^"];

/// A class, each class inside it and both sides of a set operation are folded separately.
const FOLDS: [(&str, usize); 6] = [("[", 1), (r"\p", 1), (r"\P", 1), ("&&", 2), ("~~", 2), ("--", 2)];

/// Whether the pattern may be compiled for characters instead of bytes.
pub(super) fn may_be_unicode(text: &str) -> bool {
    let text = without_comment(text);
    !text.is_ascii() || UNICODE_ESCAPES.iter().any(|it| text.contains(it)) || may_set_flag(text, 'u')
}

/// For a pattern that may be compiled for characters.
pub(crate) fn check_unicode_classes(text: &str) -> Result<(), String> {
    let text = without_comment(text);
    check_case_folding(text)?;
    let count = |classes: &[&str]| classes.iter().map(|class| text.matches(class).count()).sum::<usize>();
    let large = count(&LARGE_CLASSES);
    if large == 0 || large + count(&SMALL_CLASSES) <= MAX_CLASSES {
        return Ok(());
    }
    Err(format!("the pattern uses Unicode and has too many classes (the limit is {MAX_CLASSES}); remove some"))
}

fn check_case_folding(text: &str) -> Result<(), String> {
    let is_wide =
        text.chars().any(|it| it >= '\u{800}') || UNICODE_ESCAPES.iter().chain(&NEGATIONS).any(|it| text.contains(it));
    let limit = if is_wide { MAX_WIDE_FOLDS } else { MAX_FOLDS };
    let folds: usize = FOLDS.iter().map(|(syntax, folds)| text.matches(syntax).count() * folds).sum();
    if folds <= limit || !may_set_flag(text, 'i') {
        return Ok(());
    }
    Err(format!(
        "the pattern ignores case, uses Unicode and has too many classes (the limit is {limit}); remove (?i) and write both cases"
    ))
}

/// Spaces and comments can hide a flag.
fn may_set_flag(text: &str, flag: char) -> bool {
    let sets = |flag: char| {
        text.split("(?").skip(1).any(|group| group.chars().take_while(char::is_ascii_alphabetic).any(|it| it == flag))
    };
    sets(flag) || (sets('x') || text.contains("(?#")) && text.contains(flag)
}
