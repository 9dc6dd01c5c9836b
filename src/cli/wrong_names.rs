//! A node rejects a name that does not exist, and a new one that resembles another. These are the
//! two flags with which somebody says that it is no mistake.

use std::process::ExitCode;

use clap::Args;
use reqwest::RequestBuilder;
use roster_process::terminal::say;
use roster_schema::{ErrorCode, STRICT_HANDLING};

use crate::{client::RejectedRequest, failure::note_ignored_not_found};

tokio::task_local! {
    /// Set while a command may create names that resemble existing ones.
    static ALLOWS_SIMILAR_NAMES: bool;
}

/// Asks the node to reject probable mistakes, unless the running command has opted out.
pub(super) fn prefer_strict(request: RequestBuilder) -> RequestBuilder {
    if ALLOWS_SIMILAR_NAMES
        .try_with(|allows| *allows)
        .unwrap_or(false)
    {
        return request;
    }
    let (name, value) = STRICT_HANDLING;
    request.header(name, value)
}

/// The flag of the commands that may create a name.
#[derive(Args, Clone, Copy)]
pub(super) struct AllowSimilar {
    /// Accept a new name that resembles an existing one.
    #[arg(long)]
    allow_similar: bool,
}

impl AllowSimilar {
    /// For names that nobody has typed, such as those in a dump, or that were checked already.
    pub(super) const GIVEN: Self = Self {
        allow_similar: true,
    };

    /// Runs a command, all of whose requests obey the flag.
    pub(super) async fn around<T>(self, command: impl Future<Output = T>) -> T {
        ALLOWS_SIMILAR_NAMES
            .scope(self.allow_similar, command)
            .await
    }
}

/// The flag of the commands that remove something.
#[derive(Args, Clone, Copy)]
pub(super) struct IgnoreNotFound {
    /// Succeed if the target does not exist. A missing namespace is still an error.
    #[arg(long)]
    ignore_not_found: bool,
}

impl IgnoreNotFound {
    /// With the flag, turns a rejection for one of the `reasons` into a success. It stays an error
    /// if a node that may know the name has not answered.
    pub(super) fn apply(
        self,
        reasons: &[ErrorCode],
        result: anyhow::Result<ExitCode>,
    ) -> anyhow::Result<ExitCode> {
        if self.ignore_not_found
            && let Err(error) = &result
            && let Some(rejection) = error.downcast_ref::<RejectedRequest>()
            && reasons.contains(&rejection.response.reason)
            && rejection.response.unresponsive_nodes.is_empty()
        {
            say(format_args!("nothing to do: {}", rejection.text));
            note_ignored_not_found();
            return Ok(ExitCode::SUCCESS);
        }
        result
    }
}
