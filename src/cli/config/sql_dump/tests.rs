//! Dumps as people and tools write them.

use std::collections::BTreeMap;

use super::{SqlDialect, read, reject_archive};

const DUMP: &str = r#"-- it's a comment; with a semicolon
/*!40101 SET NAMES utf8mb4 */;
insert into config_info(id, data_id, group_id, content, md5, tenant_id, type) values
(1,'shop-dev.yml','DEFAULT_GROUP','shop:\n  name: \'a, b\'','x','','yaml'),
(2,'shop-dev.yml','DEFAULT_GROUP','shop:\n  name: ''a, b''',md5('x'),'public','yaml');
INSERT INTO his_config_info VALUES (1, 'insert into config_info values (;');
INSERT INTO `nacos`.`config_info` VALUES (3,'订单.json','G',N'# p\aste it here','x',now(),now(),NULL,NULL,'','shop.dev',NULL,NULL,NULL,'json',NULL);
CREATE TABLE IF NOT EXISTS `config_info` (`content` longtext, `data_id` varchar(255) COMMENT 'a, b', PRIMARY KEY (`data_id`) USING BTREE);
LOCK TABLES `config_info` WRITE;
INSERT INTO `config_info` VALUES (0x613D31, "a.properties"), ('', 'empty');
UPDATE config_info SET content = 'other';
INSERT INTO tenant_info VALUES (1, '1', 'prod', '生产', NULL, 'nacos', 1, 1);
"#;

#[test]
fn the_rows_of_both_tables_are_read_among_other_statements() {
    let content = read(DUMP.as_bytes(), "public", None).expect("valid");
    let configs: Vec<_> = content
        .configs
        .iter()
        .map(|one| {
            format!(
                "{} {} {}",
                one.key,
                one.attributes.format.name(),
                one.content.text()
            )
        })
        .collect();
    assert_eq!(
        configs,
        [
            "public:DEFAULT_GROUP:a.properties properties a=1",
            "public:DEFAULT_GROUP:shop-dev.yml yaml shop:\n  name: 'a, b'",
            "shop.dev:G:订单.json json # paste it here"
        ]
    );
    assert_eq!(
        Vec::from_iter(content.namespaces.iter().map(|one| one.name.as_str())),
        ["生产", "shop.dev"]
    );
    assert_eq!(
        content.ignored,
        [
            "line 10: public:DEFAULT_GROUP:empty is empty",
            "line 11: this update of config_info is not applied"
        ]
    );
}

#[test]
fn a_config_gets_its_tags_wherever_they_are_in_the_dump() {
    let dump = "INSERT INTO config_tags_relation VALUES (1, 'eu', '', 'a', 'G', '', 1);
        INSERT INTO config_info (data_id, group_id, content) VALUES ('a', 'G', 'x'), ('b', 'G', 'x');
        INSERT INTO config_tags_relation VALUES (1, 'core', '', 'a', 'G', '', 2);";
    let content = read(dump.as_bytes(), "public", None).expect("valid");

    let tags = content
        .configs
        .iter()
        .map(|config| config.attributes.tags.as_deref());
    assert_eq!(Vec::from_iter(tags), [Some("eu,core"), None]);
    assert!(content.ignored.is_empty(), "{:?}", content.ignored);
}

#[test]
fn gray_releases_are_reported_once_for_each_table() {
    for table in ["config_info_beta", "config_info_tag", "config_info_gray"] {
        let rows = format!("INSERT INTO `{table}` VALUES (1);\n").repeat(2);
        let content = read(
            format!("DROP TABLE {table};\n{rows}").as_bytes(),
            "public",
            None,
        )
        .expect("valid");
        assert_eq!(content.ignored, [format!("line 2: the rows of {table}")]);
    }
}

#[test]
fn insert_ignore_keeps_the_first_of_two_equal_configs() {
    for modifiers in ["IGNORE", "LOW_PRIORITY IGNORE"] {
        let dump = format!(
            "INSERT {modifiers} INTO config_info (data_id, content) VALUES ('a', '1'), ('a', '2');"
        );
        let content = read(dump.as_bytes(), "public", None).expect("valid");
        assert_eq!(content.configs[0].content.text(), "1", "{modifiers}");
    }
}

#[test]
fn a_broken_dump_names_its_line() {
    for (right, wrong, line) in [
        ("'yaml'),", "'yaml')", 5),
        ("md5('x'),", "", 5),
        ("WRITE;", "WRITE", 10),
        (
            "LOCK TABLES `config_info` WRITE",
            "DROP TABLE config_info",
            9,
        ),
        ("订单.json", "a b", 7),
        ("0x613D31", "concat('a', 'b')", 10),
        ("'nacos', 1, 1);", "'nac", 12),
        (", 1, 1);", "", 12),
        (", 1, 1);", ", 1, 1)", 12),
        (
            "INSERT INTO tenant",
            "INSERT INTO config_info SELECT * FROM tenant",
            12,
        ),
        ("INSERT INTO tenant", "INSRT INTO tenant", 12),
    ] {
        let error = format!(
            "{:#}",
            read(DUMP.replace(right, wrong).as_bytes(), "public", None).expect_err(wrong)
        );
        assert!(
            error.starts_with(&format!("line {line}:")),
            "{wrong}: {error}"
        );
    }
}

/// `tests/system/dumps` has recorded the fixtures with a real `pg_dump`.
const COPY: &str = include_str!("fixtures/copy.sql");
const INSERTS: &str = include_str!("fixtures/inserts.sql");

/// The content of the first config of a dump, or the error.
fn first_content(dump: &str, dialect: Option<SqlDialect>) -> Result<String, String> {
    let content = read(dump.as_bytes(), "public", dialect).map_err(|error| format!("{error:#}"))?;
    Ok(content.configs[0].content.text())
}

#[test]
fn each_form_of_pg_dump_is_read_exactly() {
    let expected: BTreeMap<String, String> =
        serde_json::from_str(include_str!("fixtures/contents.json")).expect("JSON");
    for dump in [
        COPY,
        &COPY.replace('\n', "\r\n"),
        INSERTS,
        include_str!("fixtures/column-inserts.sql"),
        include_str!("fixtures/rows-per-insert.sql"),
        include_str!("fixtures/nonstandard-strings.sql"),
    ] {
        let content = read(dump.as_bytes(), "public", None).expect("valid");
        let mut contents = BTreeMap::new();
        for config in &content.configs {
            contents.insert(config.key.id.to_string(), config.content.text());
            assert_eq!(config.attributes.description.as_deref(), Some(r"in C:\new"));
            assert_eq!(config.attributes.app, None);
        }
        assert_eq!(contents, expected);
        assert_eq!(content.namespaces[0].name, "生产");
        assert!(content.warnings.is_empty(), "{:?}", content.warnings);

        // The table of gray releases is empty, and the only tag names no config.
        let ignored = &content.ignored;
        assert!(
            ignored.len() == 1 && ignored[0].ends_with("config_tags_relation"),
            "{ignored:?}"
        );
    }
}

#[test]
fn the_random_key_that_pg_dump_gives_psql_may_look_like_a_number() {
    for key in ["0x", "0xZ1", "1e", "1e5x", "0b2", "9L", "0o9", "E"] {
        let dump = COPY.replace("restrict ", &format!("restrict {key}"));
        first_content(&dump, None).expect(key);
    }
}

#[test]
fn a_dump_of_postgresql_that_could_be_misread_is_rejected() {
    let cut = &COPY[..COPY.find("\n\\.\n").expect("rows")];
    for (dump, why) in [
        (cut, "ends in the rows"),
        (&*COPY.repeat(2), "one schema at a time"),
        (
            &*COPY.replace("FROM stdin", "FROM stdin CSV"),
            "without options",
        ),
        (&*COPY.replace(r"C:\\new", r"\101"), "has an escape"),
        (&*COPY.replace("\tSHOP", ""), "16 values for 17 columns"),
    ] {
        let error = first_content(dump, None).expect_err(why);
        assert!(error.starts_with("line ") && error.contains(why), "{error}");
    }

    let error = reject_archive(b"PGDMP\x01\x0e").expect_err("the custom format");
    assert!(error.to_string().contains("pg_restore"));
}

#[test]
fn a_changed_content_and_a_missing_end_are_warnings() {
    let cut = &INSERTS[..INSERTS
        .find("INSERT INTO public.tenant_info")
        .expect("a row")];
    for (dump, warning) in [
        (cut, "rows may be cut off"),
        (
            &*COPY.replace("port: 80", "port: 81"),
            "prod:SHOP:plain.yaml differs from its MD5",
        ),
    ] {
        let warnings = read(dump.as_bytes(), "public", None)
            .expect("valid")
            .warnings;
        assert!(
            warnings.len() == 1 && warnings[0].contains(warning),
            "{warnings:?}"
        );
    }
}

#[test]
fn a_dialect_that_matters_is_never_guessed() {
    let insert = |table: &str, literal: &str, md5: &str| {
        format!("INSERT INTO {table} (data_id, content, md5) VALUES ('a', {literal}, '{md5}');")
    };
    for (table, literal, md5, expected) in [
        ("public.config_info", r"'\\d'", "", r"\\d"),
        (r#""public"."config_info""#, r"'\\d'", "", r"\\d"),
        ("`config_info`", r"'\\d'", "", r"\d"),
        ("config_info", "'it''s'", "", "it's"),
        // Only one dialect can read these.
        ("config_info", r"'it\'s\n'", "", "it's\n"),
        ("config_info", r"'C:\new\'", "", r"C:\new\"),
        ("config_info", r"E'\\d'", "", r"\d"),
        // The MD5 decides.
        (
            "config_info",
            r"'\\d'",
            "db67067ff09aa53777934fc90dd388b8",
            r"\d",
        ),
        (
            "config_info",
            r"'\\d'",
            "d385b16ce8326ae5b0ca2b63435164ee",
            r"\\d",
        ),
    ] {
        let dump = insert(table, literal, md5);
        assert_eq!(first_content(&dump, None).expect(&dump), expected, "{dump}");
    }

    for table in ["config_info", r#""config_info""#, "nacos.config_info"] {
        let dump = insert(table, r"'`a` pg_catalog \\d'", "wrong");
        assert!(
            first_content(&dump, None)
                .expect_err(table)
                .contains("--dialect")
        );
        for (dialect, end) in [
            (SqlDialect::Mysql, r" \d"),
            (SqlDialect::Postgresql, r" \\d"),
        ] {
            assert!(
                first_content(&dump, Some(dialect))
                    .expect(table)
                    .ends_with(end)
            );
        }
    }
}
