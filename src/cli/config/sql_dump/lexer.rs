//! Splits a dump into tokens.
//!
//! The grammar has only what is needed to find the statements and their values: comments, quotes,
//! words and numbers. Any other character is a token of its own.

#[cfg(test)]
mod tests;

use anyhow::{Result, anyhow};
use winnow::{
    Parser,
    ascii::{digit0, digit1, hex_digit0, hex_digit1},
    combinator::{alt, delimited, eof, not, opt, peek, preceded, repeat, terminated},
    error::{ContextError, ErrMode},
    token::{any, one_of, take_till, take_until, take_while},
};

use super::{Tokens, first_word, is_semicolon, postgres};

/// A token, with the line of the dump in which it begins.
#[derive(Debug)]
pub(super) struct Token<'a> {
    pub(super) kind: TokenKind<'a>,
    pub(super) line: u64,
}

/// What a token is. The texts are without their quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TokenKind<'a> {
    /// A keyword or a name. In PostgreSQL also a name in double quotes.
    Word(&'a str),
    /// A name in backticks, which only MySQL has.
    Backticked(&'a str),
    /// `'text'` or `N'text'`, with its escapes.
    SingleQuoted(&'a str),
    /// `"text"` in MySQL, with its escapes. It is a string or a name.
    DoubleQuoted(&'a str),
    /// A string that is decoded already: `E'text'`, `$$text$$`, or a field of `COPY`.
    Decoded(String),
    Number(&'a str),
    /// The digits of `X'61'`, or of `0x61` in MySQL.
    Hex(&'a str),
    /// A comment of MySQL that ends with its line. It may name the tool that wrote the dump.
    LineComment(&'a str),
    /// The rows of a `COPY`. They are complete if the line `\.` follows them.
    CopyRows {
        rows: &'a str,
        is_complete: bool,
    },
    Symbol(char),
}

/// The error of a rule of the grammar. If no other rule may be tried, its context is the message.
type Failure = ErrMode<ContextError<&'static str>>;
type Parsed<T> = Result<T, Failure>;

/// The part of a dump that is not read yet.
pub(super) struct Cursor<'a> {
    rest: &'a str,
    line: u64,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(dump: &'a str) -> Self {
        Self {
            rest: dump,
            line: 1,
        }
    }

    /// Adds the remaining tokens by the rules of MySQL. After an error, `tokens` has those before
    /// the error.
    pub(super) fn scan_mysql(mut self, tokens: &mut Vec<Token<'a>>) -> Result<()> {
        while !self.rest.is_empty() {
            let line = self.line;
            match self.read(opt(versioned_comment))? {
                Some(rest) => Self { rest, line }.scan_mysql(tokens)?,
                None => tokens.extend(self.read_token(mysql_token)?),
            }
        }
        Ok(())
    }

    /// Adds the remaining tokens by the rules of PostgreSQL.
    pub(super) fn scan_postgresql(mut self, tokens: &mut Vec<Token<'a>>) -> Result<()> {
        while !self.rest.is_empty() {
            let Some(token) = self.read_token(postgresql_token)? else {
                continue;
            };

            match token.kind {
                // A command for `psql`, such as `\connect`, ends with its line.
                TokenKind::Symbol('\\') if tokens.last().is_none_or(is_semicolon) => {
                    self.read(rest_of_line)?;
                }
                TokenKind::Symbol(';') if ends_in_copy_from_stdin(tokens) => {
                    self.scan_after_copy(token, tokens)?;
                }
                _ => tokens.push(token),
            }
        }
        Ok(())
    }

    /// Adds the rows of a `COPY`, which begin in the line after its semicolon. Their token comes
    /// before the semicolon, so that it is part of the statement.
    fn scan_after_copy(&mut self, semicolon: Token<'a>, tokens: &mut Vec<Token<'a>>) -> Result<()> {
        let mut same_line = Self {
            line: self.line,
            rest: self.read(rest_of_line)?,
        };
        tokens.extend(self.read_token(opt(copy_rows))?);
        tokens.push(semicolon);

        while !same_line.rest.is_empty() {
            tokens.extend(same_line.read_token(postgresql_token)?);
        }
        Ok(())
    }

    /// Reads a token. `None` if `rule` has found something to skip, such as white space.
    fn read_token(
        &mut self,
        rule: impl Parser<&'a str, Option<TokenKind<'a>>, Failure>,
    ) -> Result<Option<Token<'a>>> {
        let line = self.line;
        Ok(self.read(rule)?.map(|kind| Token { kind, line }))
    }

    /// Applies a rule of the grammar. An error names the line in which the rule has stopped.
    fn read<T>(&mut self, mut rule: impl Parser<&'a str, T, Failure>) -> Result<T> {
        let before = self.rest;
        let result = rule.parse_next(&mut self.rest);

        let consumed = &before[..before.len() - self.rest.len()];
        self.line += consumed.matches('\n').count() as u64;

        result.map_err(|failure| {
            let error = failure.into_inner().unwrap_or_default();
            let message = error.context().next().unwrap_or(&"this is not SQL");
            anyhow!("line {}: {message}", self.line)
        })
    }
}

/// Whether the last statement in `tokens` is a `COPY` whose rows follow in the dump.
fn ends_in_copy_from_stdin(tokens: Tokens<'_>) -> bool {
    let statement = tokens.rsplit(is_semicolon).next().unwrap_or_default();
    first_word(statement) == "copy"
        && statement
            .windows(2)
            .any(|pair| first_word(pair) == "from" && first_word(&pair[1..]) == "stdin")
}

/// Fails so that no other rule is tried.
fn reject<T>(message: &'static str) -> Parsed<T> {
    let mut error = ContextError::new();
    error.push(message);
    Err(ErrMode::Cut(error))
}

/// Fails at the end of the dump, which has come inside a comment or a string.
fn reject_at_end<T>(input: &mut &str, message: &'static str) -> Parsed<T> {
    *input = &input[input.len()..];
    reject(message)
}

// The rules of MySQL.

/// A token, or `None` for white space and block comments.
fn mysql_token<'a>(input: &mut &'a str) -> Parsed<Option<TokenKind<'a>>> {
    // Without white space after them, two minus signs are operators.
    let comment_start = alt(("#", terminated("--", peek(one_of(char::is_whitespace)))));

    let token = alt((
        preceded(comment_start, take_till(0.., '\n')).map(TokenKind::LineComment),
        preceded(opt(one_of(['N', 'n'])), quoted_with_escapes('\'')).map(TokenKind::SingleQuoted),
        quoted_with_escapes('"').map(TokenKind::DoubleQuoted),
        quoted('`').map(TokenKind::Backticked),
        alt((hex_string, preceded("0x", hex_digit0))).map(TokenKind::Hex),
        // A name may begin with digits.
        terminated(number, not(one_of(is_mysql_word_char))).map(TokenKind::Number),
        take_while(1.., is_mysql_word_char).map(TokenKind::Word),
        symbol(&['\'', '"', '`']),
    ));
    let skipped = alt((white_space, preceded("/*", mysql_comment_text).void()));
    alt((skipped.value(None), token.map(Some))).parse_next(input)
}

/// The code in a comment such as `/*!40101 SET NAMES utf8 */`, which MySQL executes.
fn versioned_comment<'a>(input: &mut &'a str) -> Parsed<&'a str> {
    preceded(("/*!", digit0), mysql_comment_text).parse_next(input)
}

/// The text of a block comment that has begun. The first `*/` ends it.
fn mysql_comment_text<'a>(input: &mut &'a str) -> Parsed<&'a str> {
    match opt(terminated(take_until(0.., "*/"), "*/")).parse_next(input)? {
        Some(text) => Ok(text),
        None => reject_at_end(input, "the dump ends in a comment"),
    }
}

/// `@` counts, so that a variable such as `@insert` is no keyword.
fn is_mysql_word_char(c: char) -> bool {
    is_word_char(c) || c == '@'
}

// The rules of PostgreSQL.

/// A token, or `None` for white space and comments.
fn postgresql_token<'a>(input: &mut &'a str) -> Parsed<Option<TokenKind<'a>>> {
    let token = alt((
        preceded(opt(one_of(['N', 'n'])), quoted('\'')).map(TokenKind::SingleQuoted),
        escape_string.map(TokenKind::Decoded),
        dollar_quoted.map(|text| TokenKind::Decoded(text.to_owned())),
        quoted('"').map(TokenKind::Word),
        hex_string.map(TokenKind::Hex),
        alt((("0x", hex_digit1).take(), number)).map(TokenKind::Number),
        take_while(1.., is_word_char).map(TokenKind::Word),
        symbol(&['\'', '"']),
    ));
    let skipped = alt((white_space, ("--", rest_of_line).void(), nested_comment));
    alt((skipped.value(None), token.map(Some))).parse_next(input)
}

/// A block comment, which may contain others.
fn nested_comment(input: &mut &str) -> Parsed<()> {
    "/*".parse_next(input)?;

    let mut depth = 1;
    while depth > 0 {
        match opt(alt(("/*", "*/", any.take()))).parse_next(input)? {
            Some("/*") => depth += 1,
            Some("*/") => depth -= 1,
            Some(_) => {}
            None => return reject("the dump ends in a comment"),
        }
    }
    Ok(())
}

/// The value of `E'text'`, in which a backslash begins an escape.
fn escape_string(input: &mut &str) -> Parsed<String> {
    (one_of(['E', 'e']), peek('\'')).parse_next(input)?;

    match opt(quoted_with_escapes('\'').verify_map(postgres::unescape)).parse_next(input)? {
        Some(text) => Ok(text),
        None => reject("this string has an invalid escape, or no closing quote"),
    }
}

/// The text in `$$text$$` or `$tag$text$tag$`, which has no escapes.
fn dollar_quoted<'a>(input: &mut &'a str) -> Parsed<&'a str> {
    let tag = take_while(0.., |c: char| c.is_alphanumeric() || c == '_');
    let delimiter = ('$', tag, '$').take().parse_next(input)?;

    match opt(terminated(take_until(0.., delimiter), delimiter)).parse_next(input)? {
        Some(text) => Ok(text),
        None => reject_at_end(input, "the dump ends in a string in dollar quotes"),
    }
}

/// The lines up to `\.`, or up to the end of the dump.
fn copy_rows<'a>(input: &mut &'a str) -> Parsed<TokenKind<'a>> {
    not(eof).parse_next(input)?;

    let row = preceded(not(eof), rest_of_line.verify(|line: &str| line != r"\."));
    let ((), rows) = repeat(0.., row).with_taken().parse_next(input)?;
    let is_complete = !input.is_empty();
    rest_of_line(input)?;
    Ok(TokenKind::CopyRows { rows, is_complete })
}

/// The text up to the end of the line. The line break is skipped.
fn rest_of_line<'a>(input: &mut &'a str) -> Parsed<&'a str> {
    let line_break = alt(("\r\n", "\n", "\r", eof));
    terminated(take_till(0.., ['\r', '\n']), line_break).parse_next(input)
}

// The rules that both dialects use.

/// The text between two quotes. A quote inside it is doubled.
fn quoted<'a>(quote: char) -> impl Parser<&'a str, &'a str, Failure> {
    let part = alt((take_till(1.., quote).void(), (quote, quote).void()));
    delimited(quote, repeat(0.., part).map(|()| ()).take(), quote)
}

/// Like [`quoted`], but a quote may also follow a backslash.
fn quoted_with_escapes<'a>(quote: char) -> impl Parser<&'a str, &'a str, Failure> {
    let part = alt((
        take_till(1.., [quote, '\\']).void(),
        ('\\', any).void(),
        (quote, quote).void(),
    ));
    delimited(quote, repeat(0.., part).map(|()| ()).take(), quote)
}

/// The digits in `X'61'`.
fn hex_string<'a>(input: &mut &'a str) -> Parsed<&'a str> {
    preceded(one_of(['X', 'x']), quoted('\'')).parse_next(input)
}

/// A decimal number without a sign.
fn number<'a>(input: &mut &'a str) -> Parsed<&'a str> {
    let mantissa = alt(((digit1, opt(('.', digit0))).void(), ('.', digit1).void()));
    let exponent = (one_of(['E', 'e']), opt(one_of(['+', '-'])), digit1);
    (mantissa, opt(exponent)).take().parse_next(input)
}

/// Any character. This rule comes last, so one of `quotes` gets here only if it is never closed.
fn symbol<'a>(quotes: &'static [char]) -> impl Parser<&'a str, TokenKind<'a>, Failure> {
    move |input: &mut &'a str| {
        let symbol = any.parse_next(input)?;
        if quotes.contains(&symbol) {
            return reject("a quote in this line is never closed");
        }
        Ok(TokenKind::Symbol(symbol))
    }
}

fn white_space(input: &mut &str) -> Parsed<()> {
    let is_space = |c: char| c.is_ascii() && c.is_whitespace();
    take_while(1.., is_space).void().parse_next(input)
}

/// Both databases allow all characters beyond ASCII in names.
fn is_word_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '$' || !c.is_ascii()
}
