//! Shows the listeners of a config, and waits until they have its content.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use clap::Args;
use roster_process::terminal::say;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{ConfigArgs, ConfigNames};
use crate::{ApiArgs, items, say_missing, table, text};

/// Pause between two questions to the node.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(super) struct WaitOption {
    /// Return when all listeners have the new content. Otherwise name those that do not, with exit code 1.
    #[arg(long)]
    wait: bool,
    /// How long --wait waits.
    #[arg(long, default_value = "30s", requires = "wait", value_parser = humantime::parse_duration)]
    timeout: Duration,
}

/// For each address whose long polls were told of the change: one of them, and the most listeners that the address had.
#[derive(Default)]
struct PollingClients(BTreeMap<String, (Value, usize)>);

impl PollingClients {
    /// Takes the present listeners. Returns those that were told, never polled again, and are forgotten by their node.
    fn silent(&mut self, all: &[Value]) -> Vec<Value> {
        let mut counts = BTreeMap::<String, usize>::new();
        all.iter().for_each(|one| *counts.entry(text(one, "address")).or_default() += 1);
        for one in all.iter().filter(|one| one["answered"] == true && one["current"] != true) {
            let (_, most) = self.0.entry(text(one, "address")).or_insert_with(|| (one.clone(), 0));
            *most = counts[&text(one, "address")].max(*most);
        }
        let missing = self.0.iter().filter(|(address, (_, most))| counts.get(*address) < Some(most));
        missing.map(|(_, (one, _))| one.clone()).collect()
    }
}

impl WaitOption {
    /// With `--wait`, waits until all listeners of these configs have their content, and all nodes that are not down have said so.
    /// `published` is the MD5 of a new content.
    pub(super) async fn until_delivered(
        &self,
        target: &ApiArgs,
        configs: &[ConfigNames<'_>],
        published: Option<&str>,
    ) -> anyhow::Result<ExitCode> {
        let (deadline, mut code) = (Instant::now() + self.timeout, ExitCode::SUCCESS);
        let mut pending =
            Vec::from_iter(configs.iter().filter(|_| self.wait).map(|one| (one, PollingClients::default())));
        while !pending.is_empty() {
            for (names, mut polling) in std::mem::take(&mut pending) {
                let [.., (_, name)] = names.0;
                let answer = target.get("/configs/listeners", &names.0).await?;
                let all = items(&answer["listeners"]);
                let silent = polling.silent(all);
                let behind: Vec<&Value> = all.iter().filter(|one| one["current"] != true).chain(&silent).collect();
                if behind.is_empty() && items(&answer["silentNodes"]).is_empty() {
                    say(format_args!("{name}: {0} of {0} listeners have their content", all.len()));
                    if let Some(md5) = published {
                        let count = all.iter().filter(|one| one["md5"] == md5).count();
                        if count < all.len() {
                            say(format_args!("{name}: the new content is for {count} of them"));
                        }
                    }
                } else if Instant::now() < deadline {
                    pending.push((names, polling));
                    continue;
                } else {
                    let count = format!("{} of {} listeners", behind.len(), all.len() + silent.len());
                    say(format_args!("{name}: {count} do not have their content yet:\n{}", listed(behind.into_iter())));
                    code = ExitCode::FAILURE;
                }
                say_missing(&answer);
            }
            sleep(PAUSE).await;
        }
        Ok(code)
    }
}

fn listed<'a>(listeners: impl Iterator<Item = &'a Value>) -> String {
    let mut table = table(&["ADDRESS", "APP", "SDK", "TAG", "NODE", "MD5", "CONTENT"]);
    for one in listeners {
        let state = if one["current"] == true { "current" } else { "outdated" };
        let cells = ["address", "app", "agent", "tag", "node", "md5"].map(|name| text(one, name));
        table.add_row(cells.into_iter().chain([state.to_owned()]));
    }
    table.to_string()
}

pub(super) async fn show(config: &ConfigArgs) -> anyhow::Result<ExitCode> {
    let answer = config.target.get("/configs/listeners", &config.names().0).await?;
    say_missing(&answer);
    config.target.report(&answer, &listed(items(&answer["listeners"]).iter()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_client_that_never_polls_again_does_not_count_as_current() {
        let one = |current: bool| json!({"address": "127.0.0.1", "current": current, "answered": !current});
        let mut polling = PollingClients::default();
        assert!(polling.silent(&[one(false), one(false)]).is_empty());
        assert_eq!(polling.silent(&[one(true)]), [one(false)]);
        assert!(polling.silent(&[one(true), one(true)]).is_empty());
    }
}
