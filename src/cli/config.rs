//! The command `roster document`.

use std::{
    io::{Read, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};

use crate::{
    cli::{ApiArgs, client::call, moment, printable, table},
    runtime::terminal::print,
};

#[derive(Subcommand)]
pub(super) enum DocumentCommand {
    /// Print the text of a document.
    Get {
        #[command(flatten)]
        name: DocumentName,
        /// Print the version with this revision. `roster document history` lists them.
        #[arg(long)]
        revision: Option<u64>,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Create a document, or replace its text.
    Set {
        #[command(flatten)]
        name: DocumentName,
        /// File with the text; - for the standard input.
        file: PathBuf,
        /// Format of the text, such as yaml [default: the ending of the document's name]
        #[arg(long)]
        format: Option<String>,
        /// Change the document only if it has this MD5, or does not exist.
        #[arg(long, value_name = "MD5")]
        expected: Option<String>,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Remove a document. Its versions stay, and `roster document restore` brings it back.
    Remove {
        #[command(flatten)]
        name: DocumentName,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List the documents of a namespace.
    List {
        /// List only documents with this name; * stands for any text.
        #[arg(default_value = "")]
        document: String,
        /// List only documents of this group; * stands for any text.
        #[arg(long, default_value = "")]
        group: String,
        /// Namespace of the documents.
        #[arg(long, default_value = crate::model::DEFAULT_NAMESPACE)]
        namespace: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// List the versions of a document, the newest first.
    History {
        #[command(flatten)]
        name: DocumentName,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Give a document the text of an earlier version.
    Restore {
        #[command(flatten)]
        name: DocumentName,
        /// Revision of the version. `roster document history` lists them.
        #[arg(long)]
        revision: u64,
        #[command(flatten)]
        target: ApiArgs,
    },
}

/// Names one document.
#[derive(Args)]
pub(super) struct DocumentName {
    /// Name of the document (Nacos dataId).
    document: String,
    /// Namespace of the document.
    #[arg(long, default_value = crate::model::DEFAULT_NAMESPACE)]
    namespace: String,
    /// Group of the document.
    #[arg(long, default_value = crate::model::DEFAULT_GROUP)]
    group: String,
}

impl DocumentName {
    fn query(&self) -> [(&str, &str); 3] {
        [("namespace", &self.namespace), ("group", &self.group), ("document", &self.document)]
    }

    fn body(&self) -> Value {
        json!({"namespace": self.namespace, "group": self.group, "document": self.document})
    }
}

pub(super) async fn run(command: DocumentCommand) -> anyhow::Result<ExitCode> {
    match command {
        DocumentCommand::Get { name, revision, target } => get(&name, revision, &target).await,
        DocumentCommand::Set { name, file, format, expected, target } => {
            let mut body = name.body();
            let ending =
                || Path::new(&name.document).extension().map(|ending| ending.to_string_lossy().replace("yml", "yaml"));
            body["format"] = format.or_else(ending).unwrap_or_default().into();
            body["expectedMd5"] = expected.into();
            body["text"] = read(&file)?.into();
            let answer = call(&target.server, Method::POST, "/documents/text", &[], Some(&body)).await?;
            report(&target, &answer, format_args!("set {}", name.document))
        }
        DocumentCommand::Remove { name, target } => {
            let answer = call(&target.server, Method::DELETE, "/documents/text", &name.query(), None).await?;
            let document = &name.document;
            match answer["removed"].as_bool() {
                Some(true) => report(&target, &answer, format_args!("removed {document}")),
                _ => report(&target, &answer, format_args!("nothing to do: there is no document {document}")),
            }
        }
        DocumentCommand::List { document, group, namespace, target } => {
            let query = [("namespace", &*namespace), ("group", &group), ("document", &document)];
            let all = call(&target.server, Method::GET, "/documents", &query, None).await?;
            show(&target, &all, &["GROUP", "DOCUMENT"], |one| vec![text(one, "group"), text(one, "document")])
        }
        DocumentCommand::History { name, target } => {
            let all = call(&target.server, Method::GET, "/documents/versions", &name.query(), None).await?;
            show(&target, &all, &["REMOVED"], |one| {
                let removed = one["removed"]["at"].as_u64();
                vec![removed.map_or_else(String::new, |at| format!("{} by {}", moment(at), who(&one["removed"])))]
            })
        }
        DocumentCommand::Restore { name, revision, target } => {
            let mut body = name.body();
            body["revision"] = revision.into();
            let answer = call(&target.server, Method::POST, "/documents/restore", &[], Some(&body)).await?;
            report(&target, &answer, format_args!("{} has the text of revision {revision}", name.document))
        }
    }
}

async fn get(name: &DocumentName, revision: Option<u64>, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let revision = revision.map(|revision| revision.to_string());
    let mut query = name.query().to_vec();
    query.extend(revision.as_deref().map(|revision| ("revision", revision)));
    let document = call(&target.server, Method::GET, "/documents/text", &query, None).await?;
    if target.json {
        print(format_args!("{document}"))?;
    } else {
        // Exactly the text, so that a file written from it is the same.
        std::io::stdout().write_all(document["text"].as_str().unwrap_or_default().as_bytes())?;
    }
    Ok(ExitCode::SUCCESS)
}

fn read(file: &Path) -> anyhow::Result<String> {
    if file != Path::new("-") {
        return std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()));
    }
    let mut text = String::new();
    std::io::stdin().read_to_string(&mut text).context("cannot read the standard input")?;
    Ok(text)
}

fn report(target: &ApiArgs, answer: &Value, done: std::fmt::Arguments<'_>) -> anyhow::Result<ExitCode> {
    if target.json {
        print(format_args!("{answer}"))?;
    } else {
        print(done)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn text(one: &Value, key: &str) -> String {
    printable(one[key].as_str().unwrap_or_default())
}

/// The user, or the address if nobody had to log in.
fn who(changed: &Value) -> String {
    let user = text(changed, "user");
    if user.is_empty() { text(changed, "address") } else { user }
}

/// Prints versions of documents. `first` returns the first columns.
fn show(
    target: &ApiArgs,
    all: &Value,
    first: &[&str],
    cells: impl Fn(&Value) -> Vec<String>,
) -> anyhow::Result<ExitCode> {
    if target.json {
        print(format_args!("{all}"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = table(&[&["REVISION", "CHANGED", "BY", "BYTES", "FORMAT"], first].concat());
    for one in all.as_array().into_iter().flatten() {
        let changed = moment(one["changedAt"].as_u64().unwrap_or_default());
        let known = [one["revision"].to_string(), changed, who(one), one["bytes"].to_string(), text(one, "format")];
        table.add_row(known.into_iter().chain(cells(one)));
    }
    print(format_args!("{table}"))?;
    Ok(ExitCode::SUCCESS)
}
