//! Regular expressions of permissions and policies, matched against the bytes of a name.
//!
//! A pattern runs on the linear-time engine if possible. Look-around and back-references need the backtracking engine,
//! which gives up after a fixed number of steps. The name then does not match: a permission is denied and a policy does
//! not apply. Steps are counted, not timed, so all replicas agree.

use crate::bounds::LOOK_AROUND_SINCE;

/// The memory limit for one compiled pattern: enough for thousands of alternatives.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// Backtracking steps per name: a few milliseconds, and three times the cost of a quadratic pattern on the longest
/// name.
const MAX_BACKTRACKING_STEPS: usize = 100_000;

#[derive(Clone, Debug)]
pub(crate) enum Regex {
    Linear(regex::bytes::Regex),
    Backtracking(Box<fancy_regex::Regex>),
}

impl Regex {
    /// Matches bytes where the pattern allows it, and characters otherwise.
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        let build =
            |unicode| regex::bytes::RegexBuilder::new(text).unicode(unicode).size_limit(MAX_COMPILED_BYTES).build();
        match build(false).or_else(|_| build(true)) {
            Ok(regex) => Ok(Self::Linear(regex)),
            // The linear engine has no error codes. It rejects look-around and back-references with this text.
            Err(error) if error.to_string().ends_with("not supported") => Self::backtracking(text),
            Err(error) => Err(error.to_string()),
        }
    }

    fn backtracking(text: &str) -> Result<Self, String> {
        let build = |mode| {
            fancy_regex::RegexBuilder::new(text)
                .bytes_mode(mode)
                .backtrack_limit(MAX_BACKTRACKING_STEPS)
                .delegate_size_limit(MAX_COMPILED_BYTES)
                .build()
                .map_err(|error| error.to_string())
        };
        let regex = build(fancy_regex::BytesMode::Ascii).or_else(|_| build(fancy_regex::BytesMode::UnicodeBytes))?;
        Ok(Self::Backtracking(Box::new(regex)))
    }

    pub(crate) fn is_match(&self, name: &[u8]) -> bool {
        match self {
            Self::Linear(regex) => regex.is_match(name),
            Self::Backtracking(regex) => regex.is_match(name).unwrap_or(false),
        }
    }

    /// Older replicas would treat a backtracking pattern as one that matches nothing.
    pub(crate) fn check_version(&self, cluster_version: u32) -> Result<(), String> {
        match self {
            Self::Backtracking(_) if cluster_version < LOOK_AROUND_SINCE => Err(format!(
                "look-around and back-references need cluster version {LOOK_AROUND_SINCE}, and this cluster is at version \
                 {cluster_version}; upgrade all replicas first"
            )),
            _ => Ok(()),
        }
    }
}

/// Extracts the cause from a regex error. The preceding lines draw the pattern, which does not fit a one-line message.
pub(crate) fn pattern_error(error: &str) -> &str {
    error.rsplit_once("\nerror: ").map_or(error, |(_, cause)| cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_around_and_back_references_match() {
        for (pattern, matching, other) in [
            (r"^(?!amq\.).*", &b"orders\xff"[..], &b"amq.gen-1"[..]),
            (r".*(?<!\.dlq)$", b"orders", b"orders.dlq"),
            (r"^(?=.*\bprod\b)\w+", b"a.prod.b", b"a.product"),
            (r"^(\w+)\.\1$", b"ab.ab", b"ab.ac"),
            (r"^(?!é)", b"e", "é".as_bytes()),
            (r"(?i)^(?!TMP)", b"work", b"tmp.1"),
        ] {
            let regex = Regex::new(pattern).unwrap();
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn a_name_that_needs_too_many_steps_does_not_match() {
        let regex = Regex::new(r"^(?:(?:a(?!x)|a(?!y))*b|a*c)").unwrap();
        assert!(regex.is_match(b"aaac"));
        assert!(!regex.is_match(format!("{}c", "a".repeat(60)).as_bytes()));
    }

    #[test]
    fn errors_name_the_real_cause() {
        assert!(Regex::new("(").unwrap_err().ends_with("unclosed group"));
        assert!(Regex::new("^(?!a").unwrap_err().contains("parenthesis"));
    }
}
