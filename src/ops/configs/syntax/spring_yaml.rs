//! Finds valid YAML that Spring Boot 2.7 cannot load. Its parser, SnakeYAML 1.30, is stricter than
//! the specification, and Spring allows only the standard tags.

use std::ops::Range;

use serde_saphyr::granit_parser::{ScalarKind, Scanner, StrInput, TokenType};

use super::{Mistake, lines_with_offsets};

/// The tags that Spring knows, without their `!!`.
const STANDARD_TAGS: [&str; 12] = [
    "binary",
    "bool",
    "float",
    "int",
    "map",
    "null",
    "omap",
    "pairs",
    "seq",
    "set",
    "str",
    "timestamp",
];

const TAB: &str = "Spring cannot load a tab here; use spaces";
const TAG: &str = "a value that begins with ! is a tag; put the value in quotes";
const FLOW_SCALAR: &str = "Spring cannot load this value inside [] or {}; put the value in quotes";
const ESCAPE: &str = "Spring does not know this escape; remove the backslash";

/// Checks a text that is valid YAML.
pub(super) fn check(text: &str) -> Result<(), Mistake> {
    let mut scalar_end = 0;
    let mut follows_plain_scalar = false;
    let mut follows_dash = false;
    let mut flow_depth = 0_usize;
    let mut custom_tag = None;

    for token in Scanner::new(StrInput::new(text)).map_while(Result::ok) {
        let span = token.span().byte_range().unwrap_or_default();
        let source = text.get(span.clone()).unwrap_or_default();
        let kind = token.token_type();

        // ShardingSphere loads its rules itself, and marks them with tags: `- !SHARDING`. So a
        // custom tag is a mistake only on a scalar, where it is usually an unquoted password.
        if let Some(offset) = custom_tag.take()
            && !begins_collection(kind)
        {
            return Err(Mistake::at(text, offset, TAG));
        }

        match kind {
            TokenType::FlowSequenceStart { .. } | TokenType::FlowMappingStart { .. } => {
                flow_depth += 1;
            }
            TokenType::FlowSequenceEnd { .. } | TokenType::FlowMappingEnd { .. } => {
                flow_depth = flow_depth.saturating_sub(1);
            }
            TokenType::Tag { .. } => {
                let is_empty_rule = follows_dash && is_rule_name(source);
                if !is_standard_tag(source) && !is_empty_rule {
                    custom_tag = Some(span.start);
                }
            }
            TokenType::Scalar { style, .. } => {
                check_between_scalars(text, scalar_end..span.start, follows_plain_scalar)?;
                if let Some((offset, problem)) =
                    find_in_scalar(source, style.kind(), flow_depth > 0)
                {
                    return Err(Mistake::at(text, span.start + offset, problem));
                }
                scalar_end = span.end;
                follows_plain_scalar = style.kind() == ScalarKind::Plain;
            }
            _ => {}
        }
        follows_dash = matches!(kind, TokenType::BlockEntry { .. });
    }
    check_between_scalars(text, scalar_end..text.len(), follows_plain_scalar)
}

fn begins_collection(kind: &TokenType<'_>) -> bool {
    matches!(
        kind,
        TokenType::BlockMappingStart { .. }
            | TokenType::BlockSequenceStart { .. }
            | TokenType::FlowMappingStart { .. }
            | TokenType::FlowSequenceStart { .. }
    )
}

fn is_standard_tag(tag: &str) -> bool {
    let name = tag
        .strip_prefix("!!")
        .or_else(|| tag.strip_prefix("!<tag:yaml.org,2002:")?.strip_suffix('>'));
    tag == "!" || name.is_some_and(|name| STANDARD_TAGS.contains(&name))
}

/// Whether a tag looks like `!SINGLE`.
fn is_rule_name(tag: &str) -> bool {
    tag.chars()
        .all(|c| c.is_ascii_uppercase() || matches!(c, '!' | '_'))
}

/// Rejects a tab outside of scalars and comments. SnakeYAML skips only spaces between tokens, but
/// it reads the tabs that follow a plain scalar as a part of that scalar.
fn check_between_scalars(
    text: &str,
    range: Range<usize>,
    follows_plain_scalar: bool,
) -> Result<(), Mistake> {
    let mut gap = text.get(range.clone()).unwrap_or_default();
    if follows_plain_scalar {
        gap = gap.trim_start_matches([' ', '\t']);
    }

    let start = range.end - gap.len();
    for (offset, line) in lines_with_offsets(gap) {
        let before_comment = line.split('#').next().unwrap_or_default();
        if let Some(tab) = before_comment.find('\t') {
            return Err(Mistake::at(text, start + offset + tab, TAB));
        }
    }
    Ok(())
}

/// Whether SnakeYAML takes a part of a plain scalar inside `[]` or `{}` for an indicator.
fn breaks_flow(source: &str) -> bool {
    source.starts_with(':') || source.rfind('?').is_some_and(|offset| offset > 0)
}

/// The offset of a mistake in the source of a scalar, and what is wrong.
fn find_in_scalar(
    source: &str,
    style: ScalarKind,
    is_in_flow: bool,
) -> Option<(usize, &'static str)> {
    match style {
        ScalarKind::Plain if is_in_flow && breaks_flow(source) => Some((0, FLOW_SCALAR)),
        ScalarKind::Plain => lines_with_offsets(source).find_map(|(offset, line)| {
            let unindented = line.trim_start_matches(' ');
            let tab = offset + line.len() - unindented.len();
            unindented.starts_with('\t').then_some((tab, TAB))
        }),
        ScalarKind::DoubleQuoted => {
            let mut bytes = source.bytes().enumerate();
            while let Some((offset, _)) = bytes.find(|(_, byte)| *byte == b'\\') {
                if let Some((_, b'/' | b'\t')) = bytes.next() {
                    return Some((offset, ESCAPE));
                }
            }
            None
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use roster_model::ConfigFormat::Yaml;

    use crate::configs::syntax::check;

    // The source of both tables is `YamlPropertySourceLoader` of Spring Boot 2.7.18 with SnakeYAML
    // 1.30, on OpenJDK 17. A file counts as valid if its `load` throws no exception.
    //
    // Known differences: Spring loads `a: !!timestamp 2020-01-01`, which our parser rejects.
    // It does not load `a: <<`, `a: ._`, `a: &x.y 1` or a custom tag on a collection.

    const LOADED: &[&str] = &[
        "a: \"x\"# c",
        "a: 'x'# it's\nb: \"y\"#\tc\nc: 1",
        "a: [1]# c",
        "a: {b: 1}# c",
        "a: [1,# c\n 2]",
        "a: [# c\n \"x\"# d\n ]",
        "key[#1]: \"x\"# c\nkey[#2]: x\"#y",
        "a: 1\t# c",
        "a: 1 \t# c",
        "a: 1\t",
        "a: 1\t\nb: 2",
        "a: 1\t\n\nb: 2",
        "a: x\ty",
        "a: x \t y",
        "a\t: 1",
        "a: \"x\ty\"",
        "a: \"x\n\ty\"",
        "a: 'x\n  \ty'",
        "# c\td\na: 1",
        "a: 1 # c\td\t",
        "a:\n  - x\t\n  - y",
        "a: [1\t, 2]",
        "a: [1, 2\t]",
        "a: |\n  x\ty\n  \tz\n",
        "a: |\n  \tz\n",
        "a: | #\tc\n  z\n",
        "a: |\n  z\n  \t\nb: 1",
        "a: >\n  z\t\n  y\t# c\n",
        "password: ! x",
        "password: !",
        "password: \"!abc123\"",
        "password: abc!123",
        "a: !!str 1",
        "a: !!int 1",
        "a: !!float 1",
        "a: !!bool true",
        "a: !!null ~",
        "a: !!binary aGk=",
        "a: !!map {b: 1}",
        "a: !!seq [1]",
        "a: !!set {b}",
        "a: !!omap [b: 1]",
        "a: !!pairs [b: 1]",
        "a: !<tag:yaml.org,2002:str> 1",
        "a: &abc",
        "a: =",
        "a: ?abc",
        "a: [?a, b]",
        "a: :abc",
        "a: -abc",
        "a: [http://x:1/y]",
        "a: {b:1}",
        "a: \u{1f600}",
        "a: 1\rb: 2",
        "a: 0x_",
        "a: 1\n...\n",
    ];

    const NOT_LOADED: &[&str] = &[
        "a: |# c\n  x",
        "a: \"x\"# c\nb: x\"#y: z",
        "a:\t1",
        "a: \t1",
        "a:\t\n  b: 1",
        "a: \t\n  b: 1",
        "a: 1\n\t\nb: 2",
        "a: 1\n\t# c\nb: 2",
        "a: 1\n  \t# c\nb: 2",
        "a: 1\n\t",
        "a: \"1\"\t# c",
        "a: \"1\"\t\nb: 2",
        "a: '1'\n\t\nb: 2",
        "a: x\n  \ty",
        "a: x\n\ty",
        "\"a\"\t: 1",
        "a: \"x\\\ty\"",
        "a: \"x\\/y\"",
        "\t# c\na: 1",
        "\t\na: 1",
        "# c\n\t\na: 1",
        "a: 1 # c\n\t\nb: 2",
        "a:\n\t\n  b: 1",
        "a:\n  -\tx",
        "a:\n  - \tx",
        "a: [1,\t2]",
        "a: [1, 2]\t",
        "a: {b:\t1}",
        "a: [\n\t1\n ]",
        "a: |\t\n  z\n",
        "a: |\n  z\n\t\nb: 1",
        "a: |\n  z\n\t# c\nb: 1",
        "a: &x\t1",
        "a: &x 1\nb: *x\t",
        "---\t\na: 1",
        "a: 1\n---\t\nb: 1",
        "a:\n\tb: 1",
        "password: !abc123",
        "password: !abc123 x",
        "password: !!abc",
        "a: !!java.lang.String x",
        "a: !Ref x",
        "a: *abc",
        "a: @abc",
        "a: `abc",
        "a: %abc",
        "a: [a?b]",
        "a: [http://x:1/y?a=1]",
        "a: {b: http://x/?a=1}",
        "a: [:x]",
        "a: [${x:1}]",
        "a: \"\\d\"",
        "a: x\u{1}y",
        "a: x\u{7f}y",
        "a: \"x\u{7f}y\"",
        "# \u{1}\na: 1",
        "a: 1\n<<<<<<< HEAD\nb: 1\n=======\nb: 2\n>>>>>>> x\n",
        "a: |\n  x\n<<<<<<< HEAD\n  b\n=======\n  c\n>>>>>>> x\n",
    ];

    #[test]
    fn the_check_agrees_with_spring_boot() {
        let rejected = LOADED.iter().filter(|text| check(Yaml, text).is_err());
        let accepted = NOT_LOADED.iter().filter(|text| check(Yaml, text).is_ok());
        let disagreements: Vec<_> = rejected.chain(accepted).collect();
        assert!(disagreements.is_empty(), "{disagreements:#?}");
    }
}
