//! Compares two contents line by line.
//!
//! A diff cannot be cancelled, and its time can grow with the square of the lines. So its work is
//! estimated before it begins. If that is too much, a coarse diff takes its place: one change, from the
//! first line that differs to the last.

use std::{collections::HashMap, ops::Range};

use imara_diff::{Algorithm, Diff, Hunk, InternedInput};
use roster_platform::input::BYTE_ORDER_MARK;
use roster_schema::{ContentDiff, DiffHunk, DiffLine};

/// Unchanged lines around each change.
const CONTEXT_LINES: u32 = 3;
/// A whole budget is enough for two texts that differ within so many lines each.
const EXACT_LINES: u64 = 20_000;
/// A coarse diff shows so many lines of each text.
const COARSE_LINES: usize = 1_000;

/// The work that the diffs of one request may still do, in lines squared.
pub(crate) struct DiffBudget(u64);

impl Default for DiffBudget {
    fn default() -> Self {
        Self(2 * EXACT_LINES.pow(2))
    }
}

impl DiffBudget {
    /// The changes between the texts of `input`. If they may take more work than is left, fails with
    /// one change that spans them all.
    pub(super) fn find_changes(&mut self, input: &InternedInput<&str>) -> Result<Vec<Hunk>, Hunk> {
        let span = differing_lines(input);
        let work = (span.before.len() as u64).pow(2) + (span.after.len() as u64).pow(2);
        self.0 = self.0.checked_sub(work).ok_or(span)?;

        let mut diff = Diff::compute(Algorithm::Myers, input);
        diff.postprocess_lines(input);
        Ok(diff.hunks().collect())
    }

    /// Like [`compare`], but within what is left of this budget.
    pub(crate) fn compare(&mut self, before: &str, after: &str) -> ContentDiff {
        let input = InternedInput::new(before, after);
        let hunks = match self.find_changes(&input) {
            Ok(changes) => group_into_hunks(&input, &changes),
            Err(span) => vec![build_coarse_hunk(&input, span)],
        };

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
}

/// The line diff of two texts. As in a unified diff, changes whose contexts touch each other are
/// one hunk. If the changes span more than about 20,000 lines, the diff is coarse and incomplete, and
/// its header says so.
pub fn compare(before: &str, after: &str) -> ContentDiff {
    DiffBudget::default().compare(before, after)
}

/// The lines of both texts without their common beginning and end.
fn differing_lines(input: &InternedInput<&str>) -> Hunk {
    let InternedInput { before, after, .. } = input;
    let from_start = before.iter().zip(after);
    let start = from_start.take_while(|(old, new)| old == new).count();
    let from_end = before[start..]
        .iter()
        .rev()
        .zip(after[start..].iter().rev());
    let common_end = from_end.take_while(|(old, new)| old == new).count();

    Hunk {
        before: start as u32..(before.len() - common_end) as u32,
        after: start as u32..(after.len() - common_end) as u32,
    }
}

/// Shows the first lines of `change` as removed and as added.
fn build_coarse_hunk(input: &InternedInput<&str>, change: Hunk) -> DiffHunk {
    let header = format!(
        "@@ -{} +{} @@ too large to compare; at most {COARSE_LINES} lines of each side are shown{}",
        span(&change.before),
        span(&change.after),
        describe_invisible_changes(input, std::slice::from_ref(&change))
    );

    let mut lines = Vec::new();
    for old in change.before.take(COARSE_LINES) {
        lines.push(diff_line(input, Some(old), None));
    }
    for new in change.after.take(COARSE_LINES) {
        lines.push(diff_line(input, None, Some(new)));
    }
    DiffHunk { header, lines }
}

fn group_into_hunks(input: &InternedInput<&str>, changes: &[Hunk]) -> Vec<DiffHunk> {
    // Changes share a hunk if the context after one touches the context before the next.
    let groups =
        changes.chunk_by(|change, next| next.before.start - change.before.end <= 2 * CONTEXT_LINES);
    groups.map(|changes| build_hunk(input, changes)).collect()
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

    let notes = describe_invisible_changes(input, changes);
    DiffHunk {
        header: format!("@@ -{} +{} @@{notes}", span(&old_lines), span(&new_lines)),
        lines,
    }
}

/// Says why removed and added lines that look alike are different. Empty if there are none.
fn describe_invisible_changes(input: &InternedInput<&str>, changes: &[Hunk]) -> String {
    let mut removed = HashMap::new();
    for old in changes.iter().flat_map(|change| change.before.clone()) {
        let line = input.interner[input.before[old as usize]];
        removed.insert(visible_part(line), line);
    }

    let mut notes = Vec::new();
    for new in changes.iter().flat_map(|change| change.after.clone()) {
        let line = input.interner[input.after[new as usize]];
        let Some(&old) = removed.get(visible_part(line)) else {
            continue;
        };

        let (from, to) = (line_ending(old), line_ending(line));
        let ending = (from != to).then(|| format!(" (line ending: {from} to {to})"));
        let mark = match [old, line].map(|line| line.starts_with(BYTE_ORDER_MARK)) {
            [true, false] => Some(" (byte order mark removed)".to_owned()),
            [false, true] => Some(" (byte order mark added)".to_owned()),
            _ => None,
        };
        for note in mark.into_iter().chain(ending) {
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
    }
    notes.concat()
}

fn visible_part(line: &str) -> &str {
    line.trim_start_matches(BYTE_ORDER_MARK)
        .trim_end_matches(['\r', '\n'])
}

fn line_ending(line: &str) -> &'static str {
    match line.as_bytes() {
        [.., b'\r', b'\n'] => "CRLF",
        [.., b'\n'] => "LF",
        [.., b'\r'] => "CR",
        _ => "none",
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
        old_line: old.map(|old| old + 1),
        new_line: new.map(|new| new + 1),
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
            .map(|line| (line.old_line, line.new_line))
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

    /// `count` different lines, of which the first and the last begin with `edge`.
    fn numbered(count: u64, edge: &str) -> String {
        let middle = String::from_iter((2..count).map(|line| format!("{line}\n")));
        format!("{edge}1\n{middle}{edge}{count}\n")
    }

    #[test]
    fn only_changes_that_span_very_many_lines_get_a_coarse_diff() {
        let edges = |count| compare(&numbered(count, "a"), &numbered(count, "b")).hunks;
        assert_eq!(edges(EXACT_LINES).len(), 2);

        let coarse = edges(EXACT_LINES + 1);
        assert!(
            coarse[0]
                .header
                .starts_with("@@ -1,20001 +1,20001 @@ too large")
        );
        assert_eq!(coarse[0].lines.len(), 2 * COARSE_LINES);

        let long = numbered(3 * EXACT_LINES, "");
        let diff = compare(&long, &long.replace("\n30000\n", "\nx\n"));
        assert_eq!(diff.lines[4..6], ["- 30000", "+ x"]);
    }

    #[test]
    fn the_diffs_of_one_budget_share_it() {
        let (before, after) = (numbered(15_000, "a"), numbered(15_000, "b"));
        let mut budget = DiffBudget::default();
        assert_eq!(budget.compare(&before, &after).hunks.len(), 2);
        assert_eq!(budget.compare(&before, &after).hunks.len(), 1);
        assert_eq!(
            budget.compare("a", "b").lines,
            ["@@ -1,1 +1,1 @@", "- a", "+ b"]
        );
    }

    #[test]
    fn the_header_names_invisible_changes() {
        for (before, after, note) in [
            ("a\nb\n", "a\r\nx\r\n", "(line ending: LF to CRLF)"),
            ("a\nb", "a\nb\n", "(line ending: none to LF)"),
            ("\u{feff}a\nb\n", "a\nb\n", "(byte order mark removed)"),
        ] {
            let header = &compare(before, after).hunks[0].header;
            assert_eq!(*header, format!("@@ -1,2 +1,2 @@ {note}"));
        }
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
