//! Compiles the patterns of permissions when they are first matched, and keeps the most recent ones for all connections.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::HashMap;

use crate::bounds::MAX_PERMISSION_PATTERN_BYTES;
use crate::policy::pattern::Regex;
use crate::work::Work;

/// The units of [`Work`] for a pattern that does not compile.
const FAILURE_WORK: usize = 4096;

type Compiled = Result<Arc<Regex>, String>;

#[derive(Debug, Default)]
pub(crate) struct PatternCache(RefCell<Entries>);

#[derive(Debug, Default)]
struct Entries {
    by_text: HashMap<Arc<str>, Compiled>,
    /// Oldest first, each with its estimated memory.
    order: VecDeque<(Arc<str>, usize)>,
    bytes: usize,
}

impl PatternCache {
    /// An empty pattern matches only the empty name. A pattern that another release stored and this one cannot compile matches
    /// nothing.
    pub(crate) fn is_match(&self, text: &str, name: &[u8], work: &Work) -> bool {
        match text {
            "" => name.is_empty(),
            _ => matches_all(text) || self.compile(text, work).is_ok_and(|regex| regex.is_match(name, work)),
        }
    }

    pub(crate) fn compile(&self, text: &str, work: &Work) -> Compiled {
        let entries = &mut *self.0.borrow_mut();
        if let Some(known) = entries.by_text.get(text) {
            return known.clone();
        }
        let compiled = Regex::new(text).map(Arc::new);
        work.add(compiled.as_ref().map_or(FAILURE_WORK, |regex| regex.compile_work()));
        let bytes = 2 * text.len() + compiled.as_ref().map_or_else(String::len, |regex| regex.memory_bytes());
        while entries.bytes + bytes > MAX_PERMISSION_PATTERN_BYTES
            && let Some((oldest, freed)) = entries.order.pop_front()
        {
            entries.by_text.remove(&oldest);
            entries.bytes -= freed;
        }
        let text = Arc::<str>::from(text);
        entries.by_text.insert(text.clone(), compiled.clone());
        entries.order.push_back((text, bytes));
        entries.bytes += bytes;
        compiled
    }
}

pub(crate) fn matches_all(text: &str) -> bool {
    matches!(text, ".*" | "^.*")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_compiled_again_only_after_others_have_displaced_it() {
        let cache = PatternCache::default();
        let compile_work = |number: usize| {
            let work = Work::default();
            assert!(cache.is_match(&format!("^q{number}$"), format!("q{number}").as_bytes(), &work));
            work.units()
        };
        assert!(compile_work(0) > 0);
        assert_eq!(compile_work(0), 0);
        assert!((1..2000).all(|number| compile_work(number) > 0));
        assert!(cache.0.borrow().bytes <= MAX_PERMISSION_PATTERN_BYTES);
        assert_eq!(compile_work(1999), 0);
        assert!(compile_work(0) > 0);
    }
}
