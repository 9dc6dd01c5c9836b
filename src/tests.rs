//! Generates the tables of `docs/reference/` from the code, and checks that the pages have them.
//!
//! Each page begins with a handwritten introduction. `WRITE_REFERENCE=1 cargo test --bin roster`
//! rewrites the rest.

use std::{collections::BTreeSet, env, fs, path::Path};

use clap::{Arg, Command, CommandFactory};
use roster_engine::acl::OperationId;
use roster_runtime::metrics::names::{self, MetricDescription};

use crate::Cli;

const MARKER: &str = "<!-- Generated from here on: WRITE_REFERENCE=1 cargo test --bin roster -->\n";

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

#[test]
fn all_settings_are_documented() {
    let mut lines = Vec::new();
    let mut section = None;
    for setting in
        <roster_settings::RawSettings as clap::Args>::augment_args(Command::new("server"))
            .get_arguments()
    {
        let heading = setting.get_help_heading().unwrap_or("Basics");
        if section.replace(heading) != Some(heading) {
            lines.push(format!(
                "\n## {heading}\n\n| Setting | Default | Meaning |\n|---|---|---|"
            ));
        }
        let help = escape(&help_of(setting));
        let (meaning, default) = help.split_once(" [default: ").unwrap_or((&help, "none"));
        lines.push(format!(
            "| `{}` | {} | {meaning} |",
            setting.get_id(),
            default.trim_end_matches(']')
        ));
    }
    check_page("settings.md", &lines);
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

/// Appends a section for each subcommand of `parent`, whose words are `path`. The rows in `shared`
/// are left out.
fn describe_subcommands(parent: &Command, path: &str, shared: &[String], lines: &mut Vec<String>) {
    for command in parent
        .get_subcommands()
        .filter(|command| !command.is_hide_set() && command.get_name() != "help")
    {
        let path = format!("{path} {}", command.get_name());
        let about = command
            .get_about()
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
        let rows: Vec<_> = visible_arguments(command)
            .map(argument_row)
            .filter(|row| !shared.contains(row))
            .collect();
        if !rows.is_empty() {
            lines.push(format!(
                "\n| Argument | Meaning |\n|---|---|\n{}",
                rows.join("\n")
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
    let shared: Vec<_> = visible_arguments(doctor)
        .filter(|argument| argument.get_env().is_some())
        .map(argument_row)
        .collect();
    let mut lines = vec![format!(
        "\n## Arguments of all commands that call a node\n\n| Argument | Meaning |\n|---|---|\n{}",
        shared.join("\n")
    )];
    describe_subcommands(&root, "roster", &shared, &mut lines);
    check_page("commands.md", &lines);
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

#[test]
fn no_command_has_two_arguments_with_one_name() {
    Cli::command().debug_assert();
}
