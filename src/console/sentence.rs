//! Splits a sentence into text, times and commands, so that pages can mark them up.

use std::time::UNIX_EPOCH;

use roster_model::{Millis, moment};

/// A part of a sentence.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SentencePart<'a> {
    Text(&'a str),
    /// A command or a setting, which is between backticks in the sentence.
    Code(&'a str),
    /// A time such as `2026-12-23 12:03:10 UTC`, also as browsers read it. They show it in their
    /// time zone.
    Moment(&'a str, String),
}

/// Splits a sentence of the API into plain text, code between backticks, and UTC times, so that
/// templates can mark them up.
pub(super) fn parts(sentence: &str) -> Vec<SentencePart<'_>> {
    let mut all = Vec::new();
    for (number, part) in sentence.split('`').enumerate() {
        if number % 2 == 1 {
            all.push(SentencePart::Code(part));
        } else {
            split_moments(part, &mut all);
        }
    }
    all.retain(|part| *part != SentencePart::Text(""));
    all
}

/// Appends `text` to `parts`, with each time such as `2026-12-23 12:03:10 UTC` as its own part.
fn split_moments<'a>(text: &'a str, parts: &mut Vec<SentencePart<'a>>) {
    for piece in text.split_inclusive(" UTC") {
        match trailing_time(piece) {
            Some((start, at)) => {
                parts.push(SentencePart::Text(&piece[..start]));
                parts.push(SentencePart::Moment(&piece[start..], moment(at)));
            }
            None => parts.push(SentencePart::Text(piece)),
        }
    }
}

/// If `text` ends with a time in UTC: where that starts, and its milliseconds since 1970.
fn trailing_time(text: &str) -> Option<(usize, Millis)> {
    let text = text.strip_suffix(" UTC")?;
    let start = text.len().checked_sub("2026-12-23 12:03:10".len())?;
    let time = humantime::parse_rfc3339_weak(text.get(start..)?).ok()?;
    let since_1970 = time.duration_since(UNIX_EPOCH).ok()?;
    Some((start, since_1970.as_millis() as Millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_commands_are_found() {
        let at = SentencePart::Moment("2026-12-23 12:03:10 UTC", "2026-12-23T12:03:10Z".to_owned());
        assert_eq!(
            parts("a has been missing since 2026-12-23 12:03:10 UTC. `roster audit` shows who."),
            [
                SentencePart::Text("a has been missing since "),
                at,
                SentencePart::Text(". "),
                SentencePart::Code("roster audit"),
                SentencePart::Text(" shows who.")
            ]
        );
        for sentence in [
            "不健康 UTC",
            "service of 4026-99-23 12:03:10 UTC",
            "",
            "a UTC UTC",
        ] {
            let text = parts(sentence).into_iter().map(|part| match part {
                SentencePart::Text(text) => text,
                other => panic!("{other:?}"),
            });
            assert_eq!(text.collect::<String>(), sentence);
        }
    }
}
