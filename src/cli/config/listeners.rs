//! Shows the listeners of a config, and waits until they have its content.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use clap::Args;
use roster_process::terminal::say;
use roster_schema::{ConfigListenerEntry, ConfigListenerList, ConfigReference};
use tokio::time::{Instant, sleep};

use super::ConfigArgs;
use crate::{ApiArgs, row, say_missing, table};

/// Pause between two questions to the node.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(super) struct WaitOption {
    /// Return when all listeners have the new content. Otherwise name those that do not, with exit
    /// code 1.
    #[arg(long)]
    wait: bool,
    /// How long --wait waits.
    #[arg(long, default_value = "30s", requires = "wait", value_parser = humantime::parse_duration)]
    timeout: Duration,
}

/// Tracks long-polling clients that were notified of a change. For each address: one of its
/// listeners, and the highest number of listeners that the address has had.
#[derive(Default)]
struct PollingClients(BTreeMap<String, (ConfigListenerEntry, usize)>);

impl PollingClients {
    /// Records the current listeners, and returns one listener for each address where a notified
    /// client has vanished without polling again. Such a client must not count as having the new
    /// content.
    fn silent(&mut self, all: &[ConfigListenerEntry]) -> Vec<ConfigListenerEntry> {
        let mut counts = BTreeMap::<String, usize>::new();
        for one in all {
            *counts.entry(one.address.clone()).or_default() += 1;
        }
        for one in all.iter().filter(|one| one.answered && !one.current) {
            let (_, max_count) = self
                .0
                .entry(one.address.clone())
                .or_insert_with(|| (one.clone(), 0));
            *max_count = counts[&one.address].max(*max_count);
        }
        let missing = self
            .0
            .iter()
            .filter(|(address, (_, max_count))| counts.get(*address) < Some(max_count));
        missing.map(|(_, (one, _))| one.clone()).collect()
    }
}

impl WaitOption {
    /// With `--wait`, polls until all nodes that are not down report that the listeners of these
    /// configs have their content. After `--timeout` it names those that do not, and the exit code
    /// is a failure. With `published`, the MD5 of a new content, it also says if only some
    /// listeners get that content.
    pub(super) async fn until_delivered(
        &self,
        target: &ApiArgs,
        configs: &[ConfigReference],
        published: Option<&str>,
    ) -> anyhow::Result<ExitCode> {
        let deadline = Instant::now() + self.timeout;
        let mut code = ExitCode::SUCCESS;
        let mut pending = Vec::from_iter(
            configs
                .iter()
                .filter(|_| self.wait)
                .map(|one| (one, PollingClients::default())),
        );
        while !pending.is_empty() {
            for (names, mut polling) in std::mem::take(&mut pending) {
                let name = &names.data_id;
                let answer: ConfigListenerList =
                    target.get("/configs/listeners", &names.query()).await?;
                let all = &answer.listeners;
                let silent = polling.silent(all);
                let behind: Vec<_> = all
                    .iter()
                    .filter(|one| !one.current)
                    .chain(&silent)
                    .collect();
                if behind.is_empty() && answer.silent_nodes.is_empty() {
                    say(format_args!(
                        "{name}: {0} of {0} listeners have their content",
                        all.len()
                    ));
                    if let Some(md5) = published {
                        let count = all.iter().filter(|one| one.md5 == md5).count();
                        if count < all.len() {
                            say(format_args!(
                                "{name}: the new content is for {count} of them"
                            ));
                        }
                    }
                } else if Instant::now() < deadline {
                    pending.push((names, polling));
                    continue;
                } else {
                    let count =
                        format!("{} of {} listeners", behind.len(), all.len() + silent.len());
                    say(format_args!(
                        "{name}: {count} do not have their content yet:\n{}",
                        format_listeners(behind.into_iter())
                    ));
                    code = ExitCode::FAILURE;
                }
                say_missing(&answer.silent_nodes, &answer.down_nodes);
            }
            sleep(PAUSE).await;
        }
        Ok(code)
    }
}

/// Formats listeners as a table, with whether each has the current content.
fn format_listeners<'a>(listeners: impl Iterator<Item = &'a ConfigListenerEntry>) -> String {
    let mut table = table(&["ADDRESS", "APP", "SDK", "TAG", "NODE", "MD5", "CONTENT"]);
    for one in listeners {
        let state = if one.current { "current" } else { "outdated" };
        table.add_row(row(&[
            &one.address,
            &one.app,
            &one.agent,
            &one.tag,
            &one.node,
            &one.md5,
            &state,
        ]));
    }
    table.to_string()
}

/// Runs `roster config listeners`: prints the clients that listen to a config, and whether each has
/// its current content. Warns if some nodes did not answer.
pub(super) async fn show(config: &ConfigArgs) -> anyhow::Result<ExitCode> {
    let answer: ConfigListenerList = config
        .target
        .get("/configs/listeners", &config.reference().query())
        .await?;
    say_missing(&answer.silent_nodes, &answer.down_nodes);
    config
        .target
        .report(&answer, &format_listeners(answer.listeners.iter()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_never_polls_again_does_not_count_as_current() {
        let one = |current: bool| ConfigListenerEntry {
            address: "127.0.0.1".into(),
            current,
            answered: !current,
            ..Default::default()
        };
        let mut polling = PollingClients::default();
        assert!(polling.silent(&[one(false), one(false)]).is_empty());
        assert_eq!(polling.silent(&[one(true)]), [one(false)]);
        assert!(polling.silent(&[one(true), one(true)]).is_empty());
    }
}
