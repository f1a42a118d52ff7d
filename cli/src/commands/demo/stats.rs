//! Percentiles of measured delays.

use std::time::Duration;

/// The nearest-rank percentile. With fewer than 100 values, the 99th percentile is the maximum.
pub(crate) fn percentile(sorted: &[Duration], percent: usize) -> Option<Duration> {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied()
}

pub(crate) fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let gaps: Vec<_> = (1..=200).map(Duration::from_millis).collect();
        assert_eq!(percentile(&gaps, 50), Some(Duration::from_millis(100)));
        assert_eq!(percentile(&gaps, 99), Some(Duration::from_millis(198)));
        assert_eq!(percentile(&gaps[..50], 99), Some(Duration::from_millis(50)));
        assert_eq!(percentile(&gaps[..1], 50), Some(Duration::from_millis(1)));
        assert_eq!(percentile(&[], 50), None);
    }
}
