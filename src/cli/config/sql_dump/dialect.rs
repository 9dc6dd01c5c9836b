//! The dialects of SQL in which dumps come, and how to tell them apart.

use anyhow::{Result, anyhow};
use clap::ValueEnum;
use sqlparser::{
    dialect::{Dialect, MySqlDialect, PostgreSqlDialect},
    tokenizer::{Token, TokenWithSpan, Tokenizer, Whitespace},
};

use super::{CONFIGS, NAMESPACES, Tokens, first_word, postgres};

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
        // In the wrong dialect the tokenizer may fail. The tokens before that are enough.
        let mut tokens = Vec::new();
        let _ = Self::Mysql
            .tokenizer(text)
            .tokenize_with_location_into_buf(&mut tokens);

        for (index, token) in tokens.iter().enumerate() {
            // From here on the dialects disagree about what is inside a string.
            if let Token::SingleQuotedString(text) | Token::NationalStringLiteral(text) =
                &token.token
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
        match &tokens.first()?.token {
            Token::Whitespace(Whitespace::SingleLineComment { comment, .. }) => {
                let is_header =
                    comment.starts_with(" MySQL dump") || comment.starts_with(" MariaDB dump");
                is_header.then_some(Self::Mysql)
            }
            Token::Word(word) if word.quote_style == Some('`') => Some(Self::Mysql),
            Token::Word(_) | Token::DoubleQuotedString(_) => match first_word(tokens).as_str() {
                "auto_increment" | "innodb" | "utf8mb4" => Some(Self::Mysql),
                "standard_conforming_strings" | "pg_catalog" | "stdin" => Some(Self::Postgresql),
                // The default schema, as in `public.config_info`.
                "public" => {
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

    fn tokenizer(self, text: &str) -> Tokenizer<'_> {
        let dialect: &'static dyn Dialect = match self {
            Self::Mysql => &MySqlDialect {},
            Self::Postgresql => &PostgreSqlDialect {},
        };
        Tokenizer::new(dialect, text).with_unescape(false)
    }

    /// Splits a dump into tokens, without white space and comments. Plain strings keep their
    /// escapes.
    pub(super) fn tokenize(self, text: &str) -> Result<Vec<TokenWithSpan>> {
        let mut tokens = self
            .tokenizer(text)
            .tokenize_with_location()
            .map_err(|error| anyhow!("line {}: {}", error.location.line, error.message))?;
        tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));

        if self == Self::Postgresql {
            postgres::remove_meta_commands(&mut tokens);
            postgres::apply_string_setting(&mut tokens)?;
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

/// The value of a string literal by the rules of MySQL. sqlparser 0.64 would turn `\a` and `\f`
/// into control characters.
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
