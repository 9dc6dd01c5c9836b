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
            all.push(SentencePart::Code(part))
        } else {
            split_moments(part, &mut all)
        }
    }
    all.retain(|part| *part != SentencePart::Text(""));
    all
}

/// Appends `text` to `all`, with each time such as `2026-12-23 12:03:10 UTC` as a part of its own.
fn split_moments<'a>(mut text: &'a str, all: &mut Vec<SentencePart<'a>>) {
    const LENGTH: usize = "2026-12-23 12:03:10".len();
    while let Some(end) = text.find(" UTC") {
        let time = end
            .checked_sub(LENGTH)
            .and_then(|begin| Some((begin, text.get(begin..end)?)));
        let at =
            time.and_then(|(begin, time)| Some((begin, humantime::parse_rfc3339_weak(time).ok()?)));
        let (before, rest) = text.split_at(end + " UTC".len());
        match at.and_then(|(begin, at)| Some((begin, at.duration_since(UNIX_EPOCH).ok()?))) {
            Some((begin, at)) => {
                all.push(SentencePart::Text(&before[..begin]));
                all.push(SentencePart::Moment(
                    &before[begin..],
                    moment(at.as_millis() as Millis),
                ));
            }
            None => all.push(SentencePart::Text(before)),
        }
        text = rest;
    }
    all.push(SentencePart::Text(text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_commands_are_found() {
        let at = SentencePart::Moment("2026-12-23 12:03:10 UTC", "2026-12-23T12:03:10Z".to_owned());
        assert_eq!(
            parts("a is missing since 2026-12-23 12:03:10 UTC. `roster audit` shows who."),
            [
                SentencePart::Text("a is missing since "),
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
