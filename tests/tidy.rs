//! Checks the rules that no compiler checks: layers, the pure core, sizes, unique type names, and paths in the documentation.
//!
//! `rules_notice_what_they_forbid` shows that the rules can fail.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use syn::{spanned::Spanned, visit::Visit};

/// The modules of `src/`, from the bottom. Each may only use those before it.
const LAYERS: [&str; 16] = [
    "proto", "model", "wire", "engine", "runtime", "cluster", "auth", "bridge", "ops", "api", "server", "chaos",
    "bench", "cli", "lib", "main",
];

/// These modules have no sockets, files, clocks or tasks.
const PURE: [&str; 3] = ["model", "wire", "engine"];
/// Names that must not appear on the pure layers.
const IMPURE: [&str; 10] = [
    "tokio",
    "tonic",
    "hyper",
    "axum",
    "std::fs",
    "std::net::Tcp",
    "std::time::Instant",
    "std::time::SystemTime",
    "std::thread",
    "HashMap",
];
/// File names that say nothing.
const EMPTY_NAMES: [&str; 5] = ["utils", "util", "common", "manager", "helper"];

const FILE_LINES: usize = 500;
const FUNCTION_LINES: usize = 70;

fn sources(root: &str) -> Vec<(PathBuf, String)> {
    fn walk(dir: &Path, found: &mut Vec<(PathBuf, String)>) {
        for entry in fs::read_dir(dir).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                walk(&path, found);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).expect("a text");
                found.push((path, text));
            }
        }
    }
    let mut found = Vec::new();
    walk(&Path::new(env!("CARGO_MANIFEST_DIR")).join(root), &mut found);
    found.sort();
    assert!(!found.is_empty(), "{root} has sources");
    found
}

/// The module of a file below `src`.
fn module(path: &Path) -> String {
    let below = path.strip_prefix(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).expect("below src");
    let first = below.components().next().expect("a name").as_os_str().to_string_lossy();
    first.trim_end_matches(".rs").to_owned()
}

/// The text without its tests, because tests may use everything.
fn without_tests<'a>(path: &Path, text: &'a str) -> &'a str {
    if path.iter().any(|part| part.to_string_lossy().trim_end_matches(".rs").ends_with("_test")) {
        return "";
    }
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text)
}

/// The modules of this crate that a text uses, from its `crate::` paths.
fn used_modules(text: &str) -> Vec<String> {
    let mut used = Vec::new();
    for rest in text.split("crate::").skip(1) {
        if let Some(group) = rest.strip_prefix('{') {
            let (mut depth, mut name) = (0, String::new());
            for c in group.chars() {
                match c {
                    '{' => depth += 1,
                    '}' if depth == 0 => break,
                    '}' => depth -= 1,
                    ',' if depth == 0 => used.push(std::mem::take(&mut name)),
                    c if depth == 0 && !c.is_whitespace() => name.push(c),
                    _ => {}
                }
            }
            used.push(name);
        } else {
            used.push(rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect());
        }
    }
    used.into_iter()
        .map(|path| path.split("::").next().unwrap_or_default().to_owned())
        .filter(|name| !name.is_empty())
        .collect()
}

fn layer_errors(module: &str, text: &str) -> Vec<String> {
    let Some(own) = LAYERS.iter().position(|layer| *layer == module) else {
        return vec![format!("{module} has no layer")];
    };
    let above = used_modules(text).into_iter().filter(|used| LAYERS[own + 1..].contains(&used.as_str()));
    let mut faults: Vec<String> = above.map(|used| format!("{module} uses {used}, which is above it")).collect();
    if PURE.contains(&module) {
        let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        for line in code {
            let banned = IMPURE.iter().find(|banned| line.contains(**banned));
            faults.extend(banned.map(|banned| format!("{module} is pure and names {banned}: {}", line.trim())));
        }
    }
    faults
}

#[test]
fn modules_use_only_lower_layers() {
    let faults: Vec<String> =
        sources("src").iter().flat_map(|(path, text)| layer_errors(&module(path), without_tests(path, text))).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn files_are_short_and_say_what_they_are_for() {
    for (path, text) in ["src", "tests", "benches"].into_iter().flat_map(sources) {
        assert!(text.lines().count() <= FILE_LINES, "{} has more than {FILE_LINES} lines", path.display());
        assert!(text.starts_with("//!") || text.starts_with("#!"), "{} does not say what it is for", path.display());
        let name = path.file_stem().expect("a name").to_string_lossy();
        assert!(!EMPTY_NAMES.contains(&&*name), "{} has a name that says nothing", path.display());
    }
}

/// Finds functions that are too long.
struct Lengths {
    longest: Vec<(String, usize)>,
}

impl Lengths {
    fn measure(&mut self, name: &syn::Ident, block: &syn::Block) {
        let lines = block.span().end().line - block.span().start().line + 1;
        if lines > FUNCTION_LINES {
            self.longest.push((name.to_string(), lines));
        }
    }
}

impl<'ast> Visit<'ast> for Lengths {
    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        self.measure(&function.sig.ident, &function.block);
        syn::visit::visit_item_fn(self, function);
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        self.measure(&function.sig.ident, &function.block);
        syn::visit::visit_impl_item_fn(self, function);
    }
}

fn long_functions(text: &str) -> Vec<(String, usize)> {
    let file = syn::parse_file(text).expect("Rust");
    let mut lengths = Lengths { longest: Vec::new() };
    lengths.visit_file(&file);
    lengths.longest
}

#[test]
fn functions_are_short() {
    for (path, text) in ["src", "tests", "benches"].into_iter().flat_map(sources) {
        assert_eq!(long_functions(&text), [], "{}", path.display());
    }
}

/// Collects the names of structs, enums, traits and type aliases, also inside of functions.
struct TypeNames(Vec<String>);

impl<'ast> Visit<'ast> for TypeNames {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        let name = match item {
            syn::Item::Struct(item) => Some(&item.ident),
            syn::Item::Enum(item) => Some(&item.ident),
            syn::Item::Trait(item) => Some(&item.ident),
            syn::Item::Type(item) => Some(&item.ident),
            _ => None,
        };
        self.0.extend(name.map(ToString::to_string));
        syn::visit::visit_item(self, item);
    }
}

/// The type names that are defined more than once outside of tests, each with its files.
fn duplicate_types(files: &[(PathBuf, String)]) -> BTreeMap<String, Vec<&Path>> {
    let mut places: BTreeMap<String, Vec<&Path>> = BTreeMap::new();
    for (path, text) in files {
        let mut names = TypeNames(Vec::new());
        names.visit_file(&syn::parse_file(without_tests(path, text)).expect("Rust"));
        names.0.into_iter().for_each(|name| places.entry(name).or_default().push(path));
    }
    places.retain(|_, paths| paths.len() > 1);
    places
}

#[test]
fn type_names_are_unique() {
    let files = sources("src");
    let duplicates = duplicate_types(&files);
    assert!(duplicates.is_empty(), "one name, one meaning: {duplicates:#?}");
}

#[test]
fn http_handlers_cannot_read_without_a_proof() {
    let handlers = ["src/api/http", "src/api/nacos/http", "src/api/native", "src/ops"].into_iter().flat_map(sources);
    // A watch filters its stream by the permissions of each moment.
    for (path, text) in handlers.filter(|(path, _)| !path.ends_with("ops/reads.rs") && !path.ends_with("ops/watch.rs"))
    {
        assert!(!text.replace("context.reader()", "").contains(".reader()"), "{} must use reads.rs", path.display());
    }
}

#[test]
fn no_test_sleeps_to_wait_for_something() {
    for (path, text) in sources("tests").into_iter().chain(sources("src")) {
        let slept = text.lines().filter(|line| line.contains("thread::sleep(") && !line.contains("contains("));
        assert_eq!(slept.count(), 0, "{}", path.display());
    }
}

#[test]
fn the_changelog_has_its_form() {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("CHANGELOG.md")).expect("a changelog");
    assert!(text.starts_with("# Changelog\n"), "begins with its title");
    assert!(text.contains("\n## Unreleased\n") || text.contains(concat!("\n## ", env!("CARGO_PKG_VERSION"))));
}

/// The paths of source files and directories in a Markdown text. They are written as code.
fn paths(markdown: &str) -> Vec<&str> {
    let is_path = |code: &&str| {
        let is_word = code.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c));
        is_word && (code.ends_with(".rs") || ["src/", "tests/"].iter().any(|root| code.starts_with(root)))
    };
    markdown.split('`').skip(1).step_by(2).filter(is_path).collect()
}

#[test]
fn paths_in_the_documentation_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files: Vec<PathBuf> = ["src", "tests", "benches"].into_iter().flat_map(sources).map(|(path, _)| path).collect();
    let pages =
        ["docs", "docs/decisions"].into_iter().flat_map(|dir| fs::read_dir(root.join(dir)).expect("a directory"));
    let pages = pages.map(|entry| entry.expect("an entry").path()).filter(|path| path.is_file());
    let mut missing = Vec::new();
    for page in
        pages.chain(["ARCHITECTURE.md", "CONTRIBUTING.md", "README.md", "README.zh-CN.md"].map(|page| root.join(page)))
    {
        let text = fs::read_to_string(&page).expect("a text");
        let exists = |path: &str| {
            let module = root.join(path);
            module.exists() || module.with_extension("rs").exists() || files.iter().any(|file| file.ends_with(path))
        };
        missing.extend(
            paths(&text).into_iter().filter(|path| !exists(path)).map(|path| format!("{}: {path}", page.display())),
        );
    }
    assert!(missing.is_empty(), "these paths do not exist:\n{}", missing.join("\n"));
}

#[test]
fn rules_notice_what_they_forbid() {
    assert_eq!(used_modules("use crate::{\n model::{A, B},\n wire::C,\n}; crate::api::D"), ["model", "wire", "api"]);
    assert_eq!(layer_errors("engine", "use crate::{model::A, runtime::{B, C}};").len(), 1);
    assert_eq!(layer_errors("api", "use crate::ops::drain;"), [""; 0]);
    assert_eq!(layer_errors("engine", "use tokio::sync::Notify;").len(), 1);
    assert_eq!(layer_errors("engine", "// tokio is not used here"), [""; 0]);
    assert_eq!(layer_errors("nowhere", "").len(), 1);
    let long = format!("fn f() {{\n{}}}", "let _ = 1;\n".repeat(FUNCTION_LINES));
    assert_eq!(long_functions(&long).len(), 1);
    assert_eq!(long_functions("fn f() {}"), []);
    let files = [("a.rs", "struct A; struct B;"), ("b.rs", "fn f() { enum A {} }"), ("b_test.rs", "struct B;")];
    let files = files.map(|(path, text)| (PathBuf::from(path), text.to_owned()));
    assert_eq!(duplicate_types(&files).into_keys().collect::<Vec<_>>(), ["A"]);
    assert_eq!(paths("See `src/a` and `b/c.rs`, not `d` or e.rs:\n```sh\ncargo test src/f\n```"), ["src/a", "b/c.rs"]);
}
