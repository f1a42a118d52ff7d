//! The pattern of a policy. A leading `^(?!…)` is split into two plain expressions, so it also works below cluster version 4.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use understudy_record::ShortStr;

use crate::bounds::MAX_ALL_POLICY_PATTERN_BYTES;
use crate::policy::name_prefix::literal_prefix;
use crate::policy::pattern::{Regex, pattern_error};
use crate::work::Work;

#[derive(Debug, Default)]
pub(crate) struct NamePattern {
    /// `None` matches nothing.
    matches: Option<Regex>,
    /// Names that match this expression are excluded.
    except: Option<Regex>,
    /// Every match starts with this ASCII text.
    prefix: String,
}

/// Compiles a pattern once for all policies that have it.
#[derive(Debug, Default)]
pub(crate) struct PatternCompiler {
    by_text: RefCell<HashMap<String, Weak<NamePattern>>>,
    /// Keeps a pattern from the check of a change until the change is applied.
    last: RefCell<Option<Arc<NamePattern>>>,
}

impl NamePattern {
    fn new(text: &str) -> Result<Self, String> {
        let linear = |text: String| Regex::new(&text).ok().filter(Regex::is_linear);
        let split = without_lookahead(text).and_then(|(except, rest)| {
            let (matches, except) = (linear(format!("^{rest}"))?, linear(format!("^(?:{except})"))?);
            Some(Self { matches: Some(matches), except: Some(except), prefix: String::new() })
        });
        let whole = || Ok(Self { matches: Some(Regex::new(text)?), except: None, prefix: literal_prefix(text) });
        split.map_or_else(whole, Ok)
    }

    /// A prefix of all names that it matches.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(super) fn is_compiled(&self) -> bool {
        self.matches.is_some()
    }

    pub(super) fn regexes(&self) -> impl Iterator<Item = &Regex> {
        self.matches.iter().chain(&self.except)
    }

    pub(super) fn is_match(&self, name: &ShortStr, work: &Work) -> bool {
        let is_match = |regex: &Regex| regex.is_match(name.as_bytes(), work);
        name.as_bytes().starts_with(self.prefix.as_bytes())
            && self.matches.as_ref().is_some_and(is_match)
            && !self.except.as_ref().is_some_and(is_match)
    }
}

/// Splits `^(?!a)b` into `a` and `b`. `None` if the look-ahead covers only part of the pattern, as in `^(?!a)b|c`.
fn without_lookahead(text: &str) -> Option<(&str, &str)> {
    let inside = text.strip_prefix("^(?!")?;
    let (mut depth, mut in_class, mut escaped, mut end) = (1_u32, false, false, None);
    for (at, octet) in inside.bytes().enumerate() {
        match octet {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'[' if !in_class => in_class = true,
            b']' => in_class = false,
            _ if in_class => {}
            b'(' => depth += 1,
            b')' if depth == 0 => return None,
            b')' => {
                depth -= 1;
                if depth == 0 && end.is_none() {
                    end = Some(at);
                }
            }
            b'|' if depth == 0 => return None,
            _ => {}
        }
    }
    end.map(|end| (&inside[..end], &inside[end + 1..]))
}

impl PatternCompiler {
    /// Fails if the pattern is invalid, or does not fit beside those of all other policies.
    pub(crate) fn check(&self, text: &str, work: &Work) -> Result<(), String> {
        let pattern = self.compile(text, work).map_err(|why| invalid_policy_pattern(&why))?;
        // The two references are `pattern` and `last`.
        let is_unused = Arc::strong_count(&pattern) == 2;
        if is_unused && self.memory_bytes() > MAX_ALL_POLICY_PATTERN_BYTES {
            return Err(format!(
                "the distinct policy patterns of all virtual hosts together may take more than {} MiB of memory; reuse, simplify \
                 or remove some",
                MAX_ALL_POLICY_PATTERN_BYTES >> 20
            ));
        }
        Ok(())
    }

    /// For a pattern that was already accepted, possibly by another build. If this build rejects it, it matches nothing.
    pub(crate) fn known(&self, text: &str, work: &Work) -> Arc<NamePattern> {
        self.compile(text, work).unwrap_or_default()
    }

    fn compile(&self, text: &str, work: &Work) -> Result<Arc<NamePattern>, String> {
        let mut by_text = self.by_text.borrow_mut();
        let pattern = match by_text.get(text).and_then(Weak::upgrade) {
            Some(pattern) => pattern,
            None => {
                let pattern = Arc::new(NamePattern::new(text)?);
                work.add(pattern.regexes().map(Regex::compile_work).sum());
                if by_text.len() == by_text.capacity() {
                    by_text.retain(|_, it| it.strong_count() > 0);
                }
                by_text.insert(text.to_owned(), Arc::downgrade(&pattern));
                pattern
            }
        };
        self.last.replace(Some(pattern.clone()));
        Ok(pattern)
    }

    fn memory_bytes(&self) -> usize {
        let bytes = |pattern: Arc<NamePattern>| pattern.regexes().map(Regex::memory_bytes).sum::<usize>();
        self.by_text.borrow().values().filter_map(Weak::upgrade).map(bytes).sum()
    }
}

pub(crate) fn invalid_policy_pattern(why: &str) -> String {
    format!("pattern should be regular expression but is invalid: {}", pattern_error(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, name: &'static str) -> bool {
        NamePattern::new(pattern).unwrap().is_match(&ShortStr::from_static(name), &Work::default())
    }

    #[test]
    fn a_pattern_matches_anywhere_and_may_begin_with_what_it_must_not() {
        assert!(matches("b", "abc") && matches("", "abc") && !matches("^b", "abc"));
        for (pattern, one, other) in [
            (r"^(?!amq\.).*", "orders", "amq.gen-1"),
            (r"^(?!amq\.)", "amqx", "amq."),
            (r"^(?!(a|b[)(])x).", "ay", "b)x"),
            (r"^(?!a)b+$", "bb", "bc"),
            (r"^(?!a)b|c", "ac", "ab"),
            (r"^(?!a).*(?<!z)$", "by", "bz"),
        ] {
            assert!(matches(pattern, one), "{pattern} {one}");
            assert!(!matches(pattern, other), "{pattern} {other}");
        }
        for pattern in ["(", "^(?!a"] {
            assert!(NamePattern::new(pattern).is_err(), "{pattern}");
        }
    }
}
