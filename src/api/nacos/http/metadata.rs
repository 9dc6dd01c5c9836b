//! Parses the parameter `metadata`: a flat JSON object, or pairs `k=v,k2=v2` (Nacos
//! `UtilsAndCommons.parseMetadata`).

use compact_str::CompactString;
use roster_model::Metadata;
use serde_json::{Map, Value};

use crate::nacos::http::NacosError;

/// Parses metadata that is a flat JSON object or pairs `k=v,k2=v2`. An empty text and `null` give
/// no entries. Fails if the text is malformed, or if the metadata takes more than `max_bytes`
/// bytes.
pub(super) fn parse(given: &str, max_bytes: usize) -> Result<Metadata, NacosError> {
    let pairs = match given {
        "" | "null" => Some(Metadata::default()),
        _ => object(given).or_else(|| pairs(given)),
    };
    let metadata = pairs.ok_or_else(|| NacosError::metadata(given))?;
    metadata.check_length(max_bytes)?;
    Ok(metadata)
}

/// Parses a flat JSON object. Numbers and booleans become strings, and nulls are dropped. `None`
/// for anything else.
fn object(given: &str) -> Option<Metadata> {
    let members: Map<String, Value> = serde_json::from_str(given).ok()?;
    let texts = members.into_iter().filter_map(|(key, value)| match value {
        // Clients cannot read metadata without a value.
        Value::Null => None,
        Value::Bool(value) => Some(Some((key, value.to_string()))),
        Value::Number(value) => Some(Some((key, value.to_string()))),
        Value::String(value) => Some(Some((key, value))),
        Value::Array(_) | Value::Object(_) => Some(None),
    });
    let texts: Option<Vec<(String, String)>> = texts.collect();
    Some(
        texts?
            .into_iter()
            .map(|(key, value)| (CompactString::from(key), CompactString::from(value)))
            .collect(),
    )
}

/// Parses `k=v,k2=v2`. `None` if a pair has no value or a second `=`.
fn pairs(given: &str) -> Option<Metadata> {
    let pair = |pair: &str| {
        let (key, value) = pair.split_once('=')?;
        let flat = !value.is_empty() && !value.contains('=');
        flat.then(|| (CompactString::from(key), CompactString::from(value)))
    };
    let pairs: Option<Vec<_>> = given.split(',').map(pair).collect();
    Some(pairs?.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(given: &str) -> String {
        parse(given, 100).map_or_else(
            |_| "rejected".to_owned(),
            |metadata| {
                metadata
                    .iter()
                    .map(|(key, value)| format!("[{key}|{value}]"))
                    .collect()
            },
        )
    }

    #[test]
    fn metadata_may_be_json_or_pairs() {
        for (given, read) in [
            ("", ""),
            ("null", ""),
            ("{}", ""),
            (r#"{"a":"b","n":1,"t":true,"x":null}"#, "[a|b][n|1][t|true]"),
            (r#"{"a":"1","a":"2"}"#, "[a|2]"),
            ("a=b,c=d", "[a|b][c|d]"),
            (" a = b ", "[ a | b ]"),
            ("=b", "[|b]"),
        ] {
            assert_eq!(shown(given), read, "{given}");
        }
    }

    #[test]
    fn nested_or_broken_metadata_is_rejected() {
        for given in [
            "a",
            "a=",
            "a=b=c",
            "a=b,c",
            r#"{"a":{"b":"c"}}"#,
            r#"{"a":[1]}"#,
            r#"["a"]"#,
            r#"{"a":"b""#,
        ] {
            assert_eq!(shown(given), "rejected", "{given}");
        }
    }
}
