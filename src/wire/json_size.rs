//! Estimates how much memory a JSON text takes once it is parsed, without parsing it.
//!
//! The length of a text says little about that: the 8 bytes `{"a":0},` become a node of a map with
//! room for eleven members.

use roster_model::limits;

/// A `serde_json::Map` with at most eleven members.
const MAP_BYTES: usize = 640;
/// A list of at most four `serde_json::Value`s.
const LIST_BYTES: usize = 128;
/// A further key or value, in a collection that is half full.
const VALUE_BYTES: usize = 64;
/// An instance or a config in the list of a gRPC request, before and after its validation.
const ENTRY_BYTES: usize = 256;

/// The number of parts of a JSON text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JsonSize {
    objects: usize,
    arrays: usize,
    /// The commas and colons.
    separators: usize,
}

impl JsonSize {
    /// Counts the parts of `json`, without allocating. If it is malformed, the count still includes
    /// all that a parser reads before it fails.
    pub fn of(json: &[u8]) -> Self {
        let mut size = Self::default();
        let mut is_in_string = false;
        let mut is_escaped = false;
        for byte in json {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'"' => is_in_string = !is_in_string,
                b'\\' if is_in_string => is_escaped = true,
                _ if is_in_string => {}
                b'{' => size.objects += 1,
                b'[' => size.arrays += 1,
                b',' | b':' => size.separators += 1,
                _ => {}
            }
        }
        size
    }

    /// The number of objects and arrays.
    pub fn containers(self) -> usize {
        self.objects + self.arrays
    }

    /// The bytes of the text as a `serde_json::Value`, without those of its strings.
    pub fn tree_bytes(self) -> usize {
        (self.objects.saturating_mul(MAP_BYTES))
            .saturating_add(self.arrays.saturating_mul(LIST_BYTES))
            .saturating_add(self.separators.saturating_mul(VALUE_BYTES))
    }

    /// The bytes of the text as a [`crate::Request`], without those of its strings. The decoder
    /// stops at a list or a map with more than [`limits::BATCH`] entries.
    pub fn request_bytes(self) -> usize {
        self.objects.min(limits::BATCH) * ENTRY_BYTES
            + self.separators.min(limits::BATCH) * VALUE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_outside_of_strings_counts() {
        let size = JsonSize::of(br#"{"a":"{[,:\"{","b\\":[{},{}]}"#);
        let expected = JsonSize {
            objects: 3,
            arrays: 1,
            separators: 4,
        };
        assert_eq!(size, expected);
    }

    #[test]
    fn the_longest_plan_fits_but_as_many_bytes_of_tiny_objects_do_not() {
        let step = r#"{"method":"POST","path":"/roster/v1/configs/content","input":{"namespace":"a",
            "group":"b","dataId":"c","content":"{[]}","format":"json","message":"","betaIps":"",
            "tag":"","skipCheck":false,"overwrite":false,"baseRevision":1,"expectedMd5":null}},"#;
        let plan = step.repeat(5_000);
        assert!(JsonSize::of(plan.as_bytes()).tree_bytes() < limits::JSON_TREE_BYTES / 3);

        let tiny_objects = r#"{"a":0},"#.repeat(plan.len() / 8);
        assert!(JsonSize::of(tiny_objects.as_bytes()).tree_bytes() > limits::JSON_TREE_BYTES);
    }
}
