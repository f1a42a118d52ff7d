//! Regular expressions of permissions and policies, matched against the bytes of a name.
//!
//! A pattern runs on the linear-time engine if possible. Look-around and back-references need the backtracking engine,
//! which gives up after a fixed number of steps. The name then does not match: a permission is denied and a policy does
//! not apply. Steps are counted, not timed, so all replicas agree.
//!
//! A new pattern has stricter limits than a stored one, which must keep the meaning that it had in earlier releases.

use std::sync::OnceLock;

use fancy_regex::{BytesMode, Expr};
use understudy_record::ShortStr;

use crate::bounds::{MAX_MATCH_MICROSECONDS, MAX_TEXT_BYTES};
use crate::policy::pattern_cost::{Cost, STATE_CACHE_BYTES, delegates, expands_beyond};
use crate::policy::unicode_classes::{check_unicode_classes, may_be_unicode};
use crate::work::Work;

/// The engines report neither their size nor their steps, so both are measured by raising a limit until it suffices.
/// The last size is enough for thousands of alternatives.
const SIZE_LIMITS: [usize; 4] = [4 << 10, 32 << 10, 256 << 10, 1 << 20];

/// The last is a few milliseconds, and three times the cost of a quadratic pattern on the longest name.
const STEP_LIMITS: [usize; 5] = [4, 64, 1024, 8192, 100_000];

/// A pattern needs its size for each direction of search, and a cache of states for each.
const MEMORY_PER_SIZE: usize = 6;

/// The size limits of all parts of a new backtracking pattern together.
const MAX_DELEGATED_BYTES: usize = 2 << 20;

/// Nodes of a stored pattern after the expansion of its subroutine calls, each of which may take some KiB.
const MAX_EXPANDED_NODES: usize = 5000;

const NO_RECURSION: &str = "recursion and subroutine calls are not supported";

#[derive(Debug)]
pub(crate) struct Regex {
    engine: Engine,
    cost: Cost,
    memory_bytes: usize,
}

#[derive(Debug)]
enum Engine {
    Linear(regex::bytes::Regex),
    Backtracking(Box<Backtracking>),
}

#[derive(Debug)]
struct Backtracking {
    text: String,
    mode: BytesMode,
    size_limit: usize,
    /// One for each of [`STEP_LIMITS`], compiled when it is first needed.
    programs: [OnceLock<Option<fancy_regex::Regex>>; STEP_LIMITS.len()],
}

/// A pattern that selects names from a list. It has the limits of a new permission.
#[derive(Debug)]
pub struct NameFilter(Regex);

impl Regex {
    /// Compiles a stored pattern. It matches bytes where the pattern allows it, and characters otherwise.
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        Self::compile(text, false)
    }

    pub(crate) fn is_linear(&self) -> bool {
        matches!(self.engine, Engine::Linear(_))
    }

    /// An estimate, including the caches that matching fills.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// An estimate for the most expensive name.
    pub(crate) fn worst_case_ns(&self) -> usize {
        self.cost.nanoseconds(ShortStr::MAX_BYTES, STEP_LIMITS[STEP_LIMITS.len() - 1])
    }

    /// The units of [`Work`] that compiling it took.
    pub(crate) fn compile_work(&self) -> usize {
        self.memory_bytes / 256
    }

    pub(crate) fn is_match(&self, name: &[u8], work: &Work) -> bool {
        self.try_match(name, work).unwrap_or(false)
    }

    /// `None` if the backtracking engine gives up. Adds one unit to `work` for each estimated microsecond.
    pub(crate) fn try_match(&self, name: &[u8], work: &Work) -> Option<bool> {
        let count = |steps| work.add(self.cost.nanoseconds(name.len(), steps) / 1000);
        match &self.engine {
            Engine::Linear(regex) => {
                count(0);
                Some(regex.is_match(name))
            }
            Engine::Backtracking(engine) => engine.programs.iter().zip(STEP_LIMITS).find_map(|(program, steps)| {
                count(steps);
                let build = || {
                    work.add(self.compile_work());
                    build_backtracking(&engine.text, engine.mode, engine.size_limit, steps).ok()
                };
                program.get_or_init(build).as_ref()?.is_match(name).ok()
            }),
        }
    }

    fn compile(text: &str, is_new: bool) -> Result<Self, String> {
        let tree = Expr::parse_tree(text).map(|tree| tree.expr).map_err(|error| error.to_string());
        if is_new && may_be_unicode(text) {
            check_unicode_classes(text)?;
        }
        let linear = build_linear(text, false).or_else(|error| match error {
            regex::Error::CompiledTooBig(_) => Err(error),
            _ => build_linear(text, true),
        });
        match linear {
            Ok((regex, size, unicode)) => {
                let (cost, needs_cache) = Cost::linear(tree.as_ref().ok(), text, unicode);
                let memory_bytes = MEMORY_PER_SIZE * size + if needs_cache { STATE_CACHE_BYTES } else { 0 };
                Self { engine: Engine::Linear(regex), cost, memory_bytes }.limited(is_new)
            }
            // The linear engine has no error codes. It rejects look-around and back-references with this text.
            Err(error) if error.to_string().ends_with("not supported") => Self::backtracking(text, &tree?, is_new),
            Err(_) if tree.is_ok_and(|tree| has_calls(&tree)) => Err(NO_RECURSION.to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn backtracking(text: &str, tree: &Expr, is_new: bool) -> Result<Self, String> {
        if has_calls(tree) && (is_new || expands_beyond(tree, MAX_EXPANDED_NODES)) {
            return Err(NO_RECURSION.to_owned());
        }
        let (cost, parts) = (Cost::backtracking(tree), 1 + delegates(tree));
        if is_new {
            check_time(cost.nanoseconds(ShortStr::MAX_BYTES, STEP_LIMITS[STEP_LIMITS.len() - 1]))?;
        }
        let mut cause = "the pattern has too many classes and look-arounds".to_owned();
        let unicode = (!is_new || may_be_unicode(text)).then_some(BytesMode::UnicodeBytes);
        for mode in [BytesMode::Ascii].into_iter().chain(unicode) {
            for size_limit in SIZE_LIMITS.into_iter().filter(|size| !is_new || size * parts <= MAX_DELEGATED_BYTES) {
                match build_backtracking(text, mode, size_limit, STEP_LIMITS[0]) {
                    Ok(first) => {
                        let programs = [const { OnceLock::new() }; STEP_LIMITS.len()];
                        _ = programs[0].set(Some(first));
                        let engine = Box::new(Backtracking { text: text.to_owned(), mode, size_limit, programs });
                        let memory_bytes = MEMORY_PER_SIZE * size_limit * parts;
                        return Ok(Self { engine: Engine::Backtracking(engine), cost, memory_bytes });
                    }
                    Err(error) => cause = error.to_string(),
                }
            }
        }
        Err(cause)
    }

    fn limited(self, is_new: bool) -> Result<Self, String> {
        if is_new { check_time(self.worst_case_ns()).map(|()| self) } else { Ok(self) }
    }
}

impl NameFilter {
    /// `text` is in the stored syntax.
    ///
    /// # Errors
    /// If it is invalid, or exceeds a limit.
    pub fn new(text: &str) -> Result<Self, String> {
        if text.len() > MAX_TEXT_BYTES {
            return Err(format!("the pattern is longer than {MAX_TEXT_BYTES} bytes"));
        }
        Regex::compile(text, true).map(Self).map_err(|error| pattern_error(&error).to_owned())
    }

    /// An estimate, including the caches that matching fills.
    pub fn memory_bytes(&self) -> usize {
        self.0.memory_bytes
    }

    /// Whether the name matches, and the estimated microseconds that this took. `None` if the engine gave up.
    pub fn matches(&self, name: &[u8]) -> Option<(bool, usize)> {
        let work = Work::default();
        self.0.try_match(name, &work).map(|is_match| (is_match, work.units()))
    }
}

/// Checks a pattern in the stored syntax before it is set. This can take some tens of milliseconds.
///
/// # Errors
/// If it is invalid, or exceeds a limit for new patterns.
pub(crate) fn check_new_pattern(text: &str) -> Result<(), String> {
    NameFilter::new(text).map(drop)
}

/// Extracts the cause from a regex error. The preceding lines draw the pattern, which does not fit a one-line message.
pub(crate) fn pattern_error(error: &str) -> &str {
    error.rsplit_once("\nerror: ").map_or(error, |(_, cause)| cause)
}

/// Also returns the size limit that sufficed, and `unicode`.
fn build_linear(text: &str, unicode: bool) -> Result<(regex::bytes::Regex, usize, bool), regex::Error> {
    let build = |size| {
        let regex = regex::bytes::RegexBuilder::new(text)
            .unicode(unicode)
            .size_limit(size)
            .dfa_size_limit(STATE_CACHE_BYTES.max(2 * size))
            .build();
        regex.map(|regex| (regex, size, unicode))
    };
    SIZE_LIMITS[1..].iter().fold(build(SIZE_LIMITS[0]), |built, size| match built {
        Err(regex::Error::CompiledTooBig(_)) => build(*size),
        built => built,
    })
}

fn build_backtracking(
    text: &str,
    mode: BytesMode,
    size: usize,
    steps: usize,
) -> fancy_regex::Result<fancy_regex::Regex> {
    fancy_regex::RegexBuilder::new(text).bytes_mode(mode).backtrack_limit(steps).delegate_size_limit(size).build()
}

fn has_calls(tree: &Expr) -> bool {
    tree.has_descendant_or_self(|it| matches!(it, Expr::SubroutineCall(_)))
}

fn check_time(nanoseconds: usize) -> Result<(), String> {
    if nanoseconds / 1000 <= MAX_MATCH_MICROSECONDS {
        return Ok(());
    }
    Err(format!(
        "the pattern may take too long to match one name (the limit is {} ms); start it with ^, and use fewer repetitions \
         before its look-arounds",
        MAX_MATCH_MICROSECONDS / 1000
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_match(regex: &Regex, name: &[u8]) -> bool {
        regex.is_match(name, &Work::default())
    }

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
            assert!(is_match(&regex, matching) && !is_match(&regex, other), "{pattern}");
        }
    }

    #[test]
    fn a_name_that_needs_too_many_steps_does_not_match() {
        let regex = Regex::new(r"^(?:(?:a(?!x)|a(?!y))*b|a*c)").unwrap();
        assert!(is_match(&regex, b"aaac"));
        assert!(!is_match(&regex, format!("{}c", "a".repeat(60)).as_bytes()));
    }

    #[test]
    fn errors_name_the_real_cause() {
        assert!(Regex::new("(").unwrap_err().ends_with("unclosed group"));
        assert!(Regex::new("^(?!a").unwrap_err().contains("parenthesis"));
    }

    #[test]
    fn a_stored_pattern_that_expands_without_bound_is_not_compiled() {
        assert!(Regex::new(r"(?=a)(a\g<1>?\g<1>?\g<1>?)").unwrap_err().contains("recursion"));
        assert!(is_match(&Regex::new(r"^(?=a)(a\g<1>?b)$").unwrap(), b"aabb"));
    }

    #[test]
    fn new_patterns_have_limits() {
        for text in [
            r"^(?!amq\.).*",
            r".*(?<!\.dlq)$",
            r"^((?!dlq).)*$",
            r"^(?!.*(dlq|retry)).*",
            r"^(?=.*\bprod\b)(?=.*eu)\w+",
            r".*\.orders\..*(?<!\.dlq)$",
            r"^([\w-]+\.?)+(?<=\.dlq)$",
            r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}",
            r"(?i)^[é\w]+$",
            &format!(r"(?u)[a{}]", r"\W".repeat(127)),
            &(0..200).map(|number| format!("^é[ab]{number}$")).collect::<Vec<_>>().join("|"),
            &(0..400).map(|number| format!("^q{number}$")).collect::<Vec<_>>().join("|"),
        ] {
            assert_eq!(check_new_pattern(text), Ok(()), "{text}");
        }
        for (text, cause) in [
            (r"^(?=a)(a\g<1>?b)$".to_owned(), "recursion"),
            (format!("(a|a)*{}x(?!y)", "(?=.*)".repeat(50)), "too long to match"),
            (r"(?:(?:(?=a)b?){9999}){9999}".to_owned(), "too long to match"),
            (r"(?=a)\w{999}".repeat(200), "too long to match"),
            (format!("(?i){}", r"[\x{1}-\x{10FFFF}]".repeat(2)), "ignores case"),
            (format!("(?iu)[{}]", r"[\s\S]".repeat(670)), "ignores case"),
            (format!("(?i)é[a{}]", r"~~\S".repeat(670)), "ignores case"),
            (format!("(?x)( ?iu){}", r"[\s\S]".repeat(20)), "ignores case"),
            (format!(r"(?i){}\pL", r"[\s\S]".repeat(20)), "ignores case"),
            (format!(r"(?u)[a{}]\w", r"\W".repeat(2000)), "the limit is 128"),
            (format!(r"(?u)(?=a)[a{}]", r"\W".repeat(128)), "the limit is 128"),
            (format!("[a{}]", r"\PL".repeat(500)), "the limit is 128"),
            (format!(r"(?u)[\w{}]", "[a]".repeat(1300)), "the limit is 128"),
            (format!(r"(?u){}\w", r"\W|".repeat(1300)), "the limit is 128"),
            ("a".repeat(5000), "longer than 4096 bytes"),
        ] {
            let error = check_new_pattern(&text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn matching_counts_as_work_by_the_steps_that_it_takes() {
        let regex = Regex::new(r"^([\w-]+\.?)+(?<=\.dlq)$").unwrap();
        let cost = |name: &str| {
            let work = Work::default();
            regex.is_match(name.as_bytes(), &work);
            work.units()
        };
        assert!(cost("orders.eu-west.tenant-000001.invoices") > 5000);
        assert!(cost("orders.eu-west.tenant-000001.dlq") < 20);
    }

    #[test]
    fn a_wide_pattern_is_expensive_only_if_its_states_overflow_the_cache() {
        let nanoseconds = |text: &str| Regex::new(text).unwrap().worst_case_ns();
        assert!(nanoseconds(r".*[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}") < 1000);
        assert!(nanoseconds(r"^\w+\.\w+\.\w+\.\w+\.\w+\.(dlq|retry)$") < 1000);
        assert!(nanoseconds("a[ab]{30}c") > 50_000);
        assert!(nanoseconds(&r"\.?".repeat(1000)) > 1_000_000);
    }
}
