//! Compares two contents line by line.

use std::ops::Range;

use imara_diff::{Algorithm, Diff, Hunk, InternedInput};
use roster_schema::{ContentDiff, DiffHunk, DiffLine};

/// Unchanged lines around each change.
const CONTEXT_LINES: u32 = 3;

/// The line diff of two texts. As in a unified diff, changes whose contexts touch each other are
/// one hunk.
pub fn compare(before: &str, after: &str) -> ContentDiff {
    let input = InternedInput::new(before, after);
    let mut diff = Diff::compute(Algorithm::Myers, &input);
    diff.postprocess_lines(&input);

    // Changes share a hunk if the context after one touches the context before the next.
    let changes: Vec<Hunk> = diff.hunks().collect();
    let groups =
        changes.chunk_by(|change, next| next.before.start - change.before.end <= 2 * CONTEXT_LINES);
    let hunks: Vec<DiffHunk> = groups.map(|changes| build_hunk(&input, changes)).collect();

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
fn build_hunk(input: &InternedInput<&str>, changes: &[Hunk]) -> DiffHunk {
    // The lines that the hunk spans in each text, including the context.
    let first = &changes[0];
    let last = &changes[changes.len() - 1];
    let leading = first.before.start.min(CONTEXT_LINES);
    let trailing = (input.before.len() as u32 - last.before.end).min(CONTEXT_LINES);
    let old_lines = first.before.start - leading..last.before.end + trailing;
    let new_lines = first.after.start - leading..last.after.end + trailing;

    // Each change: the unchanged lines before it, the removed lines, the added lines.
    let mut lines = Vec::new();
    let mut next_old = old_lines.start;
    let mut next_new = new_lines.start;
    for change in changes {
        for (old, new) in (next_old..change.before.start).zip(next_new..) {
            lines.push(diff_line(input, Some(old), Some(new)));
        }
        for old in change.before.clone() {
            lines.push(diff_line(input, Some(old), None));
        }
        for new in change.after.clone() {
            lines.push(diff_line(input, None, Some(new)));
        }
        next_old = change.before.end;
        next_new = change.after.end;
    }

    // The context after the last change.
    for (old, new) in (next_old..old_lines.end).zip(next_new..) {
        lines.push(diff_line(input, Some(old), Some(new)));
    }

    DiffHunk {
        header: format!("@@ -{} +{} @@", span(&old_lines), span(&new_lines)),
        lines,
    }
}

/// Builds a line of the diff from its index in the old text, in the new text, or in both. Indexes
/// count from 0, and line numbers from 1.
fn diff_line(input: &InternedInput<&str>, old: Option<u32>, new: Option<u32>) -> DiffLine {
    let text = if let Some(old) = old {
        input.interner[input.before[old as usize]]
    } else if let Some(new) = new {
        input.interner[input.after[new as usize]]
    } else {
        ""
    };
    DiffLine {
        before: old.map(|old| old + 1),
        after: new.map(|new| new + 1),
        text: text.trim_end_matches(['\r', '\n']).to_owned(),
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
