//! Dumps as people and tools write them.

use super::read;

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
    let content = read(DUMP.as_bytes(), "public").expect("valid");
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
fn gray_releases_and_tags_are_reported_once_for_each_table() {
    for table in [
        "config_info_beta",
        "config_info_tag",
        "config_info_gray",
        "config_tags_relation",
    ] {
        let rows = format!("INSERT INTO `{table}` VALUES (1);\n").repeat(2);
        let content =
            read(format!("DROP TABLE {table};\n{rows}").as_bytes(), "public").expect("valid");
        assert_eq!(content.ignored, [format!("line 2: the rows of {table}")]);
    }
}

#[test]
fn insert_ignore_keeps_the_first_of_two_equal_configs() {
    for modifiers in ["IGNORE", "LOW_PRIORITY IGNORE"] {
        let dump = format!(
            "INSERT {modifiers} INTO config_info (data_id, content) VALUES ('a', '1'), ('a', '2');"
        );
        let content = read(dump.as_bytes(), "public").expect("valid");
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
        ("`nacos`.`config_info`", "\"config_info\"", 7),
        ("订单.json", "a b", 7),
        ("0x613D31", "concat('a', 'b')", 10),
        ("'nacos', 1, 1);", "'nac", 12),
        (", 1, 1);", "", 12),
        (", 1, 1);", ", 1, 1)", 12),
        ("INSERT INTO tenant", "INSRT INTO tenant", 12),
    ] {
        let error = format!(
            "{:#}",
            read(DUMP.replace(right, wrong).as_bytes(), "public").expect_err(wrong)
        );
        assert!(
            error.starts_with(&format!("line {line}:")),
            "{wrong}: {error}"
        );
    }
}
