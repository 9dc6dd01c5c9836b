//! The terms by which a service can be found, in lower case.

use roster_model::{Address, Instance, ServiceKey};

/// Longer texts are cut, in characters. So a long value costs little.
const MAX_TERM_CHARS: usize = 64;
/// The longest name of a file on all common systems.
const FILE_NAME_BYTES: usize = 255;
/// Most services have this group, so it says nothing.
const COMMON_GROUP: &str = "DEFAULT_GROUP";

/// Normalizes a text for the index: cut to [`MAX_TERM_CHARS`] characters, in lower case, with
/// spaces for control characters.
fn term(text: &str) -> String {
    text.chars()
        .take(MAX_TERM_CHARS)
        .flat_map(char::to_lowercase)
        .map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}

/// Whether Java clients cannot keep the list of a service on disk. The name of the file is
/// `group@@name`, encoded as in a URL. Seen with the versions 1.4.8, 2.5.1 and 3.0.3.
pub(super) fn is_too_long_for_file(service: &ServiceKey) -> bool {
    let encoded = |text: &str| {
        form_urlencoded::byte_serialize(text.as_bytes())
            .map(str::len)
            .sum::<usize>()
    };
    encoded(&service.group) + encoded("@@") + encoded(&service.name) > FILE_NAME_BYTES
}

/// Splits the text of a search into words, normalized like the terms of the index. The longest
/// comes first, because the first word selects the candidates and the others only filter them.
pub(super) fn words(text: &str) -> Vec<String> {
    let mut words: Vec<String> = text.split_whitespace().map(term).collect();
    words.sort_by_key(|word| std::cmp::Reverse(word.len()));
    words
}

/// The search terms of a service's name and group: each suffix that begins at a word. So
/// `com.acme.OrderService` is found by `acme.ord` and by `service`. The default group gives no
/// terms.
pub(super) fn of_name(service: &ServiceKey) -> Vec<String> {
    let texts = [&*service.name, &*service.group];
    texts
        .into_iter()
        .filter(|text| *text != COMMON_GROUP)
        .flat_map(|text| word_starts(text).map(|at| term(&text[at..])))
        .collect()
}

/// The byte offsets at which words begin: at the start, after punctuation, and at a capital letter
/// after a small one. Names are in ASCII.
fn word_starts(text: &str) -> impl Iterator<Item = usize> {
    let mut before = '.';
    text.char_indices().filter_map(move |(at, now)| {
        let last = std::mem::replace(&mut before, now);
        let is_start = !last.is_ascii_alphanumeric()
            || (last.is_ascii_lowercase() && now.is_ascii_uppercase());
        (now.is_ascii_alphanumeric() && is_start).then_some(at)
    })
}

/// The search terms of an instance: `ip:port`, and both `key=value` and the value of each metadata
/// entry.
pub(super) fn of_instance(address: &Address, instance: &Instance) -> Vec<String> {
    let pairs = instance
        .metadata
        .iter()
        .filter(|(_, value)| !value.is_empty());
    let pairs = pairs.flat_map(|(key, value)| [term(&format!("{key}={value}")), term(value)]);
    [term(&format!("{}:{}", address.ip, address.port))]
        .into_iter()
        .chain(pairs)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_clients_keep_lists_with_names_of_235_letters_on_disk() {
        let is_too_long =
            |name: &str| is_too_long_for_file(&ServiceKey::new("", "", name).expect("legal"));
        assert!(!is_too_long(&"x".repeat(235)) && is_too_long(&"x".repeat(245)));
        assert!(is_too_long(&":".repeat(80)), "a colon takes three bytes");
    }

    #[test]
    fn names_are_found_by_each_of_their_words() {
        let service = ServiceKey::new("", "", "com.acme.OrderService:1.0").expect("legal");
        let expected = [
            "com.acme.orderservice:1.0",
            "acme.orderservice:1.0",
            "orderservice:1.0",
            "service:1.0",
            "1.0",
            "0",
        ];
        assert_eq!(of_name(&service), expected);
    }
}
