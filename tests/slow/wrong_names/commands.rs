//! Walks the tree of all commands, and gives each argument a wrong value in turn. A new command
//! joins by itself, and an argument that [`meaning`] does not know fails the test.

use clap::{Arg, Command, Subcommand};
use roster_cli::OperatorCommand;

use super::{Shop, misspellings};

/// What an argument stands for.
#[derive(Clone, Copy)]
enum Meaning {
    /// This name in the [`Shop`]. The error for each misspelling must suggest it.
    Name(&'static str),
    /// A right and a wrong value. The error must repeat the wrong one.
    Reference(&'static str, &'static str),
    /// The argument refers to nothing that must exist. This value is given if it is required.
    Free(&'static str),
}

use Meaning::{Free, Name, Reference};

/// Arguments that are numbers, times, choices, texts to store, or texts to search for.
const NO_NAMES: &str = "_ambiguous_tag app bake check containing description expected_md5 expected_status \
    failback_delay failure_threshold format grace gray_ips grpc_tls header http interval keep \
    limit max_instances max_requests_per_second message metadata overwrite port priority query \
    read_only retain_missing send_secrets_to services since skip_users steps success_threshold tags \
    threshold timeout until waive words";

/// All commands share these, so they are tried only once.
const CONNECTION: [&str; 4] = ["server", "ca", "client_certificate", "client_key"];

fn meaning(command: &str, argument: &str) -> Option<Meaning> {
    let family = command.split(' ').next()?;
    Some(match (command, argument) {
        // These talk to no node, and create what they name.
        ("dev" | "cert create" | "xds bootstrap" | "encryption add-key", _) => Free(""),
        ("doctor", "server") => Reference("", "127.0.0.1:1"),
        _ if CONNECTION.contains(&argument) => Free(""),

        ("namespace create" | "user create" | "user reset-admin", "id" | "name")
        | ("backup create" | "config export", "file")
        | ("backup restore", "data")
        | ("role create", "role")
        | ("site link", "site")
        | ("config set", "gray_tag" | "gray_name")
        | ("service check" | "login", "user") => Free("new"),
        ("instance register", "address") => Reference("127.0.0.6:80", "127.0.0.6:80:80"),
        // This needs a provider, so the tests of single sign-on try it.
        (_, "identity") => Free(""),
        (_, "dialect" | "_ignored") => Free(""),
        ("dev restart", "node") => Free("1"),
        (_, "advertise") => Free("127.0.0.1:1"),
        (_, "weight") => Free("2"),
        (_, "keep_old") => Free("1h"),
        ("host drain", "reason" | "duration") => Free("1h"),
        (_, "action") => Free("r"),
        (_, "policy") => Free("local"),

        (_, "namespace") | ("namespace delete", "id") => Name("prod"),
        (_, "group") => Name("SHOP"),
        (_, "service") | ("explain", "what") => Name("cart"),
        (_, "cluster" | "clusters") => Name("west"),
        (_, "data_id") => Name("orders.yaml"),
        (_, "user") | ("user set-password" | "user delete", "name") => Name("alice"),
        ("user extend-rotation" | "user finish-rotation", "name") => Name("alice"),
        (_, "role") => Name("sellers"),
        (_, "site") => Name("north"),
        (_, "operation") => Name("createUser"),
        ("role grant", "resource") => Reference("prod:*:*", "prdo:*:*"),
        (_, "resource") => Name("prod:*:*"),

        (_, "address") if family == "instance" => Reference("127.0.0.5:80", "127.0.0.5:81"),
        (_, "ip") if family == "host" => Reference("127.0.0.5", "127.0.0.77"),
        (_, "address") if family == "cluster" => Reference("", "127.0.0.1:1"),
        (_, "urls") => Reference("http://127.0.0.1:1", "http://127.0.0.1:1"),
        (_, "gray_tag") => Reference("blue", "bleu"),
        (_, "gray_name") => Reference("tag_blue", "canray"),
        (_, "gray_labels" | "gray_priority") => Free(""),
        (_, "revision" | "base_revision" | "from" | "to") => Reference("REVISION", "99999"),
        ("config apply", "force_conflicts") => Reference("", "SHOP/missing"),
        ("backup restore-namespace", "names") => Reference("", "SHOP/missing"),
        (_, "request_id") => Reference("REQUEST", "99999"),
        ("config set", "file") => Reference("draft", "missing"),
        ("config import", "file") => Reference("all.zip", "missing"),
        (_, "file") if family == "backup" => Reference("saved", "missing"),
        (_, "dir") => Reference("repo", "missing"),
        (_, "data" | "encryption_key_file" | "source_ca") => Reference("data", "missing"),

        _ if NO_NAMES.split(' ').any(|name| name == argument) => Free(""),
        _ => return None,
    })
}

/// Collects the commands below `parent` that can be run, each with its words.
fn leaves(parent: &Command, path: &str, found: &mut Vec<(String, Command)>) {
    for command in parent
        .get_subcommands()
        .filter(|command| command.get_name() != "help")
    {
        let path = format!("{path} {}", command.get_name()).trim().to_owned();
        leaves(command, &path, found);
        if !command.is_subcommand_required_set() {
            found.push((path, command.clone()));
        }
    }
}

/// A command line that is right, except that `mistaken` has the value `wrong`, or is left out.
fn line(path: &str, arguments: &[(&Arg, Meaning)], mistaken: &Arg, wrong: Option<&str>) -> String {
    let mut words = vec![path.to_owned()];
    for (argument, Name(right) | Reference(right, _) | Free(right)) in arguments {
        let id = argument.get_id().as_str();
        let value = if argument.get_id() == mistaken.get_id() {
            wrong
        } else if argument.is_required_set()
            || (path, id) == ("instance drain", "address")
            || matches!(id, "namespace" | "group" | "what")
        {
            Some(*right)
        } else {
            None
        };
        if let Some(value) = value {
            words.push(match argument.get_long() {
                Some(long) if argument.is_require_equals_set() => format!("--{long}={value}"),
                Some(long) => format!("--{long} {value}"),
                None => value.to_owned(),
            });
        }
    }
    words.join(" ")
}

/// The wrong command lines for a command, each with the texts that its error must have.
fn mistakes(path: &str, arguments: &[(&Arg, Meaning)]) -> Vec<(String, Vec<&'static str>)> {
    let names_one_thing = arguments.iter().any(|(argument, _)| {
        argument.is_required_set() && matches!(argument.get_id().as_str(), "service" | "data_id")
    });

    let mut mistakes = Vec::new();
    for &(argument, meaning) in arguments {
        match meaning {
            Name(right) => {
                let id = argument.get_id().as_str();
                // Each run is a process, so the misspellings take turns. `forms.rs` tries them all.
                let mut values = vec![
                    misspellings(right)
                        .into_iter()
                        .cycle()
                        .nth(path.len() + id.len()),
                ];
                if id == "namespace" {
                    values.push(Some("live".to_owned()));
                }
                if names_one_thing && matches!(id, "namespace" | "group") {
                    values.push(None);
                }
                for wrong in values {
                    mistakes.push((
                        line(path, arguments, argument, wrong.as_deref()),
                        vec!["Did you mean", right],
                    ));
                }
            }
            Reference(_, wrong) => {
                let repeated = wrong.trim_start_matches("http://").trim_end_matches(":*:*");
                mistakes.push((line(path, arguments, argument, Some(wrong)), vec![repeated]));
            }
            Free(_) => {}
        }
    }
    mistakes
}

#[tokio::test]
async fn no_command_succeeds_with_a_wrong_name() {
    let shop = Shop::open().await;
    let before = shop.state().await;
    let configs = shop.node.try_get("/roster/v1/configs?namespace=prod").await;
    let version = &configs.expect("listed")["configs"][0];
    let [revision, request] = ["revision", "requestId"].map(|name| version[name].to_string());

    let mut root = OperatorCommand::augment_subcommands(Command::new("roster"));
    root.build();
    let mut commands = Vec::new();
    leaves(&root, "", &mut commands);
    // The audit log records the mistakes of the other commands, and would then find their names.
    commands.sort_by_key(|(path, _)| path != "audit");

    let mut faults = Vec::new();
    let mut tried = 0;
    for (path, command) in &commands {
        let mut arguments = Vec::new();
        for argument in command
            .get_arguments()
            .filter(|argument| argument.get_action().takes_values())
        {
            let id = argument.get_id().as_str();
            match meaning(path, id) {
                Some(meaning) => arguments.push((argument, meaning)),
                None => faults.push(format!("{path}: say in `meaning` what `{id}` stands for")),
            }
        }

        for (words, texts) in mistakes(path, &arguments) {
            tried += 1;
            match shop.run(
                &words
                    .replace("REVISION", &revision)
                    .replace("REQUEST", &request),
            ) {
                Err(said) if texts.iter().all(|text| said.contains(text)) => {}
                result => faults.push(format!("{words}: {result:?}")),
            }
        }
    }

    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(tried > 200, "only {tried} mistakes");
    assert_eq!(shop.state().await, before);
}
