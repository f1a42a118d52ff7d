//! The schedule of a CA rotation that an administrator requests, with an annotation on the CA's Secret. Pure.
//!
//! There are three steps: trust a new CA, issue from it, and stop trusting the old one. The annotation's value is the time
//! between them, in which the files must reach every pod.

use time::Duration;

use super::Prepared;

pub(super) const ROTATE_ANNOTATION: &str = "understudy.dev/rotate";
/// When the last step is due.
pub(super) const RETIRE_AFTER_ANNOTATION: &str = "understudy.dev/retire-authority-after";
pub(super) const DONE: &str = "done";
const REFUSED: &str = "refused: give the time between the steps, from 2m to 720h";

/// A kubelet refreshes a Secret volume about once a minute, and may have cached the Secret for another.
const MIN_INTERVAL: Duration = Duration::minutes(2);
const MAX_INTERVAL: Duration = Duration::hours(720);

/// The interval of a request, or else the value that the annotation is to have.
pub(super) fn interval(value: &str) -> Result<Duration, &'static str> {
    let in_unit = |suffix: char, unit: Duration| Some(unit * value.strip_suffix(suffix)?.parse::<u16>().ok()?);
    let interval: Option<Duration> = in_unit('m', Duration::MINUTE).or_else(|| in_unit('h', Duration::HOUR));
    interval.filter(|it| (MIN_INTERVAL..=MAX_INTERVAL).contains(it)).ok_or(if value == DONE { DONE } else { REFUSED })
}

pub(crate) fn is_under_way(objects: &[Prepared]) -> bool {
    let mut requests = objects.iter().filter_map(|it| it.value["metadata"]["annotations"][ROTATE_ANNOTATION].as_str());
    requests.any(|value| interval(value).is_ok())
}
