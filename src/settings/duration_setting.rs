//! Durations with a unit: `100ms`, `5s`, `1m 30s`.

use std::{fmt, ops::RangeInclusive, str::FromStr, time::Duration};

use serde::{Deserialize, Deserializer, de};
use thiserror::Error;

/// A duration in a setting: a year at most, so that no sum of times overflows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub struct DurationSetting(pub Duration);

const YEAR: Duration = Duration::from_secs(366 * 24 * 3_600);

/// For intervals and timeouts.
pub(crate) const POSITIVE: RangeInclusive<DurationSetting> = millis(1)..=millis(24 * 3_600_000);
/// For times during which requests or other nodes wait.
pub(crate) const SHORT: RangeInclusive<DurationSetting> = millis(0)..=millis(600_000);
/// For both.
pub(crate) const SHORT_POSITIVE: RangeInclusive<DurationSetting> = *POSITIVE.start()..=*SHORT.end();

const fn millis(millis: u64) -> DurationSetting {
    DurationSetting(Duration::from_millis(millis))
}

/// A text is no [`DurationSetting`].
#[derive(Debug, Error)]
pub enum DurationError {
    /// It is no duration.
    #[error(transparent)]
    Syntax(#[from] humantime::DurationError),
    /// It is too long.
    #[error("must be at most a year")]
    TooLong,
}

impl FromStr for DurationSetting {
    type Err = DurationError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let duration = humantime::parse_duration(text)?;
        if duration > YEAR {
            Err(DurationError::TooLong)
        } else {
            Ok(Self(duration))
        }
    }
}

impl fmt::Display for DurationSetting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.0).fmt(out)
    }
}

impl<'de> Deserialize<'de> for DurationSetting {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(|fault| {
            de::Error::custom(format!(
                "`{text}` is not a duration such as 100ms or 5s: {fault}"
            ))
        })
    }
}
