//! The dialects of SQL in which dumps come, and how to tell them apart.

use anyhow::Result;
use clap::ValueEnum;

use super::{
    CONFIGS, NAMESPACES, Tokens, first_word,
    lexer::{Cursor, Token, TokenKind},
    postgres,
};

/// The database that a dump is written for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(in crate::config) enum SqlDialect {
    #[default]
    Mysql,
    Postgresql,
}

impl SqlDialect {
    /// Looks for something that only one of the databases writes. Strings do not count, because a
    /// config may contain SQL.
    pub(super) fn detect(text: &str) -> Option<Self> {
        // In the wrong dialect the lexer may fail. The tokens before that are enough.
        let mut tokens = Vec::new();
        let _ = Cursor::new(text).scan_mysql(&mut tokens);

        for (index, token) in tokens.iter().enumerate() {
            // From here on the dialects disagree about what is inside a string.
            if let TokenKind::SingleQuoted(text) = token.kind
                && text.contains("\\'")
            {
                break;
            }
            if let Some(dialect) = Self::revealed_by(&tokens[index..]) {
                return Some(dialect);
            }
        }
        None
    }

    /// The dialect that alone has what `tokens` begin with.
    fn revealed_by(tokens: Tokens<'_>) -> Option<Self> {
        match tokens.first()?.kind {
            TokenKind::LineComment(comment) => {
                let is_header =
                    comment.starts_with(" MySQL dump") || comment.starts_with(" MariaDB dump");
                is_header.then_some(Self::Mysql)
            }
            TokenKind::Backticked(_) => Some(Self::Mysql),
            TokenKind::Word(_) | TokenKind::DoubleQuoted(_) => match first_word(tokens).as_str() {
                "auto_increment" | "innodb" | "utf8mb4" => Some(Self::Mysql),
                "standard_conforming_strings" | "pg_catalog" | "stdin" => Some(Self::Postgresql),
                // The default schema, as in `public.config_info`.
                "public" if tokens.get(1)?.kind == TokenKind::Symbol('.') => {
                    let table = first_word(tokens.get(2..)?);
                    [CONFIGS, NAMESPACES]
                        .contains(&table.as_str())
                        .then_some(Self::Postgresql)
                }
                _ => None,
            },
            _ => None,
        }
    }

    /// Splits a dump into tokens, without white space and comments. Plain strings keep their
    /// escapes.
    pub(super) fn tokenize(self, text: &str) -> Result<Vec<Token<'_>>> {
        let mut tokens = Vec::new();
        match self {
            Self::Mysql => {
                Cursor::new(text).scan_mysql(&mut tokens)?;
                tokens.retain(|token| !matches!(token.kind, TokenKind::LineComment(_)));
            }
            Self::Postgresql => {
                Cursor::new(text).scan_postgresql(&mut tokens)?;
                postgres::apply_string_setting(&mut tokens)?;
            }
        }
        Ok(tokens)
    }

    /// The value of a string literal, given the text between its quotes.
    pub(super) fn unescape(self, literal: &str, quote: char) -> String {
        match self {
            Self::Mysql => unescape_mysql(literal, quote),
            Self::Postgresql => literal.replace("''", "'"),
        }
    }
}

/// The value of a string literal by the rules of MySQL.
fn unescape_mysql(literal: &str, quote: char) -> String {
    let mut value = String::new();
    let mut chars = literal.chars();
    while let Some(c) = chars.next() {
        // A quote inside the literal is doubled, so it escapes as a backslash does.
        let begins_escape = c == '\\' || c == quote;
        if !begins_escape {
            value.push(c);
            continue;
        }

        match chars.next() {
            None => value.push(c),
            Some('0') => value.push('\0'),
            Some('b') => value.push('\x08'),
            Some('n') => value.push('\n'),
            Some('r') => value.push('\r'),
            Some('t') => value.push('\t'),
            Some('Z') => value.push('\x1a'),
            // MySQL keeps the backslash before the wildcards of `LIKE`.
            Some(wildcard @ ('%' | '_')) => value.extend([c, wildcard]),
            Some(other) => value.push(other),
        }
    }
    value
}
