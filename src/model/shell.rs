//! Commands that people can paste into a shell.

/// Puts a word into single quotes, unless all its characters are harmless in a shell.
pub fn shell_quote(word: &str) -> String {
    let is_harmless = word
        .chars()
        .all(|c| c.is_alphanumeric() || "-_.:@/[]".contains(c));
    if is_harmless {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
