//! Checks YAML syntax as Spring does: a config may have several documents, but no duplicate key.
//!
//! Aliases let a small text expand without bound, so the check has limits. They are listed in
//! `docs/reference/limits.md`, and an error names the one that a text exceeds.

use serde::de::IgnoredAny;
use serde_saphyr::{
    Error, ExternalMessageSource, NonFiniteFloatPolicy, Options, budget::BudgetBreach,
    granit_parser::ErrorKind,
};

use super::{Mistake, comments, spring_yaml, without_position};

/// The deepest nesting of maps and lists.
const DEPTH: usize = 64;
/// The most keys, values, maps and lists. An alias counts with all that it stands for.
const NODES: usize = 1_000_000;
/// The most MiB of keys and values, counted in the same way.
const TEXT_MIB: usize = 64;
/// The most parser events that anchors keep for their aliases. A map or a list takes two.
const ANCHORED_EVENTS: usize = 1_000_000;

pub(super) fn check(text: &str) -> Result<(), Mistake> {
    let text = comments::strip_yaml(text);
    let Err(error) = serde_saphyr::from_multiple_with_options::<IgnoredAny>(&text, options())
    else {
        return spring_yaml::check(&text);
    };

    let (line, column) = match error.location() {
        Some(at) => (at.line() as usize, at.column() as usize),
        None => (1, 1),
    };
    Err(Mistake {
        line,
        column,
        problem: describe(error.without_snippet()),
    })
}

/// Accepts valid YAML that the parser rejects by default: `.inf` and `.nan`, `!!binary` values that
/// are not UTF-8, and many anchors, aliases, merge keys or documents. [`NODES`] bounds all of those.
fn options() -> Options {
    serde_saphyr::options! {
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        ignore_binary_tag_for_string: true,
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: usize::MAX },
        budget: serde_saphyr::budget! {
            max_depth: DEPTH,
            max_nodes: NODES,
            max_total_scalar_bytes: TEXT_MIB << 20,
            max_recorded_anchor_bytes: TEXT_MIB << 20,
            max_recorded_anchor_events: ANCHORED_EVENTS,
            max_events: usize::MAX,
            max_aliases: usize::MAX,
            max_anchors: usize::MAX,
            max_merge_keys: usize::MAX,
            max_documents: usize::MAX,
            enforce_alias_anchor_ratio: false,
        },
    }
}

/// Says what is wrong, for the author of a config.
fn describe(error: &Error) -> String {
    if let Some(limit) = exceeded_limit(error) {
        return Mistake::beyond_limit(&limit);
    }

    // Cut off the parser's advice about its options.
    let mut problem = without_position(error);
    if let Some(end) = problem.find(", set Duplicate") {
        problem.truncate(end);
    }
    problem
}

/// The limit that has caused an error, if any.
fn exceeded_limit(error: &Error) -> Option<String> {
    let depth = || format!("{DEPTH} levels of nesting");
    match error {
        Error::AliasError { error, .. } => exceeded_limit(error),
        Error::AliasReplayStackDepthExceeded { .. } => Some(depth()),
        Error::ExternalMessage { source, .. } => match &**source {
            ExternalMessageSource::Parser(error) => {
                matches!(error.kind(), ErrorKind::RecursionLimitExceeded).then(depth)
            }
            _ => None,
        },
        Error::Budget { breach, .. } => match breach {
            BudgetBreach::Depth { .. } => Some(depth()),
            BudgetBreach::Nodes { .. } => {
                Some(format!("{NODES} keys and values, with aliases expanded"))
            }
            BudgetBreach::ScalarBytes { .. } | BudgetBreach::RecordedAnchorBytes { .. } => {
                Some(format!("{TEXT_MIB} MiB of text, with aliases expanded"))
            }
            BudgetBreach::RecordedAnchorEvents { .. } => {
                Some(format!("{ANCHORED_EVENTS} keys and values under anchors"))
            }
            _ => None,
        },
        _ => None,
    }
}
