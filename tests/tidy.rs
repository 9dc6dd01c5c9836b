//! Finds defects that the compiler and Clippy cannot see: missing translations and icons, stale
//! paths in the documentation, handlers that read without authorization, input that is not decoded,
//! and tests that would fail on macOS.
//!
//! `rules_notice_what_they_forbid` shows that the rules can fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

fn sources(root: &str) -> Vec<(PathBuf, String)> {
    files_below(root, "rs")
}

/// The path and the text of each file with this extension in `root` and its subdirectories.
fn files_below(root: &str, extension: &str) -> Vec<(PathBuf, String)> {
    fn walk(dir: &Path, extension: &str, found: &mut Vec<(PathBuf, String)>) {
        for entry in fs::read_dir(dir).expect("a directory") {
            let path = entry.expect("an entry").path();
            // The tools that the suites install are no sources, and Wine's drive Z: links to `/`.
            if path.ends_with(".cache") {
                continue;
            }

            if path.is_dir() {
                walk(&path, extension, found);
            } else if path.extension().is_some_and(|actual| actual == extension) {
                let text = fs::read_to_string(&path).expect("a text");
                found.push((path, text));
            }
        }
    }
    let mut found = Vec::new();
    walk(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join(root),
        extension,
        &mut found,
    );
    found.sort();
    assert!(!found.is_empty(), "{root} has .{extension} files");
    found
}

#[test]
fn the_deterministic_crates_have_the_same_clippy_rules() {
    let rules = include_str!("../src/engine/clippy.toml");
    assert_eq!(include_str!("../src/model/clippy.toml"), rules);
    assert_eq!(include_str!("../src/wire/clippy.toml"), rules);

    // Their file replaces that of the root, so it must forbid the same.
    for quoted in include_str!("../clippy.toml").split('"') {
        if quoted.starts_with("std::") {
            assert!(rules.contains(quoted), "the engine may use {quoted}");
        }
    }
}

/// The parts of `src/cluster/raft`, from the bottom up.
const RAFT_LAYERS: [&str; 16] = [
    "directory",
    "problem",
    "error",
    "settings",
    "supervisor",
    "transport",
    "node",
    "requests",
    "members",
    "replica",
    "monitoring",
    "backups",
    "driver",
    "consensus",
    "group",
    "service",
];

/// The layers above `layer` that a file of it imports from.
fn layers_above(layer: &str, file: &str) -> Vec<&'static str> {
    let imports = file.split("use crate::").skip(1);
    let imports: String = imports.filter_map(|rest| rest.split(';').next()).collect();
    let imports: String = imports.split_whitespace().collect();

    let above = RAFT_LAYERS.into_iter().skip_while(|name| *name != layer);
    let is_imported = |name: &&str| {
        let prefixes = ["raft::", "{", ","];
        prefixes
            .iter()
            .any(|prefix| imports.contains(&format!("{prefix}{name}::")))
    };
    above.skip(1).filter(is_imported).collect()
}

#[test]
fn the_parts_of_raft_use_only_those_below_them_and_the_supervisor_does_no_io() {
    assert_eq!(
        layers_above("node", "use crate::raft::{error::A, group::B};"),
        ["group"]
    );

    for (path, text) in sources("src/cluster/raft") {
        let part = path
            .iter()
            .skip_while(|part| *part != "raft")
            .nth(1)
            .unwrap();
        let layer = Path::new(part).file_stem().unwrap().to_str().unwrap();
        if matches!(layer, "mod" | "tests") || path.ends_with("tests.rs") {
            continue;
        }

        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        assert!(RAFT_LAYERS.contains(&layer), "{path:?} has no layer");
        assert_eq!(layers_above(layer, code), [""; 0], "{path:?}");

        if layer == "supervisor" {
            for call in [
                ".await;",
                ".await?",
                "async ",
                "Instant::now",
                ".elapsed()",
                "fs::",
                "identity_file",
            ] {
                assert!(!code.contains(call), "{path:?} has {call}");
            }
        }
    }
}

/// The calls in product code that read a file, the standard input or a secret variable directly.
fn direct_reads(file: &str) -> Vec<&'static str> {
    let product = file.split("#[cfg(test)]\nmod tests {").next();
    let code: String = product.unwrap_or_default().split_whitespace().collect();
    let mut calls = vec![
        "fs::read(",
        "fs::read_to_string(",
        "durable::read(",
        "File::open(",
        "_pem_file(",
        "pem_file_iter(",
        "stdin()",
    ];
    calls.retain(|call| code.replace("stdin().is_terminal()", "").contains(call));

    let mut variables = code.split("env::var").skip(1);
    if variables.any(|rest| {
        let name = rest.split(')').next().unwrap_or_default();
        ["PASSWORD", "SECRET", "LOGIN", "TOKEN", "KEY"]
            .iter()
            .any(|word| name.contains(word))
    }) {
        calls.push("env::var(");
    }
    calls
}

/// Clippy could forbid these calls, but then each test that reads a file would need an exception.
#[test]
fn input_from_people_goes_through_one_module() {
    // Besides that module, these read only what Roster or the kernel has written, or a yes or no.
    let exceptions = [
        "platform/input.rs",
        "platform/durable.rs",
        "auth/admin_reset.rs",
        "auth/audit.rs",
        "auth/oidc/cache.rs",
        "chaos/checker.rs",
        "chaos/deployed/commands.rs",
        "cli/backup.rs",
        "cli/dev/directory.rs",
        "cli/dev/mod.rs",
        "cli/login.rs",
        "cli/plan.rs",
        "cluster/raft/directory/identity.rs",
        "cluster/raft/directory/quarantine.rs",
        "cluster/raft/directory/version.rs",
        "ops/recorder/segments.rs",
        "runtime/clock_ceiling.rs",
        "runtime/journal.rs",
        "runtime/metrics/cgroup.rs",
        "runtime/node_id.rs",
        "server/command.rs",
        "server/nacos_image.rs",
        "store/files.rs",
        "store/salvage.rs",
        "store/snapshots.rs",
    ];

    let mut bypasses = Vec::new();
    for (path, text) in sources("src") {
        let mut parts = path.iter().rev().take_while(|part| *part != "src");
        let is_test = parts.any(|part| part == "tests" || part == "tests.rs");
        let calls = direct_reads(&text);
        if !is_test && !calls.is_empty() && !exceptions.iter().any(|file| path.ends_with(file)) {
            bypasses.push(format!("{}: {calls:?}", path.display()));
        }
    }
    assert!(
        bypasses.is_empty(),
        "read what people supply with roster_platform::input:\n{}",
        bypasses.join("\n")
    );
}

/// Clippy's rules apply to whole crates, and DNS, xDS and gRPC need `Runtime::reader` in the crate
/// of the HTTP handlers. So this test searches their text.
#[test]
fn http_handlers_cannot_read_without_a_proof() {
    let handlers = [
        "src/api/http",
        "src/api/nacos/http",
        "src/api/pages",
        "src/api/router",
        "src/native-api",
        "src/ops",
    ]
    .into_iter()
    .flat_map(sources);
    // A watch filters its stream by the permissions of each moment.
    for (path, text) in handlers
        .filter(|(path, _)| !path.ends_with("ops/reads.rs") && !path.ends_with("ops/watch.rs"))
    {
        // rustfmt may break a call into lines.
        let code: String = text.split_whitespace().collect();
        assert!(
            !code.replace("context.reader()", "").contains(".reader()"),
            "{} must use reads.rs",
            path.display()
        );
    }
}

/// The messages of a Fluent file by their id, each with the names of its variables.
fn messages(file: &str) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut all: Vec<(&str, BTreeSet<&str>)> = Vec::new();
    for line in file.lines().filter(|line| !line.starts_with('#')) {
        // An indented line continues the message above.
        if let Some((id, _)) = line.split_once(" =").filter(|_| !line.starts_with(' ')) {
            all.push((id, BTreeSet::new()));
        }
        let variables = line
            .split('$')
            .skip(1)
            .filter_map(|rest| rest.split([' ', '}']).next());
        if let Some((_, known)) = all.last_mut() {
            known.extend(variables);
        }
    }
    all.into_iter().collect()
}

/// The messages that code or a template asks for, each with the names of the variables that it
/// gives.
fn used_messages(code: &str) -> Vec<(&str, BTreeSet<&str>)> {
    let mut all = Vec::new();
    for call in code.split("phrase!(").skip(1) {
        let mut arguments = call
            .split(')')
            .next()
            .unwrap_or_default()
            .split(',')
            .skip(1)
            .map(str::trim);
        let id = arguments.next().unwrap_or_default().trim_matches('"');
        all.push((id, arguments.filter(|name| !name.is_empty()).collect()));
    }
    for (method, variables) in [(".t(", 0), (".t_with(", 1)] {
        for call in code.split(method).skip(1) {
            let mut literals = call.split('"').skip(1).step_by(2);
            all.push((
                literals.next().unwrap_or_default(),
                literals.take(variables).collect(),
            ));
        }
    }
    all
}

#[test]
fn each_message_is_translated_and_gets_its_variables() {
    for ((path, english), (_, chinese)) in files_below("src/locales/en", "ftl")
        .iter()
        .zip(files_below("src/locales/zh", "ftl"))
    {
        let defined = messages(english);
        assert_eq!(defined, messages(&chinese), "{}", path.display());
        let name = path.file_stem().expect("a name").to_string_lossy();
        // The messages of errors are named by their codes. `error.rs` has the test for that.
        if name == "api" {
            continue;
        }
        let mut files = sources(&format!("src/{name}"));
        if name == "console" {
            files.extend(files_below("src/console/templates", "html"));
        }
        let mut unused: BTreeSet<&str> = defined.keys().copied().collect();
        for (file, code) in &files {
            for (id, variables) in used_messages(code) {
                assert_eq!(
                    defined.get(id),
                    Some(&variables),
                    "{id} in {}",
                    file.display()
                );
                unused.remove(id);
            }
        }
        assert!(
            unused.is_empty(),
            "nothing uses these messages of {}: {unused:?}",
            path.display()
        );
    }
}

#[test]
fn the_console_has_the_icons_that_it_uses() {
    let files = [
        sources("src/console"),
        files_below("src/console/templates", "html"),
    ]
    .concat();
    let (_, icons) = files
        .iter()
        .find(|(path, _)| path.ends_with("icons.html"))
        .expect("the icons");
    for (path, text) in &files {
        for call in text
            .split("icon(\"")
            .skip(1)
            .chain(text.split("::empty(\"").skip(1))
        {
            let name = call.split('"').next().unwrap_or_default();
            assert!(
                icons.contains(&format!("\"icon-{name}\"")),
                "{} needs {name}; run src/console/vendor/update",
                path.display()
            );
        }
    }
}

#[test]
fn the_changelog_has_its_form() {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("CHANGELOG.md"))
        .expect("a changelog");
    assert!(text.starts_with("# Changelog\n"), "begins with its title");
    assert!(
        text.contains("\n## Unreleased\n")
            || text.contains(concat!("\n## ", env!("CARGO_PKG_VERSION")))
    );
}

/// The paths of source files and directories in a Markdown text. They are written as code.
fn paths(markdown: &str) -> Vec<&str> {
    let is_path = |code: &&str| {
        let is_word = code
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c));
        is_word
            && (code.ends_with(".rs")
                || ["src/", "tests/"].iter().any(|root| code.starts_with(root)))
    };
    markdown
        .split('`')
        .skip(1)
        .step_by(2)
        .filter(is_path)
        .collect()
}

#[test]
fn paths_in_the_documentation_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files: Vec<PathBuf> = ["src", "tests", "benches"]
        .into_iter()
        .flat_map(sources)
        .map(|(path, _)| path)
        .collect();
    let mut pages = files_below("docs", "md");
    for name in [
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "README.md",
        "README.zh-CN.md",
    ] {
        pages.push((
            root.join(name),
            fs::read_to_string(root.join(name)).expect("a text"),
        ));
    }
    let mut missing = Vec::new();
    for (page, text) in pages {
        let exists = |path: &str| {
            let module = root.join(path);
            module.exists()
                || module.with_extension("rs").exists()
                || files.iter().any(|file| file.ends_with(path))
        };
        missing.extend(
            paths(&text)
                .into_iter()
                .filter(|path| !exists(path))
                .map(|path| format!("{}: {path}", page.display())),
        );
    }
    assert!(
        missing.is_empty(),
        "these paths do not exist:\n{}",
        missing.join("\n")
    );
}

/// The lines in the code blocks of a Markdown text, without the comments at their ends.
fn code_lines(markdown: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    for block in markdown.split("```").skip(1).step_by(2) {
        // The labels of a diagram are translated.
        if block.contains('─') {
            continue;
        }

        // The first line has the language, and in a guide the machines on which tests run it.
        for line in block.trim_end().lines().skip(1) {
            let code = line.split_once("  # ").map_or(line, |(code, _)| code);
            lines.push(code.trim());
        }
    }
    lines
}

/// Tests run the commands of the English pages only, so a translation must not have others.
#[test]
fn chinese_pages_have_the_commands_and_output_of_the_english_ones() {
    let readme = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.zh-CN.md");
    let text = fs::read_to_string(&readme).expect("a text");
    let mut pages = files_below("docs/zh", "md");
    pages.push((readme, text));

    for (path, chinese) in pages {
        let page = path.display();
        let Some((_, link)) = chinese.split_once("[English](") else {
            panic!("{page} must link to its original as [English](PATH)");
        };
        let (original, _) = link.split_once(')').expect("the end of the link");
        let english = fs::read_to_string(path.with_file_name(original)).expect("the original");

        let (actual, expected) = (code_lines(&chinese), code_lines(&english));
        for index in 0..actual.len().max(expected.len()) {
            assert_eq!(
                actual.get(index),
                expected.get(index),
                "the code blocks of {page} differ from those of {original}"
            );
        }
    }
}

/// Code that compiles everywhere, but works only on Linux.
const LINUX_ONLY: &[&str] = &[
    "\"/proc",
    "\"/sys/",
    "\"/dev/full",
    "\"LD_PRELOAD\"",
    "shim::install(",
    "shim::compile(",
    "seeds::",
    "ProcessStats::take(",
    "CpuLimit::start(",
    "Machine::new(",
];

struct Function<'a> {
    name: &'a str,
    /// The lines above the signature, without white space.
    attributes: String,
    body: String,
}

impl Function<'_> {
    /// Whether the body calls a free function with this name.
    fn calls(&self, name: &str) -> bool {
        [' ', '(', '&', '!']
            .iter()
            .any(|before| self.body.contains(&format!("{before}{name}(")))
    }
}

/// The functions of a file that rustfmt has formatted.
fn functions(code: &str) -> Vec<Function<'_>> {
    let lines: Vec<&str> = code.lines().collect();
    let mut functions = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let Some((qualifiers, signature)) = line.split_once("fn ") else {
            continue;
        };

        let indentation = qualifiers.len() - qualifiers.trim_start().len();
        let end = format!("{}}}", &line[..indentation]);
        let body = lines[index + 1..].iter().take_while(|line| **line != end);

        let blank_line = lines[..index].iter().rposition(|line| line.is_empty());
        let attributes = lines[blank_line.unwrap_or(0)..index].concat();
        functions.push(Function {
            name: signature.split(['(', '<']).next().unwrap_or_default(),
            attributes: attributes.split_whitespace().collect(),
            body: body.copied().collect(),
        });
    }
    functions
}

/// The tests of a file that need Linux, directly or through its helpers, and are not ignored on
/// other systems. `#[cfg]` does not count, because it hides a test without a reason.
fn unmarked_linux_tests(file: &str) -> Vec<&str> {
    // Roster itself copes with other systems, so only the code of the tests matters.
    let code = file.rsplit("\nmod tests {").next().unwrap_or_default();
    let (mut pending, mut portable): (Vec<_>, Vec<_>) =
        functions(code).into_iter().partition(|function| {
            function.attributes.contains("target_os")
                || LINUX_ONLY.iter().any(|text| function.body.contains(text))
        });

    let mut unmarked = Vec::new();
    while let Some(function) = pending.pop() {
        pending.extend(portable.extract_if(.., |caller| caller.calls(function.name)));

        let attributes = &function.attributes;
        let is_test = attributes.contains("#[test]") || attributes.contains("#[tokio::test");
        if is_test && !attributes.contains("ignore=\"") {
            unmarked.push(function.name);
        }
    }
    unmarked
}

#[test]
fn tests_that_need_linux_say_so() {
    let roots = [
        "benches/load",
        "src",
        "tests/cluster",
        "tests/decoder",
        "tests/server",
        "tests/sim",
        "tests/slow",
    ];
    let mut unmarked = Vec::new();
    for (path, text) in roots.into_iter().flat_map(sources) {
        for name in unmarked_linux_tests(&text) {
            unmarked.push(format!("{}: {name}", path.display()));
        }
    }
    assert!(
        unmarked.is_empty(),
        "make these tests portable, or mark them with \
         #[cfg_attr(not(target_os = \"linux\"), ignore = \"needs ...\")]:\n{}",
        unmarked.join("\n")
    );
}

#[test]
fn rules_notice_what_they_forbid() {
    assert_eq!(
        direct_reads("fs::read(a); stdin().is_terminal(); env::var(\"A_SECRET\")"),
        ["fs::read(", "env::var("]
    );
    assert_eq!(
        code_lines("a\n```sh on n1\nb  # c\nd#e\n```\nf\n```text\ng ─> h\n```"),
        ["b", "d#e"]
    );

    let tests = r#"
        fn uptime() {
            read("/proc/uptime");
        }

        #[test]
        fn portable() {
            node.uptime();
        }

        #[tokio::test]
        async fn unmarked() {
            uptime();
        }

        #[test]
        #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
        fn marked() {
            uptime();
        }

        #[cfg(target_os = "linux")]
        #[test]
        fn hidden() {
        }"#;
    assert_eq!(unmarked_linux_tests(tests), ["hidden", "unmarked"]);

    let file = "# $no\na = { $b }\n    and { $c }\nd = e";
    assert_eq!(
        Vec::from_iter(messages(file)),
        used_messages(r#"x.t("d"); phrase!(language, "a", b, c)"#)
    );
    assert_eq!(
        paths("See `src/a` and `b/c.rs`, not `d` or e.rs:\n```sh\ncargo test src/f\n```"),
        ["src/a", "b/c.rs"]
    );
}
