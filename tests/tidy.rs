//! Checks the rules that no compiler checks: a deterministic engine, unique type names, complete
//! translations, and paths in the documentation.
//!
//! `rules_notice_what_they_forbid` shows that the rules can fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// These crates have no sockets, files, clocks or tasks.
const PURE: [&str; 3] = ["src/model", "src/wire", "src/engine"];
/// The parts of the standard library that a simulation cannot repeat. Cargo keeps tokio and other
/// crates away, but not these.
const IMPURE: [&str; 6] = [
    "std::fs",
    "std::net::Tcp",
    "std::time::Instant",
    "std::time::SystemTime",
    "std::thread",
    "HashMap",
];
/// File names that say nothing.
const EMPTY_NAMES: [&str; 5] = ["utils", "util", "common", "manager", "helper"];

fn sources(root: &str) -> Vec<(PathBuf, String)> {
    files_below(root, "rs")
}

/// The path and the text of each file with this extension in `root` and its subdirectories.
fn files_below(root: &str, extension: &str) -> Vec<(PathBuf, String)> {
    fn walk(dir: &Path, extension: &str, found: &mut Vec<(PathBuf, String)>) {
        for entry in fs::read_dir(dir).expect("a directory") {
            let path = entry.expect("an entry").path();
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

/// The text without its tests, because tests may use everything.
fn without_tests<'a>(path: &Path, text: &'a str) -> &'a str {
    if path.iter().any(|part| {
        part.to_string_lossy()
            .trim_end_matches(".rs")
            .ends_with("_test")
    }) {
        return "";
    }
    text.split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or(text)
}

fn impure_lines(text: &str) -> Vec<&str> {
    let code = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    code.filter(|line| IMPURE.iter().any(|name| line.contains(name)))
        .collect()
}

#[test]
fn the_engine_uses_only_deterministic_parts_of_the_standard_library() {
    for (path, text) in PURE.into_iter().flat_map(sources) {
        assert_eq!(
            impure_lines(without_tests(&path, &text)),
            [""; 0],
            "{}",
            path.display()
        );
    }
}

#[test]
fn only_the_platform_crate_and_the_tools_for_tests_call_unix() {
    let may = ["src/platform", "src/chaos", "src/bench", "src/process"];
    for (path, text) in sources("src").iter().filter(|(path, _)| {
        !may.iter()
            .any(|dir| path.ancestors().any(|up| up.ends_with(dir)))
    }) {
        let calls = ["::unix", "unix::", "rustix", "os::fd"]
            .map(|name| without_tests(path, text).contains(name));
        assert_eq!(
            calls,
            [false; 4],
            "{} would not compile on Windows; use roster_platform",
            path.display()
        );
    }
}

#[test]
fn files_say_what_they_are_for() {
    for (path, text) in ["src", "tests", "benches"].into_iter().flat_map(sources) {
        assert!(
            text.starts_with("//!") || text.starts_with("#!"),
            "{} does not say what it is for",
            path.display()
        );
        let name = path.file_stem().expect("a name").to_string_lossy();
        assert!(
            !EMPTY_NAMES.contains(&&*name),
            "{} has a name that says nothing",
            path.display()
        );
    }
}

/// The name of the struct, enum, trait or type alias that a line of formatted code defines.
fn defined_type(line: &str) -> Option<&str> {
    let mut words = line
        .split_whitespace()
        .skip_while(|word| word.starts_with("pub"));
    let keyword = words.next()?;
    // An indented `type` is an associated type.
    let is_definition = ["struct", "enum", "trait"].contains(&keyword)
        || (keyword == "type" && !line.starts_with(' '));
    words
        .next()
        .filter(|_| is_definition)?
        .split(['<', '(', ':', ';'])
        .next()
}

/// The type names that are defined more than once outside of tests, each with its files.
fn duplicate_types(files: &[(PathBuf, String)]) -> BTreeMap<String, Vec<&Path>> {
    let mut places: BTreeMap<String, Vec<&Path>> = BTreeMap::new();
    for (path, text) in files {
        for name in without_tests(path, text).lines().filter_map(defined_type) {
            places.entry(name.to_owned()).or_default().push(path);
        }
    }
    places.retain(|_, paths| paths.len() > 1);
    places
}

#[test]
fn type_names_are_unique() {
    let files = sources("src");
    let duplicates = duplicate_types(&files);
    assert!(
        duplicates.is_empty(),
        "one name, one meaning: {duplicates:#?}"
    );
}

#[test]
fn http_handlers_cannot_read_without_a_proof() {
    let handlers = [
        "src/api/http",
        "src/api/nacos/http",
        "src/api/native",
        "src/ops",
    ]
    .into_iter()
    .flat_map(sources);
    // A watch filters its stream by the permissions of each moment.
    for (path, text) in handlers
        .filter(|(path, _)| !path.ends_with("ops/reads.rs") && !path.ends_with("ops/watch.rs"))
    {
        assert!(
            !text.replace("context.reader()", "").contains(".reader()"),
            "{} must use reads.rs",
            path.display()
        );
    }
}

#[test]
fn no_test_sleeps_to_wait_for_something() {
    for (path, text) in sources("tests").into_iter().chain(sources("src")) {
        let slept = text
            .lines()
            .filter(|line| line.contains("thread::sleep(") && !line.contains("contains("));
        assert_eq!(slept.count(), 0, "{}", path.display());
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

#[test]
fn rules_notice_what_they_forbid() {
    assert_eq!(
        impure_lines("use std::fs;\n// std::thread is not used here"),
        ["use std::fs;"]
    );
    let files = [
        ("a.rs", "pub(crate) struct A<T>(T);\nstruct B;"),
        ("b.rs", "fn f() {\n    enum A {}\n}"),
        ("b_test.rs", "struct B;"),
    ];
    let files = files.map(|(path, text)| (PathBuf::from(path), text.to_owned()));
    assert_eq!(
        duplicate_types(&files).into_keys().collect::<Vec<_>>(),
        ["A"]
    );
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
