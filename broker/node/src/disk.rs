//! When a replica's disk alarm is raised and cleared. `primary::allowance` turns the alarms into room for new records.

use understudy_record::Shortage;

/// The disk alarm after a measurement of `free` bytes. It clears only a fifth above the watermark, so that publishers are not
/// blocked and unblocked with every message.
///
/// The journal's writer must measure before it reports a batch as durable, at least once per 32nd of the watermark. The
/// primary then hears of an alarm no later than of the writes that caused it.
pub fn disk_alarm(before: Option<Shortage>, free: u64, watermark: u64) -> Option<Shortage> {
    let now = Shortage { bytes: free, watermark };
    match before {
        None => (free < watermark).then_some(now),
        Some(_) if free >= watermark.saturating_add(watermark / 5) => None,
        // Report a crossing of half the watermark: down to there, consumers may still publish.
        Some(held) => Some(if held.is_below_half() == now.is_below_half() { held } else { now }),
    }
}
