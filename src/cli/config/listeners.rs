//! Shows the listeners of a config, and waits until they have its content.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{ConfigArgs, ConfigNames};
use crate::{
    cli::{ApiArgs, items, say_missing, table, text},
    runtime::terminal::say,
};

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

impl WaitOption {
    /// With `--wait`, waits until all listeners of these configs have their content, and all nodes that are not down have said so.
    pub(super) async fn until_delivered(
        &self,
        target: &ApiArgs,
        configs: &[ConfigNames<'_>],
    ) -> anyhow::Result<ExitCode> {
        let (deadline, mut code) = (Instant::now() + self.timeout, ExitCode::SUCCESS);
        for names in configs.iter().filter(|_| self.wait) {
            let [.., (_, name)] = names.0;
            let mut most = 0;
            loop {
                let answer = target.get("/configs/listeners", &names.0).await?;
                let all = items(&answer["listeners"]);
                most = all.len().max(most);
                let behind: Vec<&Value> = all.iter().filter(|one| one["current"] != true).collect();
                if behind.is_empty() && items(&answer["silentNodes"]).is_empty() {
                    say(format_args!("{name}: {0} of {0} listeners have their content", all.len()));
                    (most > all.len())
                        .then(|| say(format_args!("{name}: {} more have left meanwhile", most - all.len())));
                } else if Instant::now() < deadline {
                    sleep(PAUSE).await;
                    continue;
                } else {
                    let count = format!("{} of {} listeners", behind.len(), all.len());
                    say(format_args!("{name}: {count} do not have their content yet:\n{}", listed(behind.into_iter())));
                    code = ExitCode::FAILURE;
                }
                say_missing(&answer);
                break;
            }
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
