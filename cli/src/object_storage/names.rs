//! Names of the backups under a prefix, and their retention. Names sort by time.

use std::sync::LazyLock;

use regex::Regex;
use time::OffsetDateTime;

static GENERATED: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^understudy-[0-9]{8}T[0-9]{6}\.[0-9]{3}Z-[0-9a-f]{8}\.backup$").expect("the pattern is a constant")
});

/// `now` is in UTC. `random` separates backups that start at the same time.
pub(super) fn generate(now: OffsetDateTime, random: u32) -> String {
    let (year, month, day) = (now.year(), u8::from(now.month()), now.day());
    let (hour, minute, second, milli) = now.to_hms_milli();
    format!("understudy-{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}.{milli:03}Z-{random:08x}.backup")
}

pub(super) fn is_generated(name: &str) -> bool {
    GENERATED.is_match(name)
}

/// The names to delete so that `written` and the `keep - 1` before it remain, oldest first. Later names, from a concurrent
/// backup or a wrong clock, are neither deleted nor counted.
pub(super) fn expired(mut names: Vec<String>, written: &str, keep: u32) -> Vec<String> {
    names.retain(|name| name.as_str() < written);
    names.sort();
    names.truncate(names.len().saturating_sub(keep.saturating_sub(1) as usize));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_generated_names_are_recognized() {
        let name = generate(OffsetDateTime::from_unix_timestamp(1_700_000_000).unwrap(), 0xab);
        assert_eq!(name, "understudy-20231114T221320.000Z-000000ab.backup");
        assert!(is_generated(&name));
        for other in [format!("{name}.keep"), format!("old-{name}"), "understudy-1.backup".into()] {
            assert!(!is_generated(&other), "{other}");
        }
    }

    #[test]
    fn only_names_before_the_one_just_written_expire() {
        let expired = |written, keep| expired(["c", "a", "d", "b"].map(String::from).into(), written, keep).concat();
        assert_eq!([expired("d", 1), expired("d", 2), expired("d", 4), expired("d", 9)], ["abc", "ab", "", ""]);
        assert_eq!([expired("a", 1), expired("a", 2), expired("c", 1), expired("c", 2)], ["", "", "ab", "a"]);
    }
}
