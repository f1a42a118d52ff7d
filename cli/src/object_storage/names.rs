//! Names of the backups under a prefix, and their retention. Names sort by time, and end with their [`Series`].
//!
//! Earlier releases wrote a random number in that place. The form is the same, so that they still find the newest backup. A marker
//! object for each series tells the two apart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use regex::Regex;
use time::OffsetDateTime;
use understudy_record::LogId;

static GENERATED: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^understudy-[0-9]{8}T[0-9]{6}\.[0-9]{3}Z-([0-9a-f]{8})\.backup$").expect("the pattern is a constant")
});

/// The backups of one log between two points at which it may have lost records. Only within a series does a newer backup replace
/// an older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Series(u32);

impl Series {
    /// The log's ID alone is not enough: it is kept when an empty replica is forced to be the primary.
    pub(crate) fn new(log: LogId, continuous_since: u64) -> Self {
        let bits = log.0 ^ u128::from(continuous_since);
        Self([0, 32, 64, 96].into_iter().fold(0, |folded, shift| folded ^ (bits >> shift) as u32))
    }

    /// Takes the series of a group's sets, in their order. It changes with any of them, and with their number.
    pub(crate) fn of_group(sets: Vec<Self>) -> Self {
        // FNV-1a, over words.
        Self(sets.into_iter().fold(0x811c_9dc5, |hash: u32, set| (hash ^ set.0).wrapping_mul(0x0100_0193)))
    }

    /// The series of a writer that finds this one claimed by another.
    pub(super) fn of_writer(self, writer: &str) -> Self {
        Self::of_group([self].into_iter().chain(writer.bytes().map(|byte| Self(byte.into()))).collect())
    }

    /// `None` unless the name is a generated one.
    pub(super) fn of_backup(name: &str) -> Option<Self> {
        u32::from_str_radix(&GENERATED.captures(name)?[1], 16).ok().map(Self)
    }

    pub(super) fn marker(self) -> String {
        format!("understudy-{self}.series")
    }

    /// The object that names the series' writer.
    pub(super) fn claim(self) -> String {
        format!("understudy-{self}.writer")
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// The newest backup of a series.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Newest<'a> {
    pub(super) name: &'a str,
    /// `None` stands for all backups without a marker.
    pub(super) series: Option<Series>,
    /// The number of backups in the series.
    pub(super) count: usize,
}

/// `now` is in UTC.
pub(super) fn generate(now: OffsetDateTime, series: Series) -> String {
    let (year, month, day) = (now.year(), u8::from(now.month()), now.day());
    let (hour, minute, second, milli) = now.to_hms_milli();
    format!("understudy-{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}.{milli:03}Z-{series}.backup")
}

/// Takes the names of all objects under a prefix. The newest backup comes first.
pub(super) fn newest_of_each_series<'a>(objects: impl Iterator<Item = &'a str>) -> Vec<Newest<'a>> {
    let objects: BTreeSet<&str> = objects.collect();
    let mut all = BTreeMap::new();
    for &name in objects.iter().rev() {
        let Some(series) = Series::of_backup(name) else { continue };
        let series = objects.contains(series.marker().as_str()).then_some(series);
        all.entry(series).or_insert(Newest { name, series, count: 0 }).count += 1;
    }
    let mut all: Vec<_> = all.into_values().collect();
    all.sort_by_key(|newest| std::cmp::Reverse(newest.name));
    all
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
        let name = generate(OffsetDateTime::from_unix_timestamp(1_700_000_000).unwrap(), Series(0xab));
        assert_eq!(name, "understudy-20231114T221320.000Z-000000ab.backup");
        assert_eq!(Series::of_backup(&name), Some(Series(0xab)));
        for other in [format!("{name}.keep"), format!("old-{name}"), "understudy-1.backup".into()] {
            assert_eq!(Series::of_backup(&other), None, "{other}");
        }
    }

    /// Another value would end the retention of existing backups.
    #[test]
    fn the_series_of_a_log_is_the_same_in_every_release() {
        let log = LogId(0x1000_0000_0200_0000_0030_0000_0004_0000);
        assert_eq!(Series::new(log, 5).marker(), "understudy-12340005.series");
        assert_eq!(Series::of_group(vec![Series(0x66), Series(0x6f)]), Series(0x6222_e842));
    }

    #[test]
    fn backups_without_a_marker_count_as_one_series() {
        let name = |second, series| generate(OffsetDateTime::from_unix_timestamp(second).unwrap(), Series(series));
        let objects = [name(1, 7), name(2, 8), name(3, 1), name(4, 1), Series(1).marker(), Series(2).marker()];
        assert_eq!(
            newest_of_each_series(objects.iter().map(String::as_str)),
            [
                Newest { name: &objects[3], series: Some(Series(1)), count: 2 },
                Newest { name: &objects[1], series: None, count: 2 }
            ]
        );
    }

    #[test]
    fn only_names_before_the_one_just_written_expire() {
        let expired = |written, keep| expired(["c", "a", "d", "b"].map(String::from).into(), written, keep).concat();
        assert_eq!([expired("d", 1), expired("d", 2), expired("d", 4), expired("d", 9)], ["abc", "ab", "", ""]);
        assert_eq!([expired("a", 1), expired("a", 2), expired("c", 1), expired("c", 2)], ["", "", "ab", "a"]);
    }
}
