//! The rules for quotes and comments in both dialects.

use super::TokenKind::{
    self, Backticked, CopyRows, Decoded, DoubleQuoted, Hex, Number, SingleQuoted, Symbol, Word,
};
use crate::config::sql_dump::{
    SqlDialect::{self, Mysql, Postgresql},
    read,
};

fn kinds(dialect: SqlDialect, sql: &str) -> Vec<TokenKind<'_>> {
    let tokens = dialect.tokenize(sql).expect(sql);
    tokens.into_iter().map(|token| token.kind).collect()
}

fn lines(dialect: SqlDialect, sql: &str) -> Vec<u64> {
    let tokens = dialect.tokenize(sql).expect(sql);
    tokens.iter().map(|token| token.line).collect()
}

fn error(dialect: SqlDialect, sql: &str) -> String {
    dialect.tokenize(sql).expect_err(sql).to_string()
}

/// The content of a config that is inserted with `literal`.
fn content(dialect: SqlDialect, literal: &str) -> String {
    let dump = format!("INSERT INTO config_info (data_id, content) VALUES ('a', {literal});");
    let import = read(dump.as_bytes(), "public", Some(dialect)).expect(literal);
    import.configs[0].content.text()
}

#[test]
fn each_literal_of_mysql_has_its_value() {
    for (literal, expected) in [
        (r"'it''s \'a\' \\'", r"it's 'a' \"),
        (r#""say ""a"" \"b\" 'c'""#, r#"say "a" "b" 'c'"#),
        (r"'a\0\b\n\r\t\Z'", "a\0\x08\n\r\t\x1a"),
        (r"'\a\f\%\_'", r"af\%\_"),
        ("'a; -- b # c /* d'", "a; -- b # c /* d"),
        (r"n'a\''", "a'"),
        ("_utf8mb4'订单'", "订单"),
        ("_binary 'a'", "a"),
        ("_binary 0x6162", "ab"),
        ("X'e8aea2'", "订"),
        ("1.5e-3", "1.5e-3"),
    ] {
        assert_eq!(content(Mysql, literal), expected, "{literal}");
    }
}

#[test]
fn each_literal_of_postgresql_has_its_value() {
    for (literal, expected) in [
        (r"'it''s C:\'", r"it's C:\"),
        (r"N'a\n'", r"a\n"),
        (r"E'it''s \'a\' \\'", r"it's 'a' \"),
        (r"e'a\b\f\n\r\t\q'", "a\x08\x0c\n\r\tq"),
        (r"E'\x41\x9z\xz'", "A\tzxz"),
        (r"E'\1011\11\501'", "A1\tA"),
        (r"E'\u8ba2a\U0001F600'", "订a😀"),
        (r"$$it's $1; \n$$", r"it's $1; \n"),
        ("$a$ $$ $b$ $a$", " $$ $b$ "),
        (".5", ".5"),
    ] {
        assert_eq!(content(Postgresql, literal), expected, "{literal}");
    }
}

#[test]
fn an_escape_of_postgresql_that_is_no_character_is_rejected() {
    for escape in [r"\0", r"\xe8", r"\350", r"\u12", r"\ud800", r"\U00110000"] {
        for sql in [
            format!("\nE'\n{escape}'"),
            format!("SET standard_conforming_strings = off;\n'\n{escape}'"),
        ] {
            let error = error(Postgresql, &sql);
            assert!(
                error.starts_with("line 2: this string has an invalid escape"),
                "{sql}: {error}"
            );
        }
    }
}

#[test]
fn the_setting_for_strings_holds_until_it_is_set_again() {
    let sql = r"SET standard_conforming_strings = 'OFF'; '\t';
                SET standard_conforming_strings TO on; '\n'";

    let kinds = kinds(Postgresql, sql);
    assert!(kinds.contains(&Decoded("\t".into())), "{kinds:?}");
    assert_eq!(kinds.last(), Some(&SingleQuoted(r"\n")));
}

#[test]
fn each_dialect_has_its_own_quotes_for_names() {
    assert_eq!(
        kinds(Mysql, r#"`a``;\` "b""#),
        [Backticked(r"a``;\"), DoubleQuoted("b")]
    );
    assert_eq!(
        kinds(Postgresql, r#""a"";\" `"#),
        [Word(r#"a"";\"#), Symbol('`')]
    );
}

#[test]
fn a_name_in_mysql_may_begin_with_a_digit_or_a_sign() {
    assert_eq!(
        kinds(Mysql, "1db.订单 @insert $$ 12"),
        [
            Word("1db"),
            Symbol('.'),
            Word("订单"),
            Word("@insert"),
            Word("$$"),
            Number("12")
        ]
    );
}

#[test]
fn a_dollar_in_a_name_or_a_parameter_begins_no_string() {
    assert_eq!(kinds(Postgresql, "a$b$ $1"), [Word("a$b$"), Word("$1")]);
}

#[test]
fn only_mysql_reads_0x_as_bytes() {
    assert_eq!(kinds(Mysql, "0x61"), [Hex("61")]);
    assert_eq!(kinds(Postgresql, "0x61"), [Number("0x61")]);
}

#[test]
fn comments_of_mysql_are_skipped_and_do_not_nest() {
    let sql = "# it's\na -- it's\n/* it's /* */ b /*M!100 it's */ --c";

    assert_eq!(
        kinds(Mysql, sql),
        [Word("a"), Word("b"), Symbol('-'), Symbol('-'), Word("c")]
    );
}

#[test]
fn comments_of_postgresql_are_skipped_and_nest() {
    let sql = "--it's\na /* /* */ it's */ # /*!1 b */";

    assert_eq!(kinds(Postgresql, sql), [Word("a"), Symbol('#')]);
}

#[test]
fn the_code_in_a_versioned_comment_is_read() {
    let sql = "\n/*!40101 a\n'b' */ /*!c*/\n;";

    assert_eq!(
        kinds(Mysql, sql),
        [Word("a"), SingleQuoted("b"), Word("c"), Symbol(';')]
    );
    assert_eq!(lines(Mysql, sql), [2, 3, 3, 4]);
}

#[test]
fn a_command_for_psql_is_skipped_only_between_statements() {
    let sql = "\\connect a;b\nc \\d;\n\\echo it's";

    assert_eq!(
        kinds(Postgresql, sql),
        [Word("c"), Symbol('\\'), Word("d"), Symbol(';')]
    );
}

#[test]
fn the_rows_of_a_copy_are_one_token_of_its_statement() {
    let sql = "COPY t FROM stdin; a -- it's\nit's;\t/*\n\\.b\n\\.\nc";
    let rows = CopyRows {
        rows: "it's;\t/*\n\\.b\n",
        is_complete: true,
    };

    assert_eq!(
        kinds(Postgresql, sql)[4..],
        [rows, Symbol(';'), Word("a"), Word("c")]
    );
    assert_eq!(lines(Postgresql, sql)[4..], [2, 1, 1, 5]);
}

#[test]
fn a_copy_from_a_file_has_no_rows() {
    assert_eq!(
        kinds(Postgresql, "COPY t FROM 'stdin';\na")[4..],
        [Symbol(';'), Word("a")]
    );
}

#[test]
fn an_open_quote_is_reported_in_the_line_where_it_begins() {
    for (dialect, start) in [
        (Mysql, r"'a\'"),
        (Mysql, "N'a''"),
        (Mysql, "\"a"),
        (Mysql, "`a"),
        (Mysql, "/*!1 'a */"),
        (Postgresql, "'a''"),
        (Postgresql, r"E'a\'"),
        (Postgresql, "\"a"),
    ] {
        let error = error(dialect, &format!("'\n' {start}\n\n"));
        assert!(
            error.starts_with("line 2: ") && error.contains("quote"),
            "{start}: {error}"
        );
    }
}

#[test]
fn a_dump_that_ends_in_a_comment_or_in_dollar_quotes_is_rejected() {
    for (dialect, start) in [
        (Mysql, "/* a"),
        (Mysql, "/*!1 a"),
        (Postgresql, "/* /* */"),
        (Postgresql, "$a$ $$"),
    ] {
        let error = error(dialect, &format!("{start}\n\nb"));
        assert!(
            error.starts_with("line 3: the dump ends in "),
            "{start}: {error}"
        );
    }
}
