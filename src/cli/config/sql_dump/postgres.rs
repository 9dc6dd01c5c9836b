//! What only dumps of PostgreSQL have: `COPY`, commands for `psql`, and a setting for strings.

use std::borrow::Cow;

use anyhow::{Context, Result, bail, ensure};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{DumpTables, SqlDialect, Tokens, first_word, is_semicolon, line_of};

/// Fails, with the way to convert it, if a file has the custom or the tar format of `pg_dump`.
pub(in crate::config) fn refuse_archive(bytes: &[u8]) -> Result<()> {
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

/// Removes the commands `\restrict` and `\unrestrict`, with which `pg_dump` encloses a dump. Their
/// key is random, and the tokenizer would refuse one that begins like a number, such as `0xZ`.
pub(super) fn without_restrict_key(text: &str) -> Cow<'_, str> {
    let first_command = text
        .lines()
        .find(|line| !line.is_empty() && !line.starts_with("--"));
    match first_command.and_then(|line| line.strip_prefix(r"\restrict ")) {
        Some(key) => text
            .replace(&format!("\n\\restrict {key}"), "\n")
            .replace(&format!("\n\\unrestrict {key}"), "\n")
            .into(),
        None => text.into(),
    }
}

/// Removes the commands for `psql`, such as `\connect`. They end with their line.
pub(super) fn remove_meta_commands(tokens: &mut Vec<TokenWithSpan>) {
    let mut command_line = None;
    let mut is_between_statements = true;
    tokens.retain(|token| {
        let line = Some(token.span.start.line);
        if is_between_statements && token.token == Token::Backslash {
            command_line = line;
        }
        if line == command_line {
            return false;
        }
        is_between_statements = is_semicolon(token);
        true
    });
}

/// While `standard_conforming_strings` is off, `'text'` means `E'text'`. Rewrites these strings.
pub(super) fn apply_string_setting(tokens: &mut [TokenWithSpan]) -> Result<()> {
    let mut has_escapes = false;
    for statement in tokens.split_mut(is_semicolon) {
        if let [.., name, _, value] = &*statement
            && first_word(statement) == "set"
            && name
                .token
                .to_string()
                .eq_ignore_ascii_case("standard_conforming_strings")
        {
            let value = value.token.to_string().to_lowercase();
            has_escapes = ["off", "false", "no", "0"].contains(&value.trim_matches('\''));
        }
        if !has_escapes {
            continue;
        }

        for token in statement {
            if let Token::SingleQuotedString(literal) = &token.token {
                let escaped = SqlDialect::Postgresql.tokenize(&format!("E'{literal}'"));
                let Ok([string]) = escaped.as_deref() else {
                    bail!(
                        "line {}: this string has an invalid escape",
                        token.span.start.line
                    );
                };
                token.token = string.token.clone();
            }
        }
    }
    Ok(())
}

/// Whether a statement is a `COPY` with at least one row.
pub(super) fn copies_rows(statement: Tokens<'_>) -> bool {
    let last = statement.last().map(|last| &last.token);
    matches!(last, Some(Token::CopyData { data, .. }) if !data.is_empty())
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
            TokenWithSpan {
                token: Token::CopyData { data, .. },
                span,
            },
        ] = rest
        else {
            bail!(
                "line {}: a COPY must be `FROM stdin` without options, and be followed by its rows",
                line_of(statement)
            );
        };

        for (line, fields) in (span.start.line..).zip(data.lines()) {
            let mut values = Vec::new();
            for field in fields.split('\t') {
                let text = decode_field(field).with_context(|| {
                    format!("line {line}: the row has an escape that pg_dump does not write")
                })?;
                values.push(TokenWithSpan::wrap(Token::EscapedStringLiteral(text)));
            }

            let row = columns.row(values.chunks(1).collect(), line)?;
            let keeps_first = false;
            self.add_row(table, &row, default_namespace, keeps_first)?;
        }
        Ok(())
    }
}
