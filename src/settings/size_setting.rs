//! Sizes in bytes, with or without a unit: `65536`, `512KiB`, `512Mi`, `2GB`.

use std::{fmt, str::FromStr};

use bytesize::{ByteSize, ParseOptions};
use roster_model::{QuotaTable, QuotaTableError};
use serde::{Deserialize, Deserializer, de};
use thiserror::Error;
use toml::Value;

pub(crate) const KIB: usize = 1 << 10;
pub(crate) const MIB: usize = 1 << 20;

/// A size is printed with the first unit that divides it.
const UNITS: [(&str, usize); 3] = [("GiB", 1 << 30), ("MiB", MIB), ("KiB", KIB)];

/// A number of bytes in a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub struct SizeSetting(pub usize);

/// A text is no [`SizeSetting`].
#[derive(Debug, Error)]
#[error(
    "`{0}` is not a size such as 512KiB; write a whole number of bytes, or of KiB, MiB, GiB, kB, \
     MB or GB"
)]
pub struct SizeError(String);

impl FromStr for SizeSetting {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // `M` is MB in Kubernetes, and MiB to a JVM.
        let size = ParseOptions::default().reject_short_units().parse(text);

        // The parser rounds fractions down, and saturates.
        size.ok()
            .filter(|size| *size < ByteSize::MAX && !text.contains('.'))
            .and_then(|size| size.as_u64().try_into().ok())
            .map(Self)
            .ok_or_else(|| SizeError(text.to_owned()))
    }
}

impl fmt::Display for SizeSetting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, factor) = UNITS
            .into_iter()
            .find(|(_, factor)| self.0 >= *factor && self.0.is_multiple_of(*factor))
            .unwrap_or(("B", 1));
        write!(out, "{}{unit}", self.0 / factor)
    }
}

impl<'de> Deserialize<'de> for SizeSetting {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = match Value::deserialize(from)? {
            Value::String(text) => text,
            Value::Integer(bytes) => bytes.to_string(),
            _ => {
                return Err(de::Error::custom(
                    "is neither a whole number of bytes nor a size such as \"512KiB\"",
                ));
            }
        };
        text.parse().map_err(de::Error::custom)
    }
}

/// A size for some namespaces, written like `shop=256MiB,*=16MiB`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageQuotaSetting(pub QuotaTable);

impl FromStr for StorageQuotaSetting {
    type Err = QuotaTableError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse_size = |size: &str| size.parse::<SizeSetting>().ok().map(|size| size.0);
        QuotaTable::parse_with(text, parse_size).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_read_with_or_without_a_unit() {
        for (text, bytes, printed) in [
            ("0", 0, "0B"),
            ("65536", 65_536, "64KiB"),
            ("7B", 7, "7B"),
            ("512KiB", 524_288, "512KiB"),
            ("3 MiB", 3_145_728, "3MiB"),
            ("1gib", 1_073_741_824, "1GiB"),
            ("512Mi", 536_870_912, "512MiB"),
            ("5KB", 5_000, "5000B"),
            ("2MB", 2_000_000, "2000000B"),
            ("1GB", 1_000_000_000, "1000000000B"),
        ] {
            let size: SizeSetting = text.parse().expect(text);
            assert_eq!(size.0, bytes, "{text}");
            assert_eq!(size.to_string(), printed);
        }
    }

    #[test]
    fn an_unclear_or_overflowing_size_is_rejected() {
        let too_large = format!("{}KiB", usize::MAX);
        for text in ["", "MiB", "-1", "1.5MiB", "5M", "5s", "五", &too_large] {
            assert!(text.parse::<SizeSetting>().is_err(), "{text}");
        }
    }
}
