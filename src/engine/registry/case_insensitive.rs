//! Case-insensitive lookup of services, for DNS queries.
//!
//! The search jumps through the sorted names: from each name that it meets, it computes the next
//! spelling that could exist. So it needs no second index, and a few steps in a registry of any
//! size.

use std::{
    collections::BTreeMap,
    iter,
    ops::Bound::{Included, Unbounded},
    sync::Arc,
};

use compact_str::CompactString;

use crate::registry::{Service, Views, views::SCAN_BATCH};

/// What a search in any case found.
#[derive(Clone, Debug)]
pub enum CaseInsensitiveMatch {
    /// The first service in byte order, and the next one whose name differs only in case.
    Service(Arc<Service>, Option<Arc<Service>>),
    /// The group has other services, but not this one.
    NoService,
    /// No service in lists has this group.
    NoGroup,
}

impl Views {
    /// Finds a listed service for a DNS query, ignoring the ASCII case of its group and name. The
    /// namespace must match exactly. The result also says whether a second service matches or, if
    /// none does, whether the group exists.
    pub(crate) fn find_in_any_case(
        &self,
        namespace: &str,
        group: &str,
        name: &str,
    ) -> CaseInsensitiveMatch {
        let index = self.index.read();
        let Some(groups) = index.directory.groups(namespace) else {
            return CaseInsensitiveMatch::NoGroup;
        };

        let mut listed = spellings(groups, group)
            .flat_map(|(_, entry)| spellings(&entry.names, name))
            .map(|(_, service)| service)
            .filter(|service| service.lock().listed);
        if let Some(service) = listed.next() {
            let second_match = listed.next().cloned();
            return CaseInsensitiveMatch::Service(service.clone(), second_match);
        }

        let has_listed_services = spellings(groups, group).any(|(_, entry)| entry.listed > 0);
        if has_listed_services {
            CaseInsensitiveMatch::NoService
        } else {
            CaseInsensitiveMatch::NoGroup
        }
    }
}

/// The entries whose key equals `key` if ASCII case is ignored, in byte order. The search gives up
/// after [`SCAN_BATCH`] other keys, because the index is locked meanwhile.
fn spellings<'a, V>(
    entries: &'a BTreeMap<CompactString, V>,
    key: &'a str,
) -> impl Iterator<Item = (&'a CompactString, &'a V)> {
    let mut from = Some(key.to_ascii_uppercase());
    let mut others = 0;
    iter::from_fn(move || {
        while others < SCAN_BATCH {
            let (found, value) = entries
                .range::<str, _>((Included(&*from.take()?), Unbounded))
                .next()?;
            from = spelling_after(key, found);
            if found.eq_ignore_ascii_case(key) {
                return Some((found, value));
            }
            others += 1;
        }
        None
    })
}

/// Among all upper- and lower-case spellings of `key`, the first that sorts after `before`.
///
/// The spellings of `ab` sort as `AB`, `Ab`, `aB`, `ab`. So the first one after `Ax` is `aB`: no
/// spelling has a second byte above `x`, and the first byte must grow instead.
fn spelling_after(key: &str, before: &str) -> Option<String> {
    let key = key.as_bytes();
    let before = before.as_bytes();
    let common_prefix = key
        .iter()
        .zip(before)
        .take_while(|(a, b)| a.eq_ignore_ascii_case(b))
        .count();
    let last = key.len().checked_sub(1)?;

    // Keep as much of `before` as possible: find the last position at which a spelling of `key` can
    // have a greater byte. The rest is in upper case, which sorts first.
    for at in (0..=common_prefix.min(last)).rev() {
        for byte in [key[at].to_ascii_uppercase(), key[at].to_ascii_lowercase()] {
            let sorts_after = match before.get(at) {
                Some(other) => byte > *other,
                // `before` ends here, and the longer text sorts after it.
                None => true,
            };
            if sorts_after {
                let mut spelling = key.to_ascii_uppercase();
                spelling[..at].copy_from_slice(&before[..at]);
                spelling[at] = byte;
                // Only the case of ASCII letters differs from `key`, so this is valid UTF-8.
                return String::from_utf8(spelling).ok();
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::few_or_all;

    #[test]
    fn all_spellings_are_found_in_byte_order_among_any_neighbours() {
        let letters = ["a", "A", "b", "B", "-", "é"];
        let all = letters.iter().flat_map(|x| {
            letters
                .iter()
                .flat_map(move |y| [format!("{x}{y}"), format!("{y}{x}a")])
        });
        let all: Vec<String> = all.chain([String::new(), "a".to_owned()]).collect();
        // Each name is there or not, depending on one bit of a number.
        for seed in 0..few_or_all(100_u64, 2_000) {
            let bits = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15);
            let kept = all
                .iter()
                .enumerate()
                .filter(|(at, _)| bits.rotate_left(*at as u32) & 1 == 1);
            let entries: BTreeMap<CompactString, ()> =
                kept.map(|(_, name)| (name.into(), ())).collect();
            for key in &all {
                let found: Vec<&CompactString> =
                    spellings(&entries, key).map(|(name, ())| name).collect();
                let wanted: Vec<&CompactString> = entries
                    .keys()
                    .filter(|name| name.eq_ignore_ascii_case(key))
                    .collect();
                assert_eq!(found, wanted, "{key} in {entries:?}");
            }
        }
    }

    #[test]
    fn a_search_jumps_over_other_names() {
        let names =
            (0..100_000).map(|number| CompactString::from(format!("com.example.Service{number}")));
        let entries: BTreeMap<CompactString, ()> = names.map(|name| (name, ())).collect();
        // With more than 1,000 steps it would give up.
        assert_eq!(spellings(&entries, "COM.EXAMPLE.SERVICE77777").count(), 1);
    }
}
