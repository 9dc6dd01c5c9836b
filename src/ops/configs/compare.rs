//! Compares two contents line by line.

use imara_diff::{Algorithm, Diff, InternedInput, Token};

/// Unchanged lines around each change.
const CONTEXT_LINES: usize = 3;

/// A line diff of two texts: removed lines begin with `-`, added ones with `+`, and up to three lines of context with a
/// space, each followed by one more space. Empty if the texts are equal.
pub fn compare(before: &str, after: &str) -> Vec<String> {
    let input = InternedInput::new(before, after);
    let mut diff = Diff::compute(Algorithm::Myers, &input);
    diff.postprocess_lines(&input);
    let mut lines = Vec::new();
    let mut shown = 0;
    let mut add = |sign, tokens: &[Token]| {
        lines.extend(
            tokens.iter().map(|token| format!("{sign} {}", input.interner[*token].trim_end_matches(['\r', '\n']))),
        );
    };
    let mut hunks = diff.hunks().peekable();
    while let Some(hunk) = hunks.next() {
        let start = hunk.before.start as usize;
        let end = hunk.before.end as usize;
        add(' ', &input.before[start.saturating_sub(CONTEXT_LINES).max(shown)..start]);
        add('-', &input.before[start..end]);
        add('+', &input.after[hunk.after.start as usize..hunk.after.end as usize]);
        shown = hunks.peek().map_or(input.before.len(), |next| next.before.start as usize).min(end + CONTEXT_LINES);
        add(' ', &input.before[end..shown]);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_has_the_changed_lines_and_some_around_them() {
        let many: String = (0..20).map(|line| format!("{line}\n")).collect();
        let signs =
            |before: &str, after: &str| compare(before, after).iter().map(|line| &line[..1]).collect::<String>();
        assert_eq!(signs("a\nb\n", "a\nb\n"), "");
        assert_eq!(signs("a\nb\r\nc", "a\nx\nc"), " -+ ");
        assert_eq!(signs(&many, &many.replace("10\n", "x\n")), "   -+   ");
    }
}
