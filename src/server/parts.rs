//! The parts of a node, and the list of their background tasks.

use std::sync::Arc;

use roster_api::nacos::udp::UdpPusher;
use roster_auth::{Authorizer, FirstAdmin};
use roster_bridge::Bridges;
use roster_cluster::raft::Group;
use roster_ops::{Ops, expiry::Expiry, recorder::FlightRecorder};
use roster_runtime::{DataDir, Runtime, connection::Connections};
use roster_settings::ServerSettings;

use crate::server::{
    Signals,
    cluster_log::log_changes,
    systemd::notify_watchdog,
    tasks::{BackgroundTasks, record_events, sample_statistics},
};

/// The parts that have background work. [`Server::start`](super::Server::start) builds them.
#[derive(Clone)]
pub(super) struct NodeParts {
    pub(super) data: Arc<DataDir>,
    pub(super) runtime: Arc<Runtime>,
    pub(super) group: Arc<Group>,
    pub(super) connections: Arc<Connections>,
    pub(super) udp: Arc<UdpPusher>,
    /// `None` if the flight recorder is off.
    pub(super) recorder: Option<Arc<FlightRecorder>>,
    pub(super) authorizer: Arc<Authorizer>,
    pub(super) bridges: Arc<Bridges>,
    pub(super) ops: Arc<Ops>,
}

impl NodeParts {
    /// Spawns the tasks that keep the engine and its files going. Most of them run until the very
    /// end, because a node that has closed its ports must still inform the other nodes.
    pub(super) fn spawn_runtime_tasks(&self, tasks: &mut BackgroundTasks, signals: &Signals) {
        let Signals { stop, ended, .. } = signals;
        let Self { runtime, data, .. } = self;

        tasks.spawn_until(ended, "saturation", runtime.clone().monitor_saturation());
        tasks.spawn_until(ended, "watchdog", notify_watchdog(runtime.clone()));
        tasks.spawn_until(
            ended,
            "clock-ceiling",
            runtime.clone().persist_clock_ceiling(data.clone()),
        );
        tasks.spawn_until(stop, "journal", runtime.clone().write_journal(data.clone()));
    }

    /// Spawns the tasks that look after connected clients and their pushes.
    pub(super) fn spawn_client_tasks(&self, tasks: &mut BackgroundTasks, signals: &Signals) {
        let Signals { stop, ended, .. } = signals;

        tasks.spawn_until(ended, "push-acks", self.connections.clone().pass_acks());
        tasks.spawn_until(stop, "udp-pushes", self.udp.clone().send());
        tasks.spawn_until(stop, "udp-acks", self.udp.clone().read());
        tasks.spawn_until(stop, "load-shedding", self.connections.clone().shed_load());
        tasks.spawn_until(stop, "idle-ejector", self.connections.clone().detect());
    }

    /// Spawns the tasks that work for operators: bridges, statistics, rebalancing and records.
    pub(super) fn spawn_operator_tasks(
        &self,
        tasks: &mut BackgroundTasks,
        signals: &Signals,
        settings: &ServerSettings,
    ) {
        let Signals { stop, ended, .. } = signals;

        let bridges = self.bridges.clone().run(settings.kubernetes.clone());
        tasks.spawn_until(stop, "bridges", bridges);

        tasks.spawn_until(
            stop,
            "health-report",
            self.ops.clone().report_health_regularly(),
        );
        let group = self.group.clone();
        tasks.spawn_until(stop, "disk-scan", async move {
            group.scan_disk_regularly().await;
        });

        let expiry = Expiry {
            runtime: self.runtime.clone(),
            log: self.group.clone(),
        };
        // Clients deregister while the node stops, which ends their overrides.
        tasks.spawn_until(ended, "expiry", expiry.run());

        tasks.spawn_until(stop, "statistics", sample_statistics(self.ops.clone()));
        if let Some(interval) = settings.rebalance_interval {
            let rebalance = self.ops.clone().rebalance_regularly(interval);
            tasks.spawn_until(stop, "rebalance", rebalance);
        }

        let cluster_log = log_changes(self.runtime.clone(), self.recorder.clone());
        tasks.spawn_until(stop, "cluster-log", cluster_log);
        if let Some(recorder) = &self.recorder {
            let recording = record_events(recorder.clone(), signals.loaded.clone());
            tasks.spawn_until(ended, "flight-recorder", recording);
        }
    }

    /// Spawns the tasks of authentication.
    pub(super) fn spawn_auth_tasks(
        &self,
        tasks: &mut BackgroundTasks,
        signals: &Signals,
        settings: &ServerSettings,
    ) {
        let Signals { stop, .. } = signals;

        let password = settings.admin_password.as_ref();
        let first_admin = FirstAdmin {
            authorizer: self.authorizer.clone(),
            dir: settings.data.clone(),
            password: password.map(|password| password.reveal().to_owned()),
            is_exposed: !settings.host.is_loopback(),
        };
        tasks.spawn_until(stop, "first-admin", first_admin.create());

        let authorizer = self.authorizer.clone();
        let resets =
            authorizer.apply_admin_resets(settings.data.clone(), settings.encryption_keys.clone());
        tasks.spawn_until(stop, "admin-resets", resets);

        let authorizer = self.authorizer.clone();
        let changes = authorizer.follow_changes(self.connections.clone());
        tasks.spawn_until(stop, "permission-changes", changes);

        let authorizer = self.authorizer.clone();
        tasks.spawn_until(stop, "audit-rejections", async move {
            authorizer.audit_rejections().await;
        });

        let authorizer = self.authorizer.clone();
        tasks.spawn_until(stop, "single-sign-on-keys", async move {
            authorizer.follow_provider().await;
        });
    }
}
