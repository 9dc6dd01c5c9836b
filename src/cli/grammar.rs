//! What the arguments of all commands have in common: where options may stand, and how namespaces
//! and instances are written.

use std::ffi::OsString;

use clap::{
    ArgMatches, Command,
    error::{ContextKind, ContextValue},
    parser::ValueSource,
};
use roster_model::HostPort;
use roster_process::terminal::say;

use crate::printable;

/// Replaces `public` as the default of `--namespace`. Commands that look at all namespaces ignore
/// it, because they would hide failures elsewhere.
pub(super) const NAMESPACE_VARIABLE: &str = "ROSTER_NAMESPACE";

/// The options with a value that may stand before the name of their command. So may `--json`.
const SHARED_OPTIONS: [&str; 6] = [
    "--server",
    "--ca",
    "--client-certificate",
    "--client-key",
    "--namespace",
    "-n",
];

/// Parses the arguments of this process. Exits if they are wrong, or ask for help.
pub fn parse_arguments(root: Command) -> ArgMatches {
    let words = move_options_behind_command(&root, std::env::args_os());
    let matches = root
        .try_get_matches_from(words)
        .unwrap_or_else(|error| without_risky_tip(error).exit());

    // A variable that was set hours ago is easily forgotten.
    if let Some(namespace) = namespace_from_variable(&matches) {
        say(format_args!(
            "default namespace: {} (from {NAMESPACE_VARIABLE})",
            printable(namespace)
        ));
    }
    matches
}

/// Drops the tip for a misplaced `restore`. clap would suggest `cluster recover`, which has similar
/// options, but discards the other members of the cluster.
fn without_risky_tip(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand)
        && typed.starts_with("restore")
    {
        error.remove(ContextKind::SuggestedSubcommand);
    }
    error
}

/// Turns `roster -n dev config list` into `roster config list -n dev`.
///
/// Every command would accept a global option of clap, so `roster -n dev backup create` would
/// seem to save one namespace. This way a command rejects an option that it does not obey.
fn move_options_behind_command(
    root: &Command,
    words: impl Iterator<Item = OsString>,
) -> Vec<OsString> {
    let mut words = words.peekable();
    let mut ordered = Vec::from_iter(words.next());
    let mut options = Vec::new();

    let mut command = root;
    while command.has_subcommands() {
        let word = words.peek().map(|word| word.to_string_lossy().into_owned());
        let word = word.unwrap_or_default();
        let has_attached_value = match word.split_once('=') {
            Some((name, _)) => SHARED_OPTIONS.contains(&name),
            None => word.starts_with("-n"),
        };

        if let Some(subcommand) = command.find_subcommand(&word) {
            command = subcommand;
            ordered.extend(words.next());
        } else if SHARED_OPTIONS.contains(&word.as_str()) {
            options.extend(words.by_ref().take(2));
        } else if has_attached_value || word == "--json" {
            options.extend(words.next());
        } else {
            // Without a command nothing runs, and clap should complain of that, not of an option.
            if command.is_subcommand_required_set() && !is_option(&word) {
                options.clear();
            }
            break;
        }
    }

    ordered.extend(options);
    ordered.extend(words);
    ordered
}

/// Whether `word` is an option, other than a request for help.
fn is_option(word: &str) -> bool {
    word.starts_with('-') && !matches!(word, "-h" | "--help")
}

/// The arguments of the command that runs, without those of its parents.
fn innermost(mut matches: &ArgMatches) -> &ArgMatches {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    matches
}

/// Whether the command was given `--json`.
pub(super) fn asks_for_json(matches: &ArgMatches) -> bool {
    matches!(
        innermost(matches).try_get_one::<bool>("json"),
        Ok(Some(true))
    )
}

/// The namespace of the command, if it comes from the environment.
fn namespace_from_variable(matches: &ArgMatches) -> Option<&str> {
    let matches = innermost(matches);
    let namespace: &String = matches.try_get_one("namespace").ok()??;
    match matches.value_source("namespace")? {
        ValueSource::EnvVariable => Some(namespace),
        _ => None,
    }
}

/// Parses a namespace, or `*` for all. An empty text is usually a variable that a script has not
/// set, and a node would take it for `public`.
pub(super) fn namespace_or_all(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err(format!(
            "the option or {NAMESPACE_VARIABLE} is empty; the default namespace is called public"
        ));
    }
    Ok(text.to_owned())
}

/// Parses the namespace of a command that works in exactly one.
pub(super) fn one_namespace(text: &str) -> Result<String, String> {
    if text.contains('*') {
        return Err(format!(
            "the option or {NAMESPACE_VARIABLE} must name one namespace"
        ));
    }
    namespace_or_all(text)
}

/// Parses the `IP:PORT` of an instance. The host keeps its spelling, because the registry compares
/// it as a text.
pub(super) fn instance_address(text: &str) -> Result<HostPort, &'static str> {
    const ADVICE: &str = "write IP:PORT, such as 10.0.0.5:8080 or [2001:db8::5]:8080";

    let address: HostPort = text.parse().map_err(|_| ADVICE)?;
    let (host, _) = text.trim().rsplit_once(':').ok_or(ADVICE)?;
    Ok(HostPort {
        host: host.trim_matches(['[', ']']).into(),
        port: address.port,
    })
}

#[cfg(test)]
mod tests {
    use clap::Subcommand;

    use super::*;
    use crate::OperatorCommand;

    #[test]
    fn shared_options_move_behind_the_command() {
        let root =
            OperatorCommand::augment_subcommands(Command::new("r").subcommand_required(true));
        for (given, expected) in [
            (
                "r --server a config -n b get c",
                "r config get --server a -n b c",
            ),
            (
                "r -n config --json config list",
                "r config list -n config --json",
            ),
            (
                "r --server=a -nb explain -- -n",
                "r explain --server=a -nb -- -n",
            ),
            ("r --server a config lsit", "r config lsit"),
            ("r --server a --help", "r --help"),
            ("r --server a --what doctor", "r --server a --what doctor"),
        ] {
            let words = move_options_behind_command(&root, given.split(' ').map(Into::into));
            assert_eq!(words, Vec::from_iter(expected.split(' ')));
        }
    }

    #[test]
    fn an_instance_keeps_its_spelling_and_has_one_port() {
        for text in ["DB.example:5432", "[0:0:0:0:0:0:0:1]:80"] {
            assert_eq!(instance_address(text).unwrap().to_string(), text);
        }
        for text in ["127.0.0.9:5432:5432", "127.0.0.9", "a b:1"] {
            assert!(instance_address(text).is_err(), "{text}");
        }
    }
}
