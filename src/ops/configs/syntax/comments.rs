//! Removes the comments that Spring accepts, but our parsers do not. Spaces take their place, so
//! that a mistake keeps its line and its column.

use std::{borrow::Cow, ops::Range};

use serde_saphyr::granit_parser::{
    BorrowedInput, ErrorKind, Input, Scanner, StrInput,
    input::{SkipTabs, WhitespaceResult},
};

/// SnakeYAML lets a comment follow these characters without the space that YAML requires.
const BEFORE_YAML_COMMENT: [char; 7] = ['"', '\'', '[', ']', '{', '}', ','];

/// JSON without its `//` and `/* */` comments. An unclosed comment stays, and is a mistake.
pub(super) fn strip_json(text: &str) -> Cow<'_, str> {
    let bytes = text.as_bytes();
    let mut comments = Vec::new();
    let mut is_in_string = false;
    let mut offset = 0;

    while offset < bytes.len() {
        let start = offset;
        offset += 1;
        match bytes[start..] {
            [b'"', ..] => is_in_string = !is_in_string,
            [b'\\', ..] if is_in_string => offset += 1,
            [b'/', b'/', ..] if !is_in_string => {
                offset = line_end(text, start);
                comments.push(start..offset);
            }
            [b'/', b'*', ..] if !is_in_string => {
                let Some(length) = text[start + 2..].find("*/") else {
                    break;
                };
                offset = start + length + "/**/".len();
                comments.push(start..offset);
            }
            _ => {}
        }
    }
    blank(text, &comments)
}

/// YAML without the comments that touch a quote or a bracket, as in `a: "x"# note`.
pub(super) fn strip_yaml(text: &str) -> Cow<'_, str> {
    let mut comments = Vec::new();
    let mut hashes = text.match_indices('#');
    if hashes.any(|(offset, _)| text[..offset].ends_with(BEFORE_YAML_COMMENT)) {
        // Only the scanner knows whether a `#` is inside a scalar.
        let input = CommentFinder {
            text,
            input: StrInput::new(text),
            comments: &mut comments,
        };
        Scanner::new(input).map_while(Result::ok).for_each(drop);
    }
    blank(text, &comments)
}

/// The offset at which the line with the offset `start` ends.
fn line_end(text: &str, start: usize) -> usize {
    let length = text[start..].find(['\n', '\r']);
    length.map_or(text.len(), |length| start + length)
}

/// Replaces each character of the `comments` by a space, except for line breaks.
fn blank<'a>(text: &'a str, comments: &[Range<usize>]) -> Cow<'a, str> {
    if comments.is_empty() {
        return text.into();
    }

    let mut stripped = String::with_capacity(text.len());
    let mut copied = 0;
    for comment in comments {
        stripped.push_str(&text[copied..comment.start]);
        let characters = text[comment.clone()].chars();
        stripped.extend(characters.map(|c| if matches!(c, '\n' | '\r') { c } else { ' ' }));
        copied = comment.end;
    }
    stripped.push_str(&text[copied..]);
    stripped.into()
}

/// Input for the YAML scanner, which skips and records the comments that the scanner would reject.
/// So one pass finds all of them.
struct CommentFinder<'a, 'b> {
    text: &'a str,
    input: StrInput<'a>,
    comments: &'b mut Vec<Range<usize>>,
}

impl CommentFinder<'_, '_> {
    /// Skips a comment that touches the previous token, and returns the number of its characters.
    fn skip_comment(&mut self) -> usize {
        let start = self.input.byte_offset().unwrap_or_default();
        let (before, rest) = self.text.split_at(start);
        if !rest.starts_with('#') || !before.ends_with(BEFORE_YAML_COMMENT) {
            return 0;
        }

        let comment = start..line_end(self.text, start);
        let characters = self.text[comment.clone()].chars().count();
        self.input.lookahead(characters);
        self.input.skip_n(characters);
        self.comments.push(comment);
        characters
    }
}

impl Input for CommentFinder<'_, '_> {
    fn skip_ws_to_eol(&mut self, tabs: SkipTabs) -> (usize, Result<WhitespaceResult, ErrorKind>) {
        let comment = self.skip_comment();
        let (skipped, result) = self.input.skip_ws_to_eol(tabs);
        (comment + skipped, result)
    }

    fn skip_ws_to_eol_blanks(&mut self, tabs: SkipTabs) -> (usize, WhitespaceResult) {
        let comment = self.skip_comment();
        let (skipped, result) = self.input.skip_ws_to_eol_blanks(tabs);
        (comment + skipped, result)
    }

    fn lookahead(&mut self, count: usize) {
        self.input.lookahead(count);
    }

    fn buflen(&self) -> usize {
        self.input.buflen()
    }

    fn bufmaxlen(&self) -> usize {
        self.input.bufmaxlen()
    }

    fn raw_read_ch(&mut self) -> char {
        self.input.raw_read_ch()
    }

    fn raw_read_non_breakz_ch(&mut self) -> Option<char> {
        self.input.raw_read_non_breakz_ch()
    }

    fn skip(&mut self) {
        self.input.skip();
    }

    fn skip_n(&mut self, count: usize) {
        self.input.skip_n(count);
    }

    fn peek(&self) -> char {
        self.input.peek()
    }

    fn peek_nth(&self, n: usize) -> char {
        self.input.peek_nth(n)
    }
}

impl<'a> BorrowedInput<'a> for CommentFinder<'a, '_> {
    fn slice_borrowed(&self, start: usize, end: usize) -> Option<&'a str> {
        self.input.slice_borrowed(start, end)
    }
}
