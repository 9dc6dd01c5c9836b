//! Reverts a whole apply or import, by the id of one of its requests.

use std::process::ExitCode;

use anyhow::{Context, anyhow};
use clap::Args;
use roster_model::{DEFAULT_NAMESPACE, SuggestedCommand, limits::BATCH_TIMEOUT};
use roster_schema::{ConfigReference, RevertRequest, RevertResponse, endpoints};

use super::ChangeOptions;
use crate::{ApiArgs, failover::RequestEffect, grammar, printable};

#[derive(Args)]
pub(crate) struct RevertArgs {
    /// Request ID, as printed by apply, import or `roster config history`.
    #[arg(value_name = "REQUEST")]
    request_id: u64,
    /// Namespace of the configs.
    #[arg(long, short, default_value = DEFAULT_NAMESPACE)]
    #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
    namespace: String,
    #[command(flatten)]
    change: ChangeOptions,
    #[command(flatten)]
    target: ApiArgs,
}

/// A new id for all requests of one apply or import. Unlike a request id, it is known even if no
/// request is answered.
pub(crate) fn new_changeset_id() -> anyhow::Result<u64> {
    let random = getrandom::u64().map_err(|error| anyhow!("cannot get a random id: {error}"))?;
    // JavaScript and jq round numbers with more than 53 bits.
    Ok(random >> 12)
}

/// Says how to revert the apply or import with this request id or changeset id.
pub(crate) fn revert_hint(namespace: &str, id: u64) -> String {
    let command = SuggestedCommand::new("config revert").argument(id);
    format!("to revert: {}", command.option("-n", namespace))
}

impl RevertArgs {
    /// Runs `roster config revert`. The exit code is 1 if a config could not be reverted, or may
    /// have been missed.
    pub(super) async fn run(&self) -> anyhow::Result<ExitCode> {
        let Self { change, target, .. } = self;
        let endpoint = endpoints::REVERT_CONFIGS;
        let request = endpoint.request(&RevertRequest {
            namespace: self.namespace.as_str().into(),
            request_id: self.request_id,
            message: change.message.as_str().into(),
        });
        let reviewed = change.plan.review_all(target, vec![request]).await?;
        let Some(request) = reviewed.and_then(|mut requests| requests.pop()) else {
            return Ok(ExitCode::SUCCESS);
        };

        let response = target
            .call_encoded(RequestEffect::LongChange, BATCH_TIMEOUT, endpoint, request)
            .await
            .context("the revert may be incomplete; run it again")?;
        target.report(&response, &describe(&response))?;

        // Only the response names the configs, so their listeners cannot be counted earlier.
        let configs = [response.restored_configs, response.removed_configs].concat();
        let awaited = change.wait.prepare(target, configs).await?;
        let delivery = change.wait.until_delivered(target, awaited, None).await?;
        Ok(
            if response.skipped_configs.is_empty() && !response.may_be_incomplete {
                delivery
            } else {
                ExitCode::FAILURE
            },
        )
    }
}

fn describe(response: &RevertResponse) -> String {
    let path = |config: &ConfigReference| format!("{}/{}", config.group, config.data_id);

    let mut lines = Vec::new();
    for config in &response.restored_configs {
        lines.push(format!("restored {}", path(config)));
    }
    for config in &response.removed_configs {
        lines.push(format!("removed {}", path(config)));
    }
    for skipped in &response.skipped_configs {
        let reason = printable(&skipped.message);
        lines.push(format!("skipped {}: {reason}", path(&skipped.config)));
    }
    if response.may_be_incomplete {
        lines.push("the revert may be incomplete".into());
    }
    if response.reverts_apply {
        lines.push("revert the commit too, or the next apply repeats its changes".into());
    }
    if lines.is_empty() {
        return "nothing to do".into();
    }
    lines.join("\n")
}
