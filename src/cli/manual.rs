//! `roster --help`, `roster completions` and `roster manual`. All are generated from the help
//! texts.

use std::{fs, path::Path, process::ExitCode};

use anyhow::Context;
use clap::Command;
pub use clap_complete::Shell;
use roster_process::terminal::print;

/// The headings of `roster --help`, each with its commands.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Run nodes", &["dev", "server"]),
    (
        "Services and configs",
        &["service", "instance", "host", "config", "namespace", "xds"],
    ),
    (
        "Troubleshooting",
        &["status", "doctor", "explain", "health", "audit"],
    ),
    ("Operations", &["cluster", "backup", "migrate", "site"]),
    (
        "Security",
        &["login", "logout", "user", "role", "cert", "encryption"],
    ),
    ("Testing", &["chaos", "bench"]),
    ("Shell", &["completions"]),
];

/// Makes the help of `program` list its commands under headings, which clap does only for options.
pub fn with_grouped_help(program: Command) -> Command {
    let styles = program.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());

    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        // Some commands do not exist on every platform.
        for command in names
            .iter()
            .filter_map(|name| program.find_subcommand(name))
        {
            let name = command.get_name();
            let summary = command.get_about().cloned().unwrap_or_default();
            template += &format!("  {literal}{name:13}{literal:#}{summary}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(template)
}

/// Prints the completion script for `program`, which is the root of all commands.
pub fn completions(mut program: Command, shell: Shell) -> anyhow::Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "roster", &mut script);
    print(format_args!("{}", String::from_utf8_lossy(&script)))?;
    Ok(ExitCode::SUCCESS)
}

/// Writes a man page for `program` and for each of its commands into `dir`.
pub fn pages(program: Command, dir: &Path) -> anyhow::Result<ExitCode> {
    let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(program, dir));
    written.with_context(|| format!("cannot write to {}", dir.display()))?;
    Ok(ExitCode::SUCCESS)
}
