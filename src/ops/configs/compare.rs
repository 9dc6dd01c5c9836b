//! Compares two contents line by line.

use std::ops::Range;

use imara_diff::{Algorithm, Diff, Hunk, InternedInput, Token};
use roster_schema::{ContentDiff, DiffHunk, DiffLine};

/// Unchanged lines around each change.
const CONTEXT_LINES: u32 = 3;

/// The line diff of two texts. As in a unified diff, changes whose contexts touch each other are
/// one hunk.
pub fn compare(before: &str, after: &str) -> ContentDiff {
    let input = InternedInput::new(before, after);
    let mut diff = Diff::compute(Algorithm::Myers, &input);
    diff.postprocess_lines(&input);
    let changes: Vec<Hunk> = diff.hunks().collect();
    let groups =
        changes.chunk_by(|one, next| next.before.start - one.before.end <= 2 * CONTEXT_LINES);
    let hunks: Vec<DiffHunk> = groups.map(|changes| hunk(&input, changes)).collect();
    let mut lines = Vec::new();
    for hunk in &hunks {
        lines.push(hunk.header.clone());
        lines.extend(
            hunk.lines
                .iter()
                .map(|line| format!("{} {}", line.sign(), line.text)),
        );
    }
    ContentDiff { hunks, lines }
}

/// Builds the hunk of some neighbouring changes, with the unchanged lines between and around them.
/// `changes` must not be empty.
fn hunk(input: &InternedInput<&str>, changes: &[Hunk]) -> DiffHunk {
    let first = &changes[0];
    let last = &changes[changes.len() - 1];
    let leading = first.before.start.min(CONTEXT_LINES);
    let trailing = (input.before.len() as u32 - last.before.end).min(CONTEXT_LINES);
    let before = first.before.start - leading..last.before.end + trailing;
    let after = first.after.start - leading..last.after.end + trailing;

    let text = |token: Token| {
        input.interner[token]
            .trim_end_matches(['\r', '\n'])
            .to_owned()
    };
    // Both arguments are indexes from 0.
    let line = |old: Option<u32>, new: Option<u32>| {
        let token = old
            .map(|old| input.before[old as usize])
            .or(new.map(|new| input.after[new as usize]));
        DiffLine {
            before: old.map(|old| old + 1),
            after: new.map(|new| new + 1),
            text: token.map(text).unwrap_or_default(),
        }
    };
    let unchanged =
        |old: Range<u32>, new: u32| old.zip(new..).map(|(old, new)| line(Some(old), Some(new)));
    let mut lines = Vec::new();
    let mut next = (before.start, after.start);
    for change in changes {
        lines.extend(unchanged(next.0..change.before.start, next.1));
        lines.extend(change.before.clone().map(|old| line(Some(old), None)));
        lines.extend(change.after.clone().map(|new| line(None, Some(new))));
        next = (change.before.end, change.after.end);
    }
    lines.extend(unchanged(next.0..before.end, next.1));
    DiffHunk {
        header: format!("@@ -{} +{} @@", span(&before), span(&after)),
        lines,
    }
}

/// The first line and the number of lines, as in a unified diff. An empty range names the line
/// before it.
fn span(lines: &Range<u32>) -> String {
    format!(
        "{},{}",
        lines.start + u32::from(!lines.is_empty()),
        lines.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_changes_are_separate_hunks_with_their_line_numbers() {
        let many: String = (1..=30).map(|line| format!("{line}\n")).collect();
        let diff = compare(
            &many,
            &many
                .replace("\n5\n", "\nx\ny\n")
                .replace("\n20\n", "\n")
                .replace("27\n", "z\n"),
        );
        let headers: Vec<&str> = diff.hunks.iter().map(|hunk| &*hunk.header).collect();
        assert_eq!(headers, ["@@ -2,7 +2,8 @@", "@@ -17,14 +18,13 @@"]);
        let numbers: Vec<_> = diff.hunks[0].lines[2..7]
            .iter()
            .map(|line| (line.before, line.after))
            .collect();
        assert_eq!(
            numbers,
            [
                (Some(4), Some(4)),
                (Some(5), None),
                (None, Some(5)),
                (None, Some(6)),
                (Some(6), Some(7))
            ]
        );
    }

    #[test]
    fn the_text_has_a_header_and_signs() {
        assert_eq!(compare("a\nb\n", "a\nb\n"), ContentDiff::default());
        assert_eq!(
            compare("a\nb\r\nc", "a\nx\nc").lines,
            ["@@ -1,3 +1,3 @@", "  a", "- b", "+ x", "  c"]
        );
        assert_eq!(compare("", "a").lines, ["@@ -0,0 +1,1 @@", "+ a"]);
    }
}
