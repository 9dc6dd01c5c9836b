//! No message in the console names a flag, an environment variable or a Nacos parameter.
//!
//! Almost any text of a node can end up on a page, so the sources are checked. Advice may show a
//! whole `roster …` command. A command that wants to name its own flag adds it to the node's
//! message, in `src/cli/client.rs`.

use std::{fs, path::Path};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;

use crate::support::{
    EmbeddedNode,
    auth::{ask, post_json},
    parsed,
    zip::zipped,
};

/// The paths below `src/` whose texts only appear in a terminal, or are no messages.
const NOT_IN_THE_CONSOLE: [&str; 18] = [
    "chaos",
    "cli",
    "harness",
    "process",
    "server",
    "settings",
    "main.rs",
    // They stop the start of a node, or belong to a command that works without a node.
    "auth/admin_reset.rs",
    "bridge/kubernetes_scope.rs",
    "net/tls/args.rs",
    "net/tls/files.rs",
    "runtime/data_dir.rs",
    "store/encryption/key_ring.rs",
    "store/salvage.rs",
    // Only a command restores a namespace.
    "ops/restore.rs",
    // CSS variables look like flags.
    "console/assets",
    "console/vendor",
    // It shows a whole command.
    "console/templates/first_steps.html",
];

/// The flags and environment variables in a source, apart from those in comments, in unit tests
/// and in whole commands.
fn flags_and_variables(source: &str) -> Vec<String> {
    let product = source.split("#[cfg(test)]\nmod tests {").next();
    let mut lines = Vec::from_iter(product.unwrap_or_default().lines());
    lines.retain(|line| {
        let builds_command = line.contains(".option(") || line.contains(".option_unless(");
        !line.trim_start().starts_with("//") && !builds_command
    });

    let text = lines.join("\n");
    let mut parts = text.split("`roster ");
    let mut outside = parts.next().unwrap_or_default().to_owned();
    outside.extend(parts.filter_map(|part| Some(part.split_once('`')?.1)));

    let is_flag = |word: &str| {
        let name = word.strip_prefix("--").unwrap_or_default();
        name.starts_with(|c: char| c.is_ascii_lowercase())
    };
    outside
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_')
        .filter(|word| is_flag(word) || word.starts_with("ROSTER_"))
        .map(str::to_owned)
        .collect()
}

/// Adds what [`flags_and_variables`] finds in the files below `path`. Returns how many it has read.
fn scan(root: &Path, path: &Path, findings: &mut Vec<String>) -> usize {
    let name = path.file_stem().expect("a name");
    let is_exempt = NOT_IN_THE_CONSOLE
        .iter()
        .any(|exempt| path == root.join(exempt));
    if is_exempt || name == "tests" {
        return 0;
    }
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("a directory");
        return entries
            .map(|entry| scan(root, &entry.expect("an entry").path(), findings))
            .sum();
    }

    let extension = path.extension().unwrap_or_default();
    if !["rs", "ftl", "html"]
        .iter()
        .any(|known| extension == *known)
    {
        return 0;
    }
    for word in flags_and_variables(&fs::read_to_string(path).expect("a text")) {
        findings.push(format!("{}: {word}", path.display()));
    }
    1
}

#[test]
fn no_text_of_a_node_names_a_flag_or_a_variable() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut findings = Vec::new();
    assert!(scan(&root, &root, &mut findings) > 100);
    assert!(findings.is_empty(), "{findings:#?}");
}

#[test]
fn flags_and_variables_are_noticed_outside_of_commands() {
    for (source, expected) in [
        (r#"Invalid("use --read-only")"#, "--read-only"),
        ("add-node = 请用--join启动", "--join"),
        ("run `roster site link` with `--force`", "--force"),
        ("set ROSTER_SOURCE_LOGIN.", "ROSTER_SOURCE_LOGIN"),
        ("run `roster cluster recover \\\n --dry-run`", ""),
        ("/// Like `--force`.", ""),
        ("-----BEGIN, a--b, <!-- c -->", ""),
    ] {
        assert_eq!(flags_and_variables(source).join(" "), expected, "{source}");
    }
}

#[tokio::test]
async fn an_invalid_value_is_described_by_its_field_and_its_rule() {
    let node = EmbeddedNode::start().await;
    let instance = json!({"service": "orders", "ip": "127.0.0.2", "port": 1});
    let config = json!({"dataId": "a", "content": "a"});
    let namespace = json!({"id": "dev", "name": "dev"});
    let long = "a".repeat(600);
    for (path, valid, member, value, expected) in [
        (
            "instances",
            &instance,
            "service",
            "a b",
            "the service name cannot contain spaces",
        ),
        (
            "instances",
            &instance,
            "service",
            &long,
            "the service name can have at most 512",
        ),
        (
            "instances",
            &instance,
            "cluster",
            "a_b",
            "the cluster name can contain only",
        ),
        (
            "configs/content",
            &config,
            "dataId",
            "a/b",
            "the config name can contain only",
        ),
        (
            "configs/content",
            &config,
            "dataId",
            " ",
            "the config name must not be blank",
        ),
        (
            "configs/content",
            &config,
            "group",
            "a b",
            "the group can contain only",
        ),
        (
            "namespaces",
            &namespace,
            "id",
            "a:b",
            "the namespace ID can contain only",
        ),
        (
            "namespaces",
            &namespace,
            "name",
            "a#b",
            "the namespace name cannot contain",
        ),
    ] {
        let mut body = valid.clone();
        body[member] = value.into();
        let (_, answer) = ask(
            &node,
            "POST",
            &format!("/roster/v1/{path}"),
            "",
            Some(&body),
        )
        .await;
        let message = parsed(&answer)["message"].to_string();
        assert!(message.contains(expected), "{body}: {message}");
    }

    assert_eq!(
        post_json(&node, "/roster/v1/configs/content", "", &config).await,
        200
    );
    for (path, body, expected) in [
        (
            "content",
            json!({"dataId": "a", "content": "b", "tags": ["1", "2", "3", "4", "5", "6"]}),
            "at most 5 tags",
        ),
        (
            "content",
            json!({"dataId": "a", "content": "b", "tags": [long, long]}),
            "'tags' can have at most",
        ),
        (
            "clone",
            json!({"dataId": "a", "toDataId": "a/b"}),
            "the config name can contain only",
        ),
        (
            "clone",
            json!({"dataId": "a", "toGroup": "a b"}),
            "the group can contain only",
        ),
    ] {
        let target = format!("/roster/v1/configs/{path}");
        let (_, answer) = ask(&node, "POST", &target, "", Some(&body)).await;
        assert!(answer.contains(expected), "{body}: {answer}");
    }
    node.stop().await;
}

#[tokio::test]
async fn an_illegal_name_in_a_zip_is_described_by_its_rule() {
    let node = EmbeddedNode::start().await;
    let zip = BASE64_STANDARD.encode(zipped(&[("DEFAULT_GROUP/a b", "1")]));
    let body = json!({"content": zip});
    let (_, answer) = ask(&node, "POST", "/roster/v1/configs/import", "", Some(&body)).await;
    for expected in ["DEFAULT_GROUP/a b", "the config name can contain only"] {
        assert!(answer.contains(expected), "{answer}");
    }
    assert!(!answer.contains("Param '"), "{answer}");
    node.stop().await;
}
