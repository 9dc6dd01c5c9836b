//! Checks the syntax of a config by its format, before a person saves it.

mod spring_yaml;

use std::ops::Range;

use quick_xml::{
    escape::{resolve_predefined_entity, unescape_with},
    events::{BytesStart, Event},
};
use roster_model::ConfigFormat;
use roster_schema::SyntaxError;
use serde::de::IgnoredAny;

/// A mistake in a text. The line and the column count from 1, the column in characters.
struct Mistake {
    line: usize,
    column: usize,
    problem: String,
}

impl Mistake {
    /// The mistake at a byte offset in `text`.
    fn at(text: &str, offset: usize, problem: &str) -> Self {
        let before = &text[..text.floor_char_boundary(offset)];
        let last_line = before.rsplit('\n').next().unwrap_or_default();
        Self {
            line: before.matches('\n').count() + 1,
            column: last_line.chars().count() + 1,
            problem: problem.to_owned(),
        }
    }
}

/// Checks the syntax of a config's content, and returns the first mistake that the usual parsers of
/// its format would reject. A leading byte order mark is ignored. Text and HTML are valid unless
/// they have an unresolved merge conflict.
pub fn check(format: ConfigFormat, text: &str) -> Result<(), SyntaxError> {
    let text = text.trim_start_matches('\u{feff}');
    let checked = check_conflict_markers(format, text).and_then(|()| match format {
        ConfigFormat::Text | ConfigFormat::Html => Ok(()),
        ConfigFormat::Yaml => check_yaml(text),
        ConfigFormat::Json => check_json(text),
        ConfigFormat::Properties => check_properties(text),
        ConfigFormat::Xml => check_xml(text),
        ConfigFormat::Toml => check_toml(text),
    });

    checked.map_err(|mistake| SyntaxError {
        format: format.name().into(),
        line: mistake.line,
        column: mistake.column,
        message: mistake.problem,
    })
}

/// The lines of a text, each with its byte offset. As in Java, a lone CR ends a line too.
fn lines_with_offsets(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.split(['\n', '\r']).scan(0, |next, line| {
        let offset = *next;
        *next += line.len() + 1;
        Some((offset, line))
    })
}

/// Rejects the markers that Git leaves after a merge conflict.
fn check_conflict_markers(format: ConfigFormat, text: &str) -> Result<(), Mistake> {
    let find = |is_marker: fn(&str) -> bool| {
        let (offset, _) = lines_with_offsets(text).find(|(_, line)| is_marker(line))?;
        Some(offset)
    };
    let start = find(|line| line.starts_with("<<<<<<< "));
    let end = find(|line| line.starts_with(">>>>>>> "));

    // Any line is a valid property, so no parser would notice a single forgotten marker. In free
    // text, a single marker may be decoration.
    let marker = match format {
        ConfigFormat::Properties => start.or_else(|| find(|line| line == "=======")).or(end),
        _ => end.and(start),
    };
    match marker {
        Some(offset) => Err(Mistake::at(
            text,
            offset,
            "this is a Git conflict marker; resolve the conflict",
        )),
        None => Ok(()),
    }
}

/// Checks TOML syntax.
fn check_toml(text: &str) -> Result<(), Mistake> {
    let Err(error) = text.parse::<toml::Table>() else {
        return Ok(());
    };
    let offset = error.span().unwrap_or_default().start;
    Err(Mistake::at(text, offset, error.message()))
}

/// The message of a parser's error without its closing "at line …", because `SyntaxError` shows the
/// position itself.
fn without_position(error: &impl ToString) -> String {
    let mut message = error.to_string();
    if let Some(end) = message.rfind(" at line ") {
        message.truncate(end);
    }
    message
}

/// Checks YAML syntax as Spring does: a config may have several documents, but no duplicate key.
fn check_yaml(text: &str) -> Result<(), Mistake> {
    // Accept valid YAML that the parser rejects by default: `.inf` and `.nan`, `!!binary` values
    // that are not UTF-8, and many aliases of one anchor.
    let options = serde_saphyr::options! {
        non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::PassThrough,
        ignore_binary_tag_for_string: true,
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
    };
    let Err(error) = serde_saphyr::from_multiple_with_options::<IgnoredAny>(text, options) else {
        return spring_yaml::check(text);
    };

    // Cut off the parser's advice about its options, which is useless to the author of a config.
    let mut problem = without_position(error.without_snippet());
    if let Some(end) = problem.find(", set Duplicate") {
        problem.truncate(end);
    }

    let (line, column) = match error.location() {
        Some(at) => (at.line() as usize, at.column() as usize),
        None => (1, 1),
    };
    Err(Mistake {
        line,
        column,
        problem,
    })
}

/// Checks JSON syntax.
fn check_json(text: &str) -> Result<(), Mistake> {
    let Err(error) = serde_json::from_str::<IgnoredAny>(text) else {
        return Ok(());
    };

    // serde_json counts columns in bytes, but people count characters.
    let line_start: usize = text
        .split_inclusive('\n')
        .take(error.line().saturating_sub(1))
        .map(str::len)
        .sum();
    let offset = line_start + error.column().saturating_sub(1);
    Err(Mistake::at(text, offset, &without_position(&error)))
}

/// Checks the syntax of Java properties. `java.util.Properties` rejects only `\u` without four
/// hexadecimal digits.
fn check_properties(text: &str) -> Result<(), Mistake> {
    for (offset, line) in lines_with_offsets(text) {
        let is_comment = line.trim_start().starts_with(['#', '!']);
        if is_comment {
            continue;
        }

        if let Some(backslash) = find_bad_unicode_escape(line) {
            let problem = r"\u needs four hexadecimal digits; write a backslash as \\";
            return Err(Mistake::at(text, offset + backslash, problem));
        }
    }
    Ok(())
}

/// The byte offset of the first `\u` that lacks its four digits, as in `C:\users`.
fn find_bad_unicode_escape(line: &str) -> Option<usize> {
    let mut rest = line;
    while let Some((_, escape)) = rest.split_once('\\') {
        if escape.starts_with('u') && !escape.get(1..5).is_some_and(is_hex) {
            return Some(line.len() - escape.len() - 1);
        }
        // An escaped backslash begins no further escape.
        rest = escape.strip_prefix('\\').unwrap_or(escape);
    }
    None
}

fn is_hex(digits: &str) -> bool {
    digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Checks that XML is well-formed, including rules that quick-xml does not enforce, such as a
/// single root element.
fn check_xml(text: &str) -> Result<(), Mistake> {
    let mut reader = quick_xml::Reader::from_str(text);
    reader.config_mut().check_comments = true;
    let mut checker = XmlChecker {
        has_doctype: text.contains("<!DOCTYPE"),
        ..XmlChecker::default()
    };

    loop {
        let start = reader.buffer_position() as usize;
        let event = match reader.read_event() {
            Ok(Event::Eof) => break,
            Ok(event) => event,
            Err(error) => {
                let offset = reader.error_position() as usize;
                return Err(Mistake::at(text, offset, &error.to_string()));
            }
        };
        let end = reader.buffer_position() as usize;
        if let Err(problem) = checker.check_event(&event, text, start..end) {
            return Err(Mistake::at(text, start, &problem));
        }
    }

    if let Some(start) = checker.open_elements.pop() {
        return Err(Mistake::at(text, start, "this element is not closed"));
    }
    if !checker.has_root {
        return Err(Mistake::at(text, text.len(), "there is no element"));
    }
    Ok(())
}

/// Enforces the rules of XML that quick-xml leaves to its caller.
#[derive(Default)]
struct XmlChecker {
    /// Whether the document has a document type, which may declare more entities.
    has_doctype: bool,
    has_root: bool,
    /// The byte offset at which each open element begins.
    open_elements: Vec<usize>,
}

impl XmlChecker {
    /// Checks the next event, which was parsed from `span` of `text`.
    fn check_event(
        &mut self,
        event: &Event<'_>,
        text: &str,
        span: Range<usize>,
    ) -> Result<(), String> {
        let start = span.start;
        match event {
            Event::Start(tag) => {
                self.check_start_tag(tag, &text[span])?;
                self.open_elements.push(start);
            }
            Event::Empty(tag) => self.check_start_tag(tag, &text[span])?,
            Event::End(_) => {
                self.open_elements.pop();
            }
            Event::GeneralRef(_) => self.check_entities(&text[span])?,
            Event::Decl(_) if start > 0 => return Err("nothing may come before <?xml".into()),
            Event::Text(_) if self.open_elements.is_empty() && !text[span].trim().is_empty() => {
                return Err("this text is outside of the root element".into());
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks the attributes of a tag with this `source`, and that it begins no second root.
    fn check_start_tag(&mut self, tag: &BytesStart<'_>, source: &str) -> Result<(), String> {
        self.check_entities(source)?;
        if let Some(error) = tag.attributes().find_map(Result::err) {
            return Err(error.to_string());
        }
        if source[1..].contains('<') {
            return Err("write < in an attribute as &lt;".into());
        }

        if self.has_root && self.open_elements.is_empty() {
            return Err("a document has one root element".into());
        }
        self.has_root = true;
        Ok(())
    }

    /// Checks that each `&` begins an entity. With a document type, any legal name is accepted.
    fn check_entities(&self, source: &str) -> Result<(), String> {
        let unescaped = unescape_with(source, |name| {
            let is_legal = name
                .chars()
                .all(|c| c.is_alphanumeric() || "._-:".contains(c));
            if self.has_doctype && is_legal {
                Some("")
            } else {
                resolve_predefined_entity(name)
            }
        });
        match unescaped {
            Ok(_) => Ok(()),
            Err(_) => Err("& begins no known entity here; write it as &amp;".into()),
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
            (Text, "Title\n=======\n>>>>>>> Welcome\n"),
            (Properties, "# =======\na=<<<<<<< b\n"),
        ] {
            assert_eq!(check(format, text), Ok(()), "{text}");
        }
    }

    #[test]
    fn a_mistake_has_its_line_and_column() {
        for (format, text, at) in [
            (Yaml, "a: 1\nb: c: d\n", (2, 5)),
            (Yaml, "a: 1\nb: 2\na: 3\n", (3, 1)),
            (Yaml, "名: 1\nb: \t2\n", (2, 4)),
            (Yaml, "名: 1\npassword: !abc123\nuser: a\n", (2, 11)),
            (Yaml, "passwords:\n- !abc123\n- b\n", (2, 3)),
            (
                Properties,
                "a=1\r\n<<<<<<< HEAD\r\nb=1\r\n=======\r\nb=2\r\n>>>>>>> main\r\n",
                (2, 1),
            ),
            (Properties, "b=1\n=======\nb=2\n", (2, 1)),
            (Properties, "b=2\n>>>>>>> main\n", (2, 1)),
            (Properties, "#\ra=c:\\users", (1, 7)),
            (Text, "<<<<<<< HEAD\na\n=======\nb\n>>>>>>> main\n", (1, 1)),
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
                !error.message.contains("line") && !error.message.contains("Policy"),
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
