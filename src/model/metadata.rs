//! Labels of instances and services.

use std::collections::{BTreeMap, BTreeSet};

use compact_str::CompactString;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ParamError;

/// Pairs of key and value, sorted by key, because the old Python client compares instances as text.
///
/// Kept as one text, because a registry has millions of short labels: each key and each value after
/// its length. A length is written in digits of 64, the lowest first, as characters below 128. All
/// digits but the last have 64 added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata(Box<str>);

/// Appends a key or value after its length, in the packed format of [`Metadata`].
fn write(text: &mut String, part: &str) {
    let mut length = part.len();
    while length >= 64 {
        text.push(char::from((64 + length % 64) as u8));
        length /= 64;
    }
    text.push(char::from(length as u8));
    text.push_str(part);
}

/// Takes the next key or value from the front of packed metadata. `None` at the end.
#[inline]
fn read<'a>(text: &mut &'a str) -> Option<&'a str> {
    let (digits, length) = match *text.as_bytes().first()? {
        digit @ ..64 => (1, usize::from(digit)),
        _ => {
            let digits = text.bytes().position(|digit| digit < 64)? + 1;
            (
                digits,
                text.bytes()
                    .take(digits)
                    .rev()
                    .fold(0, |length, digit| length * 64 + usize::from(digit % 64)),
            )
        }
    };
    let (part, rest) = text[digits..].split_at(length);
    *text = rest;
    Some(part)
}

impl Metadata {
    /// The value of `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter()
            .find(|(candidate, _)| *candidate == key)
            .map(|(_, value)| value)
    }

    /// The value of `key` if it has only decimal digits, as Nacos reads the `preserved.*` keys. A
    /// number above `i64::MAX` becomes `i64::MAX`, because clients read it as a signed 64-bit
    /// number.
    pub(crate) fn number(&self, key: &str) -> Option<u64> {
        let text = self.get(key)?;
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        digits.then(|| text.parse().unwrap_or(i64::MAX) as u64)
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> usize {
        self.iter()
            .map(|(key, value)| key.len() + value.len())
            .sum()
    }

    /// The heap bytes of the packed pairs. Unlike [`Self::bytes`], this includes their length
    /// prefixes.
    pub fn kept_bytes(&self) -> usize {
        self.0.len()
    }

    /// Rejects metadata of more than `max_bytes` bytes.
    pub fn check_length(&self, max_bytes: usize) -> Result<(), ParamError> {
        if self.bytes() > max_bytes {
            Err(ParamError::Length("Metadata", max_bytes))
        } else {
            Ok(())
        }
    }

    /// All pairs, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut rest = &*self.0;
        std::iter::from_fn(move || read(&mut rest).zip(read(&mut rest)))
    }

    /// A copy of the entries, for a response.
    pub fn to_map(&self) -> std::collections::BTreeMap<CompactString, CompactString> {
        self.iter()
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    /// A copy with the pairs of `over` added. They replace pairs with the same key.
    pub fn merged(&self, over: &Self) -> Self {
        Self::from_pairs(self.iter().chain(over.iter()).collect())
    }

    /// A copy in which `key` is set to `value`.
    pub fn with(&self, key: &str, value: &str) -> Self {
        Self::from_pairs(self.iter().chain([(key, value)]).collect())
    }

    /// These pairs without the keys of `others`.
    pub(crate) fn without(&self, others: &Self) -> Self {
        let removed: BTreeSet<&str> = others.iter().map(|(key, _)| key).collect();
        Self::from_pairs(
            self.iter()
                .filter(|(key, _)| !removed.contains(key))
                .collect(),
        )
    }

    /// Whether there is no pair.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Builds metadata from pairs in any order. If a key repeats, its last value wins.
    pub fn from_pairs(mut pairs: Vec<(&str, &str)>) -> Self {
        // The last value of a key wins, as in JSON. The sort is stable.
        pairs.sort_by_key(|(key, _)| *key);
        let mut text = String::with_capacity(
            pairs
                .iter()
                .map(|(key, value)| 2 + key.len() + value.len())
                .sum(),
        );
        for (at, (key, value)) in pairs.iter().enumerate() {
            if pairs.get(at + 1).is_none_or(|(next, _)| next != key) {
                write(&mut text, key);
                write(&mut text, value);
            }
        }
        Self(text.into())
    }
}

impl FromIterator<(CompactString, CompactString)> for Metadata {
    fn from_iter<T: IntoIterator<Item = (CompactString, CompactString)>>(pairs: T) -> Self {
        let pairs: Vec<_> = pairs.into_iter().collect();
        Self::from_pairs(
            pairs
                .iter()
                .map(|(key, value)| (key.as_str(), value.as_str()))
                .collect(),
        )
    }
}

impl Serialize for Metadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Metadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(Self::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata(pairs: &[(&str, &str)]) -> Metadata {
        pairs
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect()
    }

    #[test]
    fn order_of_arrival_does_not_matter() {
        assert_eq!(
            metadata(&[("b", "2"), ("a", "1")]),
            metadata(&[("a", "1"), ("b", "2")])
        );
    }

    #[test]
    fn pairs_of_any_length_come_out_as_they_went_in() {
        let texts: Vec<String> = [0, 1, 63, 64, 65, 4_095, 4_096, 300_000]
            .into_iter()
            .map(|length| "é\0".repeat(length / 3 + 1))
            .collect();
        let pairs: Vec<(&str, &str)> = texts
            .iter()
            .zip(texts.iter().rev())
            .map(|(key, value)| (&**key, &**value))
            .chain([("", "")])
            .collect();
        let mut expected = pairs.clone();
        expected.sort_unstable();
        expected.dedup_by_key(|(key, _)| *key);
        assert!(metadata(&pairs).iter().eq(expected));
    }

    #[test]
    fn the_last_of_two_values_stands() {
        assert_eq!(
            metadata(&[("a", "1"), ("b", "x"), ("a", "2")]).get("a"),
            Some("2")
        );
    }

    #[test]
    fn all_pairs_together_are_limited() {
        let all = metadata(&[("k", "v"), ("é", "12")]);
        assert_eq!(all.bytes(), 6);
        assert!(all.check_length(6).is_ok() && all.check_length(5).is_err());
    }

    #[test]
    fn numbers_are_plain_digits() {
        let values = metadata(&[
            ("n", "15000"),
            ("signed", "-1"),
            ("empty", ""),
            ("huge", "99999999999999999999999"),
        ]);
        assert_eq!(values.number("n"), Some(15_000));
        assert_eq!(values.number("signed"), None);
        assert_eq!(values.number("empty"), None);
        assert_eq!(values.number("huge"), Some(i64::MAX as u64));
        assert_eq!(values.number("absent"), None);
    }
}
