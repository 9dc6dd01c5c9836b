//! Generates the tables of `docs/reference/` from the code, and checks that the pages have them.
//!
//! Each page begins with a handwritten introduction. `WRITE_REFERENCE=1 cargo test --bin roster`
//! rewrites the rest.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::Path,
};

use clap::{Arg, Args, Command, CommandFactory};
use roster_cli::manual;
use roster_engine::acl::OperationId;
use roster_runtime::metrics::names::{self, MetricDescription, MetricKind};

use crate::Cli;

const MARKER: &str = "<!-- Generated from here on: WRITE_REFERENCE=1 cargo test --bin roster -->\n";
const TABLE_HEAD: &str = "| Argument | Meaning |\n|---|---|";

/// Compares the generated part of a page with `lines`, or replaces it.
fn check_page(name: &str, lines: &[String]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("docs/reference")
        .join(name);
    let page = fs::read_to_string(&path).expect("the page exists");
    let (introduction, _) = page.split_once(MARKER).expect("the page has the marker");
    let expected = format!("{introduction}{MARKER}{}\n", lines.join("\n"));
    if env::var_os("WRITE_REFERENCE").is_some() {
        fs::write(path, expected).expect("the page is writable");
    } else {
        assert!(
            page == expected,
            "{name} is outdated. Run: WRITE_REFERENCE=1 cargo test --bin roster"
        );
    }
}

/// Makes a help text safe for Markdown, and for a cell of a table.
fn escape(help: &str) -> String {
    let mut parts: Vec<String> = help.split('`').map(str::to_owned).collect();
    for outside_code in parts.iter_mut().step_by(2) {
        *outside_code = outside_code
            .replace('*', "\\*")
            .replace('<', "&lt;")
            .replace("https://HOST:PORT", "`https://HOST:PORT`");
    }
    parts.join("`").replace('|', "\\|").replace('\n', " ")
}

fn help_of(argument: &Arg) -> String {
    argument
        .get_long_help()
        .or(argument.get_help())
        .map(ToString::to_string)
        .unwrap_or_default()
}

/// The tree of all commands, with the names and defaults that clap fills in.
fn commands() -> Command {
    let mut root = Cli::command();
    root.build();
    root
}

fn visible_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set() && argument.get_id() != "help")
}

/// The settings that releases keep. The others begin with `unstable_`.
fn stable_settings() -> Vec<Arg> {
    let command = roster_settings::RawSettings::augment_args(Command::new("server"));
    visible_arguments(&command).cloned().collect()
}

/// The placeholder for the value of a setting, such as `TIME`. It follows from the Rust type.
fn kind_of(setting: &Arg) -> &str {
    setting.get_value_names().expect("a placeholder")[0].as_str()
}

#[test]
fn all_settings_are_documented() {
    let mut lines = Vec::new();
    let mut section = None;
    let settings = stable_settings();
    for setting in &settings {
        let heading = setting.get_help_heading().unwrap_or("Basics");
        if section.replace(heading) != Some(heading) {
            lines.push(format!(
                "\n## {heading}\n\n| Setting | Value | Default | Meaning |\n|---|---|---|---|"
            ));
        }
        let help = escape(&help_of(setting));
        let (meaning, default) = help.split_once(" [default: ").unwrap_or((&help, "none"));
        lines.push(format!(
            "| `{}` | {} | {} | {meaning} |",
            setting.get_id(),
            kind_of(setting),
            default.trim_end_matches(']')
        ));
    }
    check_page("settings.md", &lines);
}

/// Whether the name of a setting says what its value is. `kind` is the result of [`kind_of`].
fn setting_says_what_it_is(name: &str, kind: &str) -> bool {
    let is_limit = name.starts_with("max_");
    let (_, last_word) = name.rsplit_once('_').unwrap_or(("", name));
    match (kind, last_word) {
        ("TIME", "timeout" | "interval" | "lease" | "period" | "retention" | "ttl" | "window")
        | ("N", "port")
        | ("PATH", "file") => true,
        ("SIZE", "bytes") => is_limit,
        // These words promise another kind of value.
        (_, "timeout" | "interval" | "port" | "file" | "bytes") | ("SIZE", _) => false,
        ("TIME" | "N", _) => is_limit,
        // These two directories are among the short basic flags.
        ("PATH", _) => matches!(name, "data" | "certificates"),
        _ => !is_limit,
    }
}

#[test]
fn the_name_of_each_setting_says_what_it_is() {
    for setting in &stable_settings() {
        let (name, kind) = (setting.get_id().as_str(), kind_of(setting));
        assert!(
            setting_says_what_it_is(name, kind),
            "`{name}` takes a {kind}: call it max_…, …_timeout, …_interval, …_file or …_port, \
             whichever is true, or unstable_… if only tests need it"
        );
    }
}

#[test]
fn the_rule_for_settings_notices_unclear_names() {
    for (name, kind) in [
        ("sweep", "TIME"),
        ("body_bytes", "SIZE"),
        ("max_body", "SIZE"),
        ("metrics", "N"),
        ("max_login_timeout", "N"),
        ("signing_key", "PATH"),
        ("token_file", "TEXT"),
        ("max_age", "TEXT"),
    ] {
        assert!(!setting_says_what_it_is(name, kind), "{name}");
    }
}

/// The row of an argument in the table of its command.
fn argument_row(argument: &Arg) -> String {
    let mut sentences = vec![help_of(argument).trim_end_matches('.').to_owned()];
    if argument.get_action().takes_values() {
        let values: Vec<_> = argument
            .get_possible_values()
            .iter()
            .map(|value| format!("`{}`", value.get_name()))
            .collect();
        if !values.is_empty() {
            sentences.push(format!("Values: {}", values.join(", ")));
        }
        if let Some(default) = argument
            .get_default_values()
            .first()
            .filter(|default| !default.is_empty())
        {
            sentences.push(format!("Default: `{}`", default.display()));
        }
    }
    if let Some(variable) = argument.get_env() {
        sentences.push(format!("Variable: `{}`", variable.display()));
    }
    let name = match argument.get_short() {
        Some(short) => format!("`-{short}`, `{argument}`"),
        None => format!("`{argument}`"),
    };
    format!("| {} | {} |", escape(&name), escape(&sentences.join(". ")))
}

/// The rows of options that the page explains only once.
struct SharedRows {
    /// All commands that call a node have these, so no command names them.
    connection: Vec<String>,
    /// Each command names those that it has.
    common: Vec<String>,
}

/// The rows of the switches that mean the same in many commands below `root`.
fn common_rows(root: &Command) -> Vec<String> {
    const MANY: usize = 10;

    let mut counts = BTreeMap::<String, usize>::new();
    let mut commands = vec![root];
    while let Some(command) = commands.pop() {
        for switch in visible_arguments(command).filter(|it| !it.get_action().takes_values()) {
            *counts.entry(argument_row(switch)).or_default() += 1;
        }
        commands.extend(command.get_subcommands());
    }

    counts.retain(|_, count| *count >= MANY);
    counts.into_keys().collect()
}

/// Appends a section for each subcommand of `parent`, whose words are `path`.
fn describe_subcommands(
    parent: &Command,
    path: &str,
    shared: &SharedRows,
    lines: &mut Vec<String>,
) {
    for command in parent
        .get_subcommands()
        .filter(|command| !command.is_hide_set() && command.get_name() != "help")
    {
        let path = format!("{path} {}", command.get_name());
        let about = command
            .get_long_about()
            .or(command.get_about())
            .map(ToString::to_string)
            .unwrap_or_default();
        lines.push(format!(
            "\n{} {path}\n\n{}.",
            "#".repeat(path.split(' ').count()),
            escape(about.trim_end_matches('.'))
        ));
        for alias in command.get_visible_aliases() {
            lines.push(format!("\nAlias: `{alias}`."));
        }
        // These have pages of their own.
        if matches!(path.as_str(), "roster server" | "roster bench") {
            continue;
        }

        let mut rows = Vec::new();
        let mut common = Vec::new();
        for argument in visible_arguments(command) {
            let row = argument_row(argument);
            if shared.common.contains(&row) {
                common.push(format!("`{argument}`"));
            } else if !shared.connection.contains(&row) {
                rows.push(row);
            }
        }

        if !rows.is_empty() {
            lines.push(format!("\n{TABLE_HEAD}\n{}", rows.join("\n")));
        }
        if !common.is_empty() {
            lines.push(format!(
                "\n[Common options](#common-options): {}.",
                common.join(", ")
            ));
        }
        describe_subcommands(command, &path, shared, lines);
    }
}

#[test]
fn all_commands_are_documented() {
    let root = commands();
    let doctor = root
        .find_subcommand("doctor")
        .expect("a command that calls a node");
    let connection = visible_arguments(doctor).filter(|argument| argument.get_env().is_some());
    let shared = SharedRows {
        connection: connection.map(argument_row).collect(),
        common: common_rows(&root),
    };

    let mut lines = Vec::new();
    for (heading, rows) in [
        (
            "Arguments of all commands that call a node",
            &shared.connection,
        ),
        ("Common options", &shared.common),
    ] {
        lines.push(format!(
            "\n## {heading}\n\n{TABLE_HEAD}\n{}",
            rows.join("\n")
        ));
    }
    describe_subcommands(&root, "roster", &shared, &mut lines);
    check_page("commands.md", &lines);
}

#[test]
fn the_help_lists_each_command_once() {
    let mut root = manual::with_grouped_help(Cli::command());
    let help = root.render_help().to_string();

    for command in Cli::command().get_subcommands() {
        let start = format!("  {} ", command.get_name());
        let count = help.lines().filter(|line| line.starts_with(&start)).count();
        assert_eq!(count, usize::from(!command.is_hide_set()), "{start}");
    }
    assert!(help.lines().all(|line| line.len() <= 90), "{help}");
}

#[test]
fn each_command_has_a_short_summary() {
    let mut commands = vec![Cli::command()];
    while let Some(command) = commands.pop() {
        let summary = command.get_about().expect("a summary").to_string();
        assert!(
            summary.len() <= 70 && !summary.contains(". "),
            "move the details to a second paragraph: {summary}"
        );
        commands.extend(command.get_subcommands().cloned());
    }
}

#[test]
fn all_metrics_are_documented() {
    let mut lines = vec!["\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|".to_owned()];
    for MetricDescription {
        name,
        kind,
        labels,
        help,
    } in names::ALL
    {
        lines.push(format!(
            "| `{name}` | {kind:?} | {} | {} |",
            labels.join(", "),
            escape(help)
        ));
    }
    check_page("metrics.md", &lines);
}

/// The first naming convention of Prometheus that a metric breaks.
fn broken_convention(metric: &MetricDescription) -> Option<&'static str> {
    const BASE_UNITS: [&str; 3] = ["seconds", "bytes", "ratio"];
    const OTHER_UNITS: [&str; 9] = [
        "ms",
        "millis",
        "milliseconds",
        "micros",
        "minutes",
        "hours",
        "kb",
        "mb",
        "percent",
    ];
    const TYPE_WORDS: [&str; 7] = [
        "total",
        "count",
        "sum",
        "bucket",
        "counter",
        "gauge",
        "histogram",
    ];
    const RESERVED_LABELS: [&str; 4] = ["job", "instance", "le", "quantile"];

    let MetricDescription {
        name,
        kind,
        labels,
        help,
    } = *metric;
    let is_snake_case = |text: &str| {
        text.split('_')
            .all(|word| !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase()))
    };

    if !name.starts_with("roster_") && !name.starts_with("process_") {
        return Some("a name has the prefix of its program");
    }
    if !is_snake_case(name) || !labels.iter().all(|label| is_snake_case(label)) {
        return Some("names and labels are in snake case");
    }
    if labels.iter().any(|label| RESERVED_LABELS.contains(label)) {
        return Some("Prometheus reserves this label");
    }
    if name.ends_with("_total") != (kind == MetricKind::Counter) {
        return Some("counters, and only they, end in _total");
    }

    let stem = name.strip_suffix("_total").unwrap_or(name);
    let words: Vec<&str> = stem.split('_').collect();
    let (last_word, other_words) = words.split_last().expect("a word");
    if words.iter().any(|word| TYPE_WORDS.contains(word)) {
        return Some("a name has no type, and no suffix of a histogram");
    }
    if words.iter().any(|word| OTHER_UNITS.contains(word)) {
        return Some("units are base units");
    }
    if other_words.iter().any(|word| BASE_UNITS.contains(word)) {
        return Some("the unit comes last");
    }

    let has_quantity =
        kind == MetricKind::Histogram || help.contains("in seconds") || help.contains("in bytes");
    if has_quantity && !BASE_UNITS.contains(last_word) {
        return Some("a quantity has its unit in its name");
    }

    // The client libraries of Prometheus have made `start_time_seconds` a standard.
    let is_timestamp =
        name.ends_with("_timestamp_seconds") || name.ends_with("_start_time_seconds");
    if is_timestamp != help.contains("since 1970") {
        return Some("points in time, and only they, end in _timestamp_seconds");
    }
    None
}

#[test]
fn all_metrics_follow_the_naming_conventions_of_prometheus() {
    let mut seen = BTreeSet::new();
    for metric in names::ALL {
        let name = metric.name;
        assert!(seen.insert(name), "two metrics are named {name}");
        assert_eq!(broken_convention(metric), None, "{name}");
    }
}

#[test]
fn each_naming_convention_notices_what_it_forbids() {
    use MetricKind::{Counter, Gauge, Histogram};

    let wrong_metrics: [(&str, MetricKind, &[&str], &str); 9] = [
        ("clients", Gauge, &[], ""),
        ("roster_clients", Gauge, &["dataId"], ""),
        ("roster_clients", Gauge, &["instance"], ""),
        ("roster_pushes", Counter, &[], ""),
        ("roster_client_count", Gauge, &[], ""),
        ("roster_delay_millis", Gauge, &[], ""),
        ("roster_delay_seconds_max", Gauge, &[], ""),
        ("roster_delay", Histogram, &[], ""),
        ("roster_expiry_seconds", Gauge, &[], "since 1970"),
    ];

    let mut broken = BTreeSet::new();
    for (name, kind, labels, help) in wrong_metrics {
        let wrong = MetricDescription {
            name,
            kind,
            labels,
            help,
        };
        let convention = broken_convention(&wrong).expect(name);
        assert!(broken.insert(convention), "{wrong:?} breaks another one");
    }
}

#[test]
fn all_permissions_are_documented() {
    let mut lines =
        vec!["\n| Operation | Needs | Audited | What it does |\n|---|---|---|---|".to_owned()];
    let mut names = BTreeSet::new();
    for operation in OperationId::ALL {
        let name = operation.name();
        assert!(names.insert(name), "two operations are named {name}");
        let audited = if operation.is_audited() { "yes" } else { "" };
        lines.push(format!(
            "| `{name}` | {} | {audited} | {} |",
            operation.need().text(),
            escape(operation.summary())
        ));
    }
    check_page("permissions.md", &lines);
}

#[test]
fn all_error_reasons_are_documented() {
    let mut lines = vec!["\n| `reason` | Meaning |\n|---|---|".to_owned()];
    let schema = schemars::schema_for!(roster_schema::ErrorCode);
    for reason in schema
        .get("oneOf")
        .and_then(|reasons| reasons.as_array())
        .expect("one schema for each reason")
    {
        let text = |member: &str| reason[member].as_str().expect("a text");
        lines.push(format!(
            "| `{}` | {} |",
            text("const"),
            escape(text("description"))
        ));
    }
    check_page("errors.md", &lines);
}

/// The snapshot makes each change of the native API show in a review.
#[test]
fn the_snapshot_of_the_openapi_description_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/openapi.json");
    let expected = format!("{:#}\n", roster_native_api::native_description());
    if env::var_os("WRITE_REFERENCE").is_some() {
        fs::write(path, expected).expect("the snapshot is writable");
    } else {
        assert!(
            fs::read_to_string(path).is_ok_and(|snapshot| snapshot == expected),
            "openapi.json is outdated. Run: WRITE_REFERENCE=1 cargo test --bin roster"
        );
    }
}

#[test]
fn no_command_has_two_arguments_with_one_name() {
    Cli::command().debug_assert();
}
