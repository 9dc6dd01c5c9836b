//! Combines two edits of the same config with a three-way merge.

use compact_str::CompactString;
use imara_diff::InternedInput;
use roster_model::ConfigAttributes;

use super::compare::DiffBudget;

/// The limit for the lines of an edit times its changed lines. The time of diffy grows with that.
const MAX_WORK: usize = 20_000_000;
/// The limit for the lines before and after an edit together. The memory of diffy grows with that.
const MAX_LINES: usize = 100_000;

/// The content with the changes of both `ours` and `theirs` since `base`. `None` if both have
/// changed the same line, if one has rewritten thousands of lines, or if the contents are very long.
pub fn merge(base: &str, ours: &str, theirs: &str) -> Option<String> {
    if theirs == base || theirs == ours {
        return Some(ours.to_owned());
    }
    if !is_small_edit(base, ours) || !is_small_edit(base, theirs) {
        return None;
    }
    if let Ok(merged) = diffy::merge(base, ours, theirs) {
        return Some(merged);
    }

    // Like Git, diffy needs an unchanged line between two edits. But neighbouring lines of a config
    // are separate settings, so try again with a spacer after each line.
    let merged = diffy::merge(&spaced(base), &spaced(ours), &spaced(theirs)).ok()?;
    let lines: Vec<&str> = merged
        .split('\n')
        .filter_map(|line| line.strip_prefix('='))
        .collect();
    let content = lines.join("\n");

    // A spacer out of place means that the edits overlap.
    (spaced(&content) == merged).then_some(content)
}

/// The attributes of a config with the changes of two edits.
pub struct MergedAttributes {
    /// Where both edits have changed an attribute, it has our value.
    pub attributes: ConfigAttributes,
    /// Whether that has replaced a change of theirs.
    pub is_conflict: bool,
}

/// Combines the attributes of two edits. `ours` may have begun from any of the `bases`, which are
/// empty if they are unknown. An attribute that `ours` does not name is unchanged.
pub fn merge_attributes(
    bases: &[&ConfigAttributes],
    ours: &ConfigAttributes,
    theirs: &ConfigAttributes,
) -> MergedAttributes {
    let mut is_conflict = false;
    let mut takes_ours = |text: &dyn Fn(&ConfigAttributes) -> &str| {
        if text(ours) == text(theirs) || bases.iter().any(|base| text(base) == text(ours)) {
            return false;
        }
        is_conflict |= match bases {
            [] => !text(theirs).is_empty(),
            _ => bases.iter().any(|base| text(base) != text(theirs)),
        };
        true
    };

    let mut attributes = ConfigAttributes {
        data_key: ours.data_key.clone(),
        ..theirs.clone()
    };
    if takes_ours(&|all| all.format.name()) {
        attributes.format = ours.format;
    }
    if ours.description.is_some() && takes_ours(&|all| or_empty(all.description.as_ref())) {
        attributes.description.clone_from(&ours.description);
    }
    if ours.app.is_some() && takes_ours(&|all| or_empty(all.app.as_ref())) {
        attributes.app.clone_from(&ours.app);
    }
    if ours.tags.is_some() && takes_ours(&|all| or_empty(all.tags.as_ref())) {
        attributes.tags.clone_from(&ours.tags);
    }
    MergedAttributes {
        attributes,
        is_conflict,
    }
}

fn or_empty(text: Option<&CompactString>) -> &str {
    text.map_or("", CompactString::as_str)
}

/// Puts `=` before each line, and an empty line after it.
fn spaced(content: &str) -> String {
    content
        .split('\n')
        .flat_map(|line| ["=", line, "\n\n"])
        .collect()
}

/// Whether diffy can compare these texts within the limits.
fn is_small_edit(base: &str, edited: &str) -> bool {
    let input = InternedInput::new(base, edited);
    let Ok(changes) = DiffBudget::default().find_changes(&input) else {
        return false;
    };

    let lines = input.before.len() + input.after.len();
    let changed_lines: usize = changes
        .iter()
        .map(|change| change.before.len() + change.after.len())
        .sum();
    lines <= MAX_LINES && changed_lines * lines <= MAX_WORK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_of_different_lines_are_merged_and_those_of_one_line_conflict() {
        for base in ["a\nb\nc\nd\n", "a\r\nb\r\nc\r\nd"] {
            for ours in ["a", "b", "c", "d"] {
                for theirs in ["a", "b", "c", "d"] {
                    let merged = merge(base, &base.replace(ours, "x"), &base.replace(theirs, "y"));
                    let both = base.replace(ours, "x").replace(theirs, "y");
                    assert_eq!(merged, (ours != theirs).then_some(both));
                }
            }
        }
    }

    #[test]
    fn a_line_that_one_removes_and_the_other_changes_conflicts() {
        assert_eq!(merge("a\nb\nc\n", "a\nc\n", "a\nx\nc\n"), None);
        assert_eq!(merge("a\n", "a\nb: 1\n", "a\nb: 2\n"), None);
        assert_eq!(merge("", "a\n", "b\n"), None);
    }

    #[test]
    fn a_merge_loses_no_edit() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..5_000 {
            // Each side keeps, removes or changes each of the lines 0 to 4, or adds one after it.
            let [ours, theirs] = ["x", "y"].map(|side| {
                String::from_iter((0..5).map(|line| match random.u8(0..9) {
                    0 => String::new(),
                    1 => format!("{side}{line}\n"),
                    2 => format!("{line}\n{line}{side}\n"),
                    _ => format!("{line}\n"),
                }))
            });
            let Some(merged) = merge("0\n1\n2\n3\n4\n", &ours, &theirs) else {
                continue;
            };

            let has = |text: &str, line: &str| text.lines().any(|other| other == line);
            for line in ours.lines().chain(theirs.lines()) {
                let stays = line.len() > 1 || (has(&ours, line) && has(&theirs, line));
                assert_eq!(has(&merged, line), stays, "{ours:?} {theirs:?} {merged:?}");
            }
            for line in 0..5 {
                let is_doubled =
                    has(&merged, &format!("x{line}")) && has(&merged, &format!("y{line}"));
                assert!(!is_doubled, "{ours:?} {theirs:?} {merged:?}");
            }
        }
    }

    #[test]
    fn edits_of_a_config_with_very_many_lines_are_not_merged() {
        let base = String::from_iter((0..MAX_LINES).map(|line| format!("{line}\n")));
        let edit = |line| base.replacen(line, "x\n", 1);
        assert_eq!(merge(&base, &edit("1\n"), &edit("7\n")), None);
    }

    #[test]
    fn a_rewrite_of_a_large_config_is_not_merged() {
        let lines = |prefix| String::from_iter((0..5_000).map(|line| format!("{prefix}{line}\n")));
        let base = lines("a") + "\nend\n";
        let theirs = base.replace("end", "x");
        assert!(merge(&base, &base.replace("a7\n", "b\n"), &theirs).is_some());
        assert_eq!(merge(&base, &(lines("b") + "\nend\n"), &theirs), None);
    }
}
