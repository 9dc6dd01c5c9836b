//! What only dumps of PostgreSQL have: `COPY`, strings with escapes, and a setting for strings.

use std::ops::RangeInclusive;

use anyhow::{Context, Result, bail, ensure};
use winnow::{
    Parser,
    combinator::{alt, preceded, repeat},
    error::ContextError,
    token::{any, none_of, one_of, take_while},
};

use super::{DumpTables, Token, TokenKind, Tokens, first_word, is_semicolon, line_of};

/// Fails, with the way to convert it, if a file has the custom or the tar format of `pg_dump`.
pub(in crate::config) fn reject_archive(bytes: &[u8]) -> Result<()> {
    ensure!(
        !bytes.starts_with(b"PGDMP") && !bytes.starts_with(b"toc.dat\0"),
        "it has the custom or the tar format of pg_dump; convert it to SQL with `pg_restore \
         --file nacos.sql FILE`"
    );
    Ok(())
}

/// Whether a text has the first comment of `pg_dump`, but not its last. Nothing else shows that a
/// dump was cut between two statements.
pub(super) fn lacks_trailer(text: &str) -> bool {
    text.lines().nth(1) == Some("-- PostgreSQL database dump")
        && !text
            .lines()
            .rev()
            .any(|line| line == "-- PostgreSQL database dump complete")
}

/// While `standard_conforming_strings` is off, `'text'` means `E'text'`. Decodes these strings.
pub(super) fn apply_string_setting(tokens: &mut [Token<'_>]) -> Result<()> {
    let mut has_escapes = false;
    for statement in tokens.split_mut(is_semicolon) {
        if let Some(value) = new_string_setting(statement) {
            has_escapes = ["off", "false", "no", "0"].contains(&value.as_str());
        }
        if !has_escapes {
            continue;
        }

        for token in statement {
            if let TokenKind::SingleQuoted(literal) = token.kind {
                let text = unescape(literal).with_context(|| {
                    format!("line {}: this string has an invalid escape", token.line)
                })?;
                token.kind = TokenKind::Decoded(text);
            }
        }
    }
    Ok(())
}

/// The value, in lower case, to which a statement sets `standard_conforming_strings`.
fn new_string_setting(statement: Tokens<'_>) -> Option<String> {
    let assignment @ [_name, _operator, value] = statement.last_chunk::<3>()?;
    if first_word(statement) != "set" || first_word(assignment) != "standard_conforming_strings" {
        return None;
    }

    match value.kind {
        TokenKind::Word(text) | TokenKind::SingleQuoted(text) | TokenKind::Number(text) => {
            Some(text.to_lowercase())
        }
        _ => None,
    }
}

/// The value of `E'text'`, given the text between its quotes. `None` if an escape is invalid.
pub(super) fn unescape(literal: &str) -> Option<String> {
    let character = alt((
        none_of(['\\', '\'']),
        "''".value('\''),
        preceded('\\', escape),
    ));
    repeat(0.., character).parse(literal).ok()
}

/// The character for what follows a backslash in `E'text'`. Fails for NUL, which no text may
/// contain, and for a byte that is only a part of a character.
fn escape(input: &mut &str) -> winnow::Result<char> {
    let byte = alt((preceded('x', digits(1..=2, 16)), digits(1..=3, 8)));
    let code_point = alt((
        preceded('u', digits(4..=4, 16)),
        preceded('U', digits(8..=8, 16)),
    ));
    let letter = any.map(|letter| match letter {
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        other => other,
    });

    alt((
        // Three octal digits can exceed a byte. PostgreSQL drops the highest bit.
        byte.map(|code| char::from_u32(code & 0xff).filter(char::is_ascii)),
        code_point.map(char::from_u32),
        one_of(['u', 'U']).value(None),
        letter.map(Some),
    ))
    .verify_map(|character: Option<char>| character.filter(|c| *c != '\0'))
    .parse_next(input)
}

/// A number with `count` digits.
fn digits<'a>(count: RangeInclusive<usize>, radix: u32) -> impl Parser<&'a str, u32, ContextError> {
    take_while(count, move |c: char| c.is_digit(radix))
        .try_map(move |digits| u32::from_str_radix(digits, radix))
}

/// Whether a statement is a `COPY` with at least one row.
pub(super) fn copies_rows(statement: Tokens<'_>) -> bool {
    let last = statement.last().map(|last| &last.kind);
    matches!(last, Some(TokenKind::CopyRows { rows, .. }) if !rows.is_empty())
}

/// The text in a field of `COPY`, which is empty for `NULL`. `None` if the field has an escape that
/// PostgreSQL never writes.
fn decode_field(field: &str) -> Option<String> {
    let mut text = String::new();
    if field == r"\N" {
        return Some(text);
    }

    let mut chars = field.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            text.push(c);
            continue;
        }
        text.push(match chars.next()? {
            '\\' => '\\',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            _ => return None,
        });
    }
    Some(text)
}

impl DumpTables {
    /// Adds the rows of a `COPY`. `rest` is what follows the name of the table.
    pub(super) fn copy(
        &mut self,
        statement: Tokens<'_>,
        table: &str,
        mut rest: Tokens<'_>,
        default_namespace: &str,
    ) -> Result<()> {
        let columns = self.take_columns(table, &mut rest);
        let [
            _from,
            _stdin,
            Token {
                kind: TokenKind::CopyRows { rows, .. },
                line: first_line,
            },
        ] = rest
        else {
            bail!(
                "line {}: a COPY must be `FROM stdin` without options, and be followed by its rows",
                line_of(statement)
            );
        };

        for (line, fields) in (*first_line..).zip(rows.lines()) {
            let mut values = Vec::new();
            for field in fields.split('\t') {
                let text = decode_field(field).with_context(|| {
                    format!("line {line}: the row has an escape that pg_dump does not write")
                })?;
                let kind = TokenKind::Decoded(text);
                values.push(Token { kind, line });
            }

            let row = columns.row(values.chunks(1).collect(), line)?;
            let keeps_first = false;
            self.add_row(table, &row, default_namespace, keeps_first)?;
        }
        Ok(())
    }
}
