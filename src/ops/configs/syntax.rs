//! Checks the syntax of a config by its format, before a person saves it.

use quick_xml::{
    escape::{resolve_predefined_entity, unescape_with},
    events::Event,
};
use roster_model::ConfigFormat;
use roster_schema::SyntaxError;
use serde::de::IgnoredAny;

/// The line and the column of a mistake, and what it is.
type Mistake = ((usize, usize), String);

/// Checks the syntax of a config's content, and returns the first mistake that the usual parsers of
/// its format would refuse. A leading byte order mark is ignored. Text and HTML are always valid.
pub fn check(format: ConfigFormat, text: &str) -> Result<(), SyntaxError> {
    let text = text.trim_start_matches('\u{feff}');
    let checked = match format {
        ConfigFormat::Text | ConfigFormat::Html => Ok(()),
        ConfigFormat::Yaml => yaml(text),
        ConfigFormat::Json => json(text),
        ConfigFormat::Properties => properties(text),
        ConfigFormat::Xml => xml(text),
        ConfigFormat::Toml => text.parse::<toml::Table>().map(drop).map_err(|error| {
            (
                position(text, error.span().map_or(0, |span| span.start)),
                error.message().to_owned(),
            )
        }),
    };
    checked.map_err(|((line, column), problem)| SyntaxError {
        format: format.name().into(),
        line,
        column,
        problem,
    })
}

/// The line and the column, in characters, of a byte offset in `text`. Both count from 1.
fn position(text: &str, offset: usize) -> (usize, usize) {
    let before = &text[..text.floor_char_boundary(offset)];
    let line = before.rsplit('\n').next().unwrap_or_default();
    (before.matches('\n').count() + 1, line.chars().count() + 1)
}

/// The message of a parser's error without its closing "at line …", because `SyntaxError` shows the
/// position itself.
fn problem(error: &impl ToString) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ")
        .map_or(text.as_str(), |(problem, _)| problem)
        .to_owned()
}

/// Checks YAML syntax as Spring does: a config may have several documents, but no duplicate key.
fn yaml(text: &str) -> Result<(), Mistake> {
    let options = serde_saphyr::options! { non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::PassThrough, ignore_binary_tag_for_string: true, budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false }, };
    serde_saphyr::from_multiple_with_options::<IgnoredAny>(text, options)
        .map(drop)
        .map_err(|error| {
            let at = error
                .location()
                .map_or((1, 1), |at| (at.line() as usize, at.column() as usize));
            // Cut off the parser's advice about its own options, which is useless to the author of
            // a config.
            (
                at,
                problem(error.without_snippet())
                    .split(", set Duplicate")
                    .next()
                    .unwrap_or_default()
                    .to_owned(),
            )
        })
}

/// Checks JSON syntax.
fn json(text: &str) -> Result<(), Mistake> {
    serde_json::from_str::<IgnoredAny>(text)
        .map(drop)
        .map_err(|error| {
            // serde_json counts columns in bytes, but people count characters.
            let start: usize = text
                .split_inclusive('\n')
                .take(error.line().saturating_sub(1))
                .map(str::len)
                .sum();
            (
                position(text, start + error.column().saturating_sub(1)),
                problem(&error),
            )
        })
}

/// Checks the syntax of Java properties. `java.util.Properties` refuses only `\u` without four
/// hexadecimal digits.
fn properties(text: &str) -> Result<(), Mistake> {
    for (index, line) in text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim_start().starts_with(['#', '!']))
    {
        let mut rest = line;
        while let Some((_, escape)) = rest.split_once('\\') {
            let is_hex = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            if escape.starts_with('u') && !escape.get(1..5).is_some_and(is_hex) {
                let column = line[..line.len() - escape.len()].chars().count();
                return Err((
                    (index + 1, column),
                    r"\u needs four hexadecimal digits; write a backslash as \\".into(),
                ));
            }
            rest = escape.strip_prefix('\\').unwrap_or(escape);
        }
    }
    Ok(())
}

/// Checks that XML is well-formed, including rules that quick-xml does not enforce, such as a
/// single root element.
fn xml(text: &str) -> Result<(), Mistake> {
    let mut reader = quick_xml::Reader::from_str(text);
    reader.config_mut().check_comments = true;
    // Where the open elements begin, and how many elements have no parent.
    let mut open = Vec::new();
    let mut roots = 0;
    // A document type may declare more entities.
    let has_doctype = text.contains("<!DOCTYPE");
    let is_escaped = |part: &str| {
        let is_name = |name: &str| {
            name.chars()
                .all(|c| c.is_alphanumeric() || "._-:".contains(c))
        };
        let entity = |name: &str| {
            resolve_predefined_entity(name).or((has_doctype && is_name(name)).then_some(""))
        };
        unescape_with(part, entity).is_ok()
    };
    loop {
        let at = reader.buffer_position() as usize;
        let mistake = |at, problem: &dyn ToString| Err((position(text, at), problem.to_string()));
        match reader.read_event() {
            Err(error) => return mistake(reader.error_position() as usize, &error),
            Ok(Event::Start(_) | Event::Empty(_) | Event::GeneralRef(_))
                if !is_escaped(&text[at..reader.buffer_position() as usize]) =>
            {
                return mistake(at, &"& begins no known entity here; write it as &amp;");
            }
            Ok(ref event @ (Event::Start(ref element) | Event::Empty(ref element))) => {
                roots += usize::from(open.is_empty());
                if let Some(error) = element.attributes().find_map(Result::err) {
                    return mistake(at, &error);
                } else if text[at + 1..reader.buffer_position() as usize].contains('<') {
                    return mistake(at, &"write < in an attribute as &lt;");
                } else if roots > 1 {
                    return mistake(at, &"a document has one root element");
                }
                if matches!(event, Event::Start(_)) {
                    open.push(at);
                }
            }
            Ok(Event::Decl(_)) if at > 0 => return mistake(at, &"nothing may come before <?xml"),
            Ok(Event::End(_)) => drop(open.pop()),
            Ok(Event::Text(_))
                if open.is_empty()
                    && !text[at..reader.buffer_position() as usize]
                        .trim()
                        .is_empty() =>
            {
                return mistake(at, &"this text is outside of the root element");
            }
            Ok(Event::Eof) => {
                return match open.pop() {
                    Some(at) => mistake(at, &"this element is not closed"),
                    None if roots == 0 => mistake(at, &"there is no element"),
                    None => Ok(()),
                };
            }
            Ok(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use roster_model::ConfigFormat::{Json, Properties, Text, Toml, Xml, Yaml};

    use super::*;

    #[test]
    fn usual_configs_are_valid() {
        for (format, text) in [
            (Yaml, "a: ${b:1}\nlist: [1, 2]\n---\na: 2\n"),
            (
                Yaml,
                "base: &base {a: 1}\nown:\n  <<: *base\n  a: 2\n404: .inf\n",
            ),
            (Yaml, "rules:\n- !SHARDING\n  tables: {}\n- !SINGLE\n"),
            (Yaml, &format!("a: &a 1\nb:\n{}", "- *a\n".repeat(150))),
            (Yaml, "# only a comment\n"),
            (Json, "\u{feff}[{\"resource\": \"名\"}]"),
            (
                Properties,
                "# c:\\users\npath=c:\\\\users\nname=\\u540d\nnothing\n",
            ),
            (
                Xml,
                "<?xml version=\"1.0\"?>\n<!DOCTYPE a>\n<a b=\"1\"><c/>&amp;</a>\n",
            ),
            (Toml, "[a]\nb = 1\n"),
            (Text, "{"),
        ] {
            assert_eq!(check(format, text), Ok(()), "{text}");
        }
    }

    #[test]
    fn a_mistake_has_its_line_and_column() {
        for (format, text, at) in [
            (Yaml, "a: 1\nb: c: d\n", (2, 5)),
            (Yaml, "a: 1\nb: 2\na: 3\n", (3, 1)),
            (Json, "{\n \"名\": x}", (2, 7)),
            (Properties, "a=1\n名=c:\\users", (2, 5)),
            (Xml, "<a>\n <b></c>\n</a>", (2, 5)),
            (Xml, "<a>\n <b>", (2, 2)),
            (Xml, "<a/><b/>", (1, 5)),
            (Xml, "<a b=1/>", (1, 1)),
            (Xml, "a=1", (1, 1)),
            (Xml, "\n<?xml version=\"1.0\"?><a/>", (2, 1)),
            (Xml, "<a b=\"<\"/>", (1, 1)),
            (Xml, "<!DOCTYPE a>\n<a url=\"x?a=1&b=2\"/>", (2, 1)),
            (Xml, "<a>\n<b url=\"x?a=1&b=2\"/></a>", (2, 1)),
            (Xml, "<a>&nbsp;</a>", (1, 4)),
            (Toml, "a = 1\nb = \n", (2, 5)),
        ] {
            let error = check(format, text).expect_err(text);
            assert_eq!((error.line, error.column), at, "{error}");
            assert!(
                !error.problem.contains("line") && !error.problem.contains("Policy"),
                "{error}"
            );
        }
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        let nested = |start: &str| start.repeat(20_000);
        for (format, text) in [
            (Yaml, nested("[")),
            (Yaml, nested("- ")),
            (Json, nested("[")),
            (Xml, nested("<a>")),
        ] {
            assert!(check(format, &text).is_err());
        }
        assert!(check(Toml, &format!("a = {}", nested("["))).is_err());
    }
}
