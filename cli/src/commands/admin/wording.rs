//! Rewords the refusals that the broker phrases as RabbitMQ does, and suggests corrections for mistyped words. The broker
//! alone decides what is valid.

use std::sync::LazyLock;

use regex::Regex;

use crate::output;

const TAGS: &str = "administrator monitoring policymaker management impersonator protected";
/// The keys that have an effect.
const POLICY_KEYS: &str = "alternate-exchange consumer-timeout dead-letter-exchange dead-letter-routing-key \
    dead-letter-strategy delayed-retry-jitter delayed-retry-max delayed-retry-min delayed-retry-multiplier \
    delayed-retry-type delivery-limit expires federation-upstream federation-upstream-pattern federation-upstream-set \
    max-age max-length max-length-bytes message-ttl ordering ordering-key overflow proxy-upstream stream-max-segment-size-bytes \
    understudy-replicate";

/// Patterns for the term that ends the refusal of an argument or a message, and their replacements.
const TERMS: &[(&str, &str)] = &[
    (r"\{value_negative,(.*)\}", "$1 is negative"),
    (r"\{value_zero,0\}", "it must not be 0"),
    (r"\{(?:value_too_large|max_value_exceeded),(.*)\}", "$1 is too large"),
    (r#"\{leftover_string,.*\}|no_integer|"expected integer, got \w+""#, "expected a whole number"),
    (r"\{unacceptable_type,.*\}", r#"the value has the wrong type; write text as '"5"', and a flag as true or false"#),
    (r"\{unacceptable_type_in_header,(.*),.*\}", "the header $1 must be a list of routing keys"),
    (r"\{delivery_mode_unknown,.*\}", "delivery_mode must be 1 or 2"),
    ("routing_key_but_no_dlx_defined", "it requires x-dead-letter-exchange"),
    ("invalid_dlx_strategy", "expected at-most-once or at-least-once"),
    ("invalid_max_age", "expected a number with the unit Y, M, D, h, m or s, such as 7D"),
    ("invalid_overflow", "expected drop-head, reject-publish or reject-publish-dlx"),
];

/// Replaces the Erlang terms in a refusal. Any other text stays as it is.
pub(super) fn plain(reason: &str) -> String {
    const TABLE: &str = "[{<<\"";
    if let Some((before, after)) = reason.rsplit_once(" are not recognised policy settings")
        && let Some(start) = before.find(TABLE)
    {
        let sentences: Vec<String> = keys(&before[start..]).into_iter().map(unknown_key).collect();
        return format!("{}{}{after}", &before[..start], sentences.join("; "));
    }
    let Some((value, expected)) = reason.rsplit_once(" is not a valid ") else { return plain_ending(reason) };
    let value: String = match value.split_once(TABLE) {
        Some((before, _)) => format!("{}an object", before.trim_end_matches('[')),
        None => value.replace("<<\"", "the text \"").replace("\">>", "\""),
    };
    format!("{value} is not a valid {expected}")
}

/// Users may have tags of their own, so only those that resemble a known tag get a warning.
pub(super) fn warn_of_mistyped_tags(tags: &[String]) {
    for tag in tags {
        if let Some(meant) = closest(tag, TAGS).filter(|meant| meant != tag) {
            output::warn(&format!("the tag '{tag}' has no effect; did you mean '{meant}'?"));
        }
    }
}

fn plain_ending(reason: &str) -> String {
    static PATTERNS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
        TERMS.iter().filter_map(|(term, text)| Some((Regex::new(&format!(": (?:{term})$")).ok()?, *text))).collect()
    });
    match PATTERNS.iter().find(|(pattern, _)| pattern.is_match(reason)) {
        Some((pattern, text)) => pattern.replace(reason, format!(": {text}")).into_owned(),
        None => reason.to_owned(),
    }
}

fn unknown_key(key: &str) -> String {
    match closest(key, POLICY_KEYS) {
        Some(meant) if meant == key => format!("'{key}' is not allowed in this kind of policy"),
        Some(meant) => format!("unknown policy key '{key}' (did you mean '{meant}'?)"),
        None => format!("unknown policy key '{key}'"),
    }
}

/// The outer keys of a term such as `[{<<"a">>,1},{<<"b">>,[{<<"c">>,2}]}]`.
fn keys(mut term: &str) -> Vec<&str> {
    let (mut keys, mut depth): (Vec<&str>, usize) = (Vec::new(), 0);
    while let Some((syntax, rest)) = term.split_once("<<\"")
        && let Some((text, rest)) = rest.split_once("\">>")
    {
        depth = (depth + syntax.matches('[').count()).saturating_sub(syntax.matches(']').count());
        keys.extend((depth == 1 && syntax.ends_with('{')).then_some(text));
        term = rest;
    }
    keys
}

/// The nearest of the known words that is within two edits of `word`, contains it, or starts a list in it.
fn closest(word: &str, known: &'static str) -> Option<&'static str> {
    let word: String = word.split([',', ' ']).next()?.to_lowercase();
    let scored = known.split(' ').map(|known| (edits(&word, known), known));
    let near = scored.filter(|(edits, known)| *edits <= 2 || word.len() >= 3 && known.contains(&word));
    near.min().map(|(_, known)| known)
}

/// The Levenshtein distance in bytes.
fn edits(from: &str, to: &str) -> usize {
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for old in from.bytes() {
        let mut diagonal: usize = row[0];
        row[0] += 1;
        for (at, new) in to.bytes().enumerate() {
            let best: usize = (diagonal + usize::from(old != new)).min(row[at].min(row[at + 1]) + 1);
            diagonal = std::mem::replace(&mut row[at + 1], best);
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erlang_terms_become_sentences() {
        assert!(TERMS.iter().all(|(term, _)| Regex::new(term).is_ok()));
        for (reason, expected) in [
            (
                r#"p: [{<<"a">>,[{<<"b">>,<<"[">>}]},{<<"x-message-ttl">>,5}] are not recognised policy settings"#,
                "p: unknown policy key 'a'; unknown policy key 'x-message-ttl' (did you mean 'message-ttl'?)",
            ),
            (
                r#"[{<<"max-age">>,<<"7D">>}] are not recognised policy settings"#,
                "'max-age' is not allowed in this kind of policy",
            ),
            (r#"<<"5">> is not a valid maximum length"#, r#"the text "5" is not a valid maximum length"#),
            (r#"[{<<"a">>,1}] is not a valid message TTL"#, "an object is not a valid message TTL"),
            ("invalid arg 'x-expires': {value_negative,-1}", "invalid arg 'x-expires': -1 is negative"),
            (r#"invalid arg: "expected integer, got longstr""#, "invalid arg: expected a whole number"),
            (r#"there is no user '<<"a">>'"#, r#"there is no user '<<"a">>'"#),
        ] {
            assert_eq!(plain(reason), expected);
        }
    }

    #[test]
    fn only_similar_words_are_suggested() {
        for word in ["adminstrator", "admin", "Administrator", "administrator,monitoring"] {
            assert_eq!(closest(word, TAGS), Some("administrator"), "{word}");
        }
        assert_eq!(["billing", "", "é"].map(|word| closest(word, TAGS)), [None; 3]);
    }
}
