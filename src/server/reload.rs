//! Reads the settings again at SIGHUP. All that can fail happens before anything is changed, so a
//! failed reload keeps the old state.

use std::path::PathBuf;

use roster_cluster::raft::check_keys;
use roster_platform::process::HangupSignal;
use roster_runtime::{DataDir, Log, LogFilter};
use roster_settings::{RawSettings, ServerSettings};
use roster_store::encryption::KeyId;
use tokio::sync::watch;

use crate::server::{
    own_entry::find_advertised, parts::NodeParts, set_quotas, tls::check_certificates,
};

/// The settings that [`Reloader::reload`] applies. All others need a restart.
const RELOADABLE: [&str; 7] = [
    "log",
    "instance_quota",
    "config_quota",
    "storage_quota",
    "max_storage_bytes",
    "max_connections",
    "max_connections_per_ip",
];

/// Where the settings of this process come from, besides its environment.
#[derive(Clone)]
pub(super) struct SettingsLoader {
    pub(super) flags: RawSettings,
    pub(super) file: Option<PathBuf>,
}

impl SettingsLoader {
    /// Reads and checks the settings and the files that they name. The start, a reload and
    /// `--check` all use this, so they agree on what is wrong.
    pub(super) fn load(&self) -> anyhow::Result<(ServerSettings, LogFilter)> {
        let settings = self.flags.clone().load(self.file.as_deref())?;
        let filter = LogFilter::parse(&settings.log)?;
        find_advertised(&settings.cluster)?;
        check_certificates(&settings)?;
        check_keys(&DataDir::raft_in(&settings.data), &settings.encryption_keys)?;
        Ok((settings, filter))
    }

    /// Fails if the key file that the settings name now cannot be read, or lacks `key`. Other
    /// mistakes pass, because before an upgrade the settings may already be those of the next
    /// release.
    pub(super) fn check_key_file(&self, key: KeyId) -> anyhow::Result<()> {
        match self.flags.clone().load(self.file.as_deref()) {
            Ok(settings) => {
                settings.encryption_keys.only(key, &settings.data)?;
                Ok(())
            }
            Err(error) if error.is_about_key_file() => Err(error.into()),
            Err(_) => Ok(()),
        }
    }
}

/// How the running node differs from its settings file, as of the last reload.
pub(super) enum ReloadState {
    /// It does not differ.
    Current,
    /// These settings, separated by commas, still have their values from the start.
    NeedsRestart(String),
    /// The file was rejected.
    Failed,
}

/// Applies changed settings to a running node.
pub(super) struct Reloader<'a> {
    pub(super) loader: &'a SettingsLoader,
    pub(super) started_with: &'a ServerSettings,
    pub(super) log: &'a Log,
    pub(super) parts: &'a NodeParts,
}

impl Reloader<'_> {
    /// Reloads at each signal, and publishes the result in `state`. Never completes.
    pub(super) async fn run(&self, mut hangup: HangupSignal, state: watch::Sender<ReloadState>) {
        loop {
            hangup.received().await;
            let result = self.reload().await.unwrap_or_else(|error| {
                tracing::error!("cannot reload, so the old settings stay: {error:#}");
                ReloadState::Failed
            });
            state.send_replace(result);
        }
    }

    async fn reload(&self) -> anyhow::Result<ReloadState> {
        let loader = self.loader.clone();
        let (settings, filter) = tokio::task::spawn_blocking(move || loader.load()).await??;

        // Certificates are not installed here, because the node watches their files anyway.
        self.log.configure(filter);
        set_quotas(&self.parts.runtime, &settings);
        self.parts
            .connections
            .set_limits(settings.connection.limits);
        tracing::info!("reloaded the settings");

        let mut pending = self.started_with.differences(&settings);
        pending.retain(|name| !RELOADABLE.contains(name));
        if pending.is_empty() {
            return Ok(ReloadState::Current);
        }

        let names = pending.join(", ");
        tracing::warn!("these settings have changed, but need a restart: {names}");
        Ok(ReloadState::NeedsRestart(names))
    }
}
