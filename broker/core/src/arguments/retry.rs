//! The settings for delayed retry, and the delay that they give. Each is a policy key, or an argument with the prefix `x-`.

use std::hash::{DefaultHasher, Hash, Hasher};

use understudy_protocol::FieldValue;

pub(crate) const TYPE: &str = "x-delayed-retry-type";
pub(crate) const MIN: &str = "x-delayed-retry-min";
pub(crate) const MAX: &str = "x-delayed-retry-max";
pub(crate) const MULTIPLIER: &str = "x-delayed-retry-multiplier";
pub(crate) const JITTER: &str = "x-delayed-retry-jitter";

/// Seven days.
pub(crate) const MAX_DELAY_MS: u64 = 7 * 24 * 3600 * 1000;

const MAX_MULTIPLIER: f64 = 100.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetryRules {
    delayed: Delayed,
    min_ms: u64,
    max_ms: u64,
    /// In thousandths, like the jitter. Without it, the delay grows linearly.
    multiplier: Option<u32>,
    jitter: u32,
}

/// Which requeues wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delayed {
    Failed,
    Returned,
    All,
    /// No type is set, as in LavinMQ. A `basic.nack` is then a failure, as it is without retry.
    Counted,
}

impl RetryRules {
    /// `None` if retry is disabled. Earlier releases stored any value, so invalid ones are ignored.
    pub(crate) fn of<'a>(setting: impl Fn(&'static str) -> Option<&'a FieldValue>) -> Option<Self> {
        let min_ms: u64 = delay(setting(MIN)?).ok().filter(|ms| *ms > 0)?;
        let delayed: Delayed = setting(TYPE).map_or(Some(Delayed::Counted), |it| kind(it).ok()?)?;
        let multiplier: Option<u32> = setting(MULTIPLIER).and_then(|it| multiplier(it).ok());
        let is_fixed: bool = delayed != Delayed::Counted && multiplier.is_none();
        let max_ms: Option<u64> = setting(MAX).and_then(|it| delay(it).ok());
        Some(Self {
            delayed,
            min_ms,
            max_ms: max_ms.unwrap_or(if is_fixed { min_ms } else { MAX_DELAY_MS }).max(min_ms),
            multiplier,
            jitter: setting(JITTER).and_then(|it| jitter(it).ok()).unwrap_or(0),
        })
    }

    /// Whether a return differs from a failure.
    pub(crate) fn has_returns(self) -> bool {
        self.delayed != Delayed::Counted
    }

    pub(crate) fn delays_failures(self) -> bool {
        self.delayed != Delayed::Returned
    }

    /// `None` if this kind of requeue does not wait. `seed` chooses the jitter, which only lengthens the delay.
    pub(crate) fn delay_ms(self, is_failure: bool, failures: u32, seed: impl Hash) -> Option<u64> {
        let waits: bool = match self.delayed {
            Delayed::Failed | Delayed::Counted => is_failure,
            Delayed::Returned => !is_failure,
            Delayed::All => true,
        };
        let failures: f64 = failures.max(1).into();
        let factor: f64 = self.multiplier.map_or(failures, |it| (f64::from(it) / 1000.0).powf(failures - 1.0));
        let delay_ms: u64 = ((self.min_ms as f64 * factor).round() as u64).clamp(self.min_ms, self.max_ms);
        let mut hasher = DefaultHasher::new();
        seed.hash(&mut hasher);
        waits.then(|| (delay_ms + hasher.finish() % (delay_ms * u64::from(self.jitter) / 1000 + 1)).min(MAX_DELAY_MS))
    }
}

/// Checks the value of the argument `name`. An error says what is allowed. `None` if it is not one of the retry arguments.
pub(crate) fn check(name: &str, value: &FieldValue) -> Option<Result<(), String>> {
    Some(match name {
        TYPE => kind(value).map(drop),
        MIN | MAX => delay(value).map(drop),
        MULTIPLIER => multiplier(value).map(drop),
        JITTER => jitter(value).map(drop),
        _ => return None,
    })
}

fn kind(value: &FieldValue) -> Result<Option<Delayed>, String> {
    match value.as_str() {
        Some("disabled") => Ok(None),
        Some("failed") => Ok(Some(Delayed::Failed)),
        Some("returned") => Ok(Some(Delayed::Returned)),
        Some("all") => Ok(Some(Delayed::All)),
        _ => Err("use disabled, failed, returned or all".to_owned()),
    }
}

fn delay(value: &FieldValue) -> Result<u64, String> {
    let valid = value.as_int().and_then(|ms| u64::try_from(ms).ok()).filter(|ms| *ms <= MAX_DELAY_MS);
    valid.ok_or_else(|| format!("use a whole number of milliseconds from 0 to {MAX_DELAY_MS} (7 days)"))
}

fn multiplier(value: &FieldValue) -> Result<u32, String> {
    thousandths(value, 1.0, MAX_MULTIPLIER)
}

fn jitter(value: &FieldValue) -> Result<u32, String> {
    thousandths(value, 0.0, 1.0)
}

fn thousandths(value: &FieldValue, least: f64, most: f64) -> Result<u32, String> {
    let number: Option<f64> = match *value {
        FieldValue::F32(number) => Some(number.into()),
        FieldValue::F64(number) => Some(number),
        FieldValue::Decimal { scale, value } => Some(f64::from(value) / 10_f64.powi(scale.into())),
        // Some clients cannot send a fraction otherwise.
        _ if let Some(text) = value.as_str() => text.parse().ok(),
        _ => value.as_int().map(|number| number as f64),
    };
    let valid: Option<f64> = number.filter(|number| (least..=most).contains(number));
    valid.map(|number| (number * 1000.0).round() as u32).ok_or_else(|| format!("use a number from {least} to {most}"))
}

#[cfg(test)]
mod tests {
    use understudy_protocol::FieldTable;

    use super::*;

    fn delays(table: &FieldTable) -> Option<Vec<u64>> {
        let rules = RetryRules::of(|name| table.get(name))?;
        [1, 2, 3, 4, u32::MAX].into_iter().map(|failures| rules.delay_ms(true, failures, 0)).collect()
    }

    #[test]
    fn the_delay_is_fixed_linear_or_exponential() {
        let typed = || FieldTable::new().with(TYPE, "failed").with(MIN, 100);
        assert_eq!(delays(&typed()).unwrap(), [100; 5]);
        assert_eq!(delays(&typed().with(MAX, 350)).unwrap(), [100, 200, 300, 350, 350]);
        assert_eq!(delays(&typed().with(MAX, 5)).unwrap(), [100; 5]);
        assert_eq!(delays(&typed().with(MULTIPLIER, 1.5)).unwrap(), [100, 150, 225, 338, MAX_DELAY_MS]);
        assert_eq!(delays(&FieldTable::new().with(MIN, 100)).unwrap(), [100, 200, 300, 400, MAX_DELAY_MS]);
    }

    #[test]
    fn retry_is_disabled_without_a_valid_type_and_minimum() {
        for (kind, min) in [("disabled", 100), ("sometimes", 100), ("all", 0), ("all", -1)] {
            assert_eq!(delays(&FieldTable::new().with(TYPE, kind).with(MIN, min)), None, "{kind} {min}");
        }
    }

    #[test]
    fn jitter_spreads_the_delay_upwards() {
        let table = FieldTable::new().with(TYPE, "all").with(MIN, 1000).with(JITTER, "0.25");
        let rules = RetryRules::of(|name| table.get(name)).unwrap();
        let delays = || (0..5000).map(|seed| rules.delay_ms(true, 1, seed).unwrap());
        assert_eq!((delays().min(), delays().max()), (Some(1000), Some(1250)));
    }
}
