//! Runs the probes that the engine schedules, and reports their results.
//!
//! `engine/health/` decides which instance is probed when, and what a result means. Here are the
//! sockets. Their number is bounded, and each is closed as soon as its probe ends. What fails on
//! this node itself, such as a missing file descriptor, is no result.

mod connect;
mod error;
mod http;
mod logins;
mod mysql;
mod targets;
#[cfg(test)]
mod tests;

use std::{
    net::SocketAddr,
    sync::{Arc, Once},
    time::Duration,
};

use compact_str::format_compact;
pub use http::parse_header;
use metrics::Histogram;
use parking_lot::Mutex;
use roster_engine::{
    health::{ProbeId, ScheduledProbe},
    node::Input,
};
use roster_model::{HealthChecker, Probe, ProbeResult, Secret};
pub use targets::{ProbeTargets, ProbeTargetsError};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, timeout_at},
};

use crate::{
    Quoted, Runtime,
    metrics::names,
    probe::{
        error::ProbeError,
        logins::{Account, LoginRecord, LoginRecords},
        mysql::MysqlLogin,
    },
};

/// The maximum number of host names that are looked up at one time. Each lookup blocks a thread.
const MAX_CONCURRENT_LOOKUPS: usize = 16;

/// Runs probes.
pub struct Prober {
    runtime: Arc<Runtime>,
    running: Mutex<JoinSet<()>>,
    shared: Arc<Shared>,
    delay: Histogram,
}

/// What all probes of a node use.
struct Shared {
    targets: ProbeTargets,
    lookups: Arc<Semaphore>,
    logins: Mutex<LoginRecords>,
}

impl Shared {
    fn new(targets: ProbeTargets, lookups: usize) -> Self {
        Self {
            targets,
            lookups: Arc::new(Semaphore::new(lookups)),
            logins: Mutex::default(),
        }
    }
}

impl Prober {
    /// Creates an idle prober. It connects only to addresses that `targets` allows; other probes
    /// end with an unknown result.
    pub fn new(runtime: Arc<Runtime>, targets: ProbeTargets) -> Self {
        let running = Mutex::default();
        let shared = Arc::new(Shared::new(targets, MAX_CONCURRENT_LOOKUPS));
        let delay = runtime.meter().histogram(names::PROBE_DELAY);
        Self {
            runtime,
            running,
            shared,
            delay,
        }
    }

    /// Starts a probe in its own task, which reports the result to the engine. If its namespace has
    /// used up its share of the sockets, the result is unknown. Dropping the prober aborts all
    /// probes.
    pub fn begin(&self, scheduled: ScheduledProbe) {
        let ScheduledProbe {
            id,
            probe,
            namespace,
            late,
        } = scheduled;
        self.delay.record(late as f64 / 1_000.0);
        let Some(socket) = self.runtime.probe_sockets.take(namespace, 1) else {
            return report(&self.runtime, id, ProbeResult::Unknown);
        };

        let runtime = self.runtime.clone();
        let shared = self.shared.clone();
        let mut running = self.running.lock();
        while running.try_join_next().is_some() {}
        running.spawn(async move {
            let result = run(&probe, &shared).await;
            drop(socket);
            report(&runtime, id, result);
        });
    }
}

/// Passes the result of a probe to the engine.
fn report(runtime: &Runtime, probe: ProbeId, result: ProbeResult) {
    let reply = runtime.handle(Input::Probed { probe, result });
    debug_assert!(reply.is_ok(), "the node never rejects `Input::Probed`");
}

/// Probes an instance once. A failure of this node itself gives an unknown result, so that it does
/// not count against the instance.
async fn run(probe: &Probe, shared: &Shared) -> ProbeResult {
    match attempt(probe, shared).await {
        Ok(()) => ProbeResult::Passed,
        Err(ProbeError::Instance { certain, reason }) => ProbeResult::Failed { certain, reason },
        Err(ProbeError::Inconclusive(error)) => {
            tracing::debug!(
                instance = %Quoted(&probe.ip), port = probe.port, error = %Quoted(&error),
                "this node could not check an instance"
            );
            ProbeResult::Unknown
        }
    }
}

/// Resolves the address of the instance, connects, and runs its TCP, HTTP or MySQL check, all
/// within the timeout of the probe.
async fn attempt(probe: &Probe, shared: &Shared) -> Result<(), ProbeError> {
    let deadline = Instant::now() + Duration::from_millis(probe.timeout);
    let lookups = shared.lookups.clone();
    let addresses = allowed_addresses(probe, shared.targets, lookups, deadline).await?;
    let connect = async |connect_only: bool| {
        let connecting = connect::first_reachable(&addresses, connect_only);
        let connected = timeout_at(deadline, connecting).await;
        connected.map_err(|_| timed_out(probe, "connect"))?
    };

    match &probe.checker {
        // A TCP probe only has to connect. No probe is ever created with the checker `None`.
        HealthChecker::Tcp | HealthChecker::None => connect(true).await.map(drop),
        HealthChecker::Http {
            path,
            headers,
            expected_response_code,
        } => {
            let stream = connect(false).await?;
            let request = http::request(probe, path.reveal(), headers.reveal())?;
            let step = http::describe(&request);
            let exchange = http::exchange(stream, request, *expected_response_code);
            timeout_at(deadline, exchange)
                .await
                .map_err(|_| timed_out(probe, &step))?
        }
        HealthChecker::Mysql {
            user,
            password,
            command,
        } => {
            let user = user.as_deref().filter(|user| !user.is_empty());
            let login = user.map(|user| MysqlLogin {
                user,
                password: password.as_ref().map_or("", Secret::reveal),
                command: command.as_deref().unwrap_or_default(),
            });
            let account = Account::new(probe, login.as_ref());
            let mut record = shared.logins.lock().get(&account);

            // After a failed login, the probe only looks whether the port is still open.
            let paused = record.verdict_during_pause(Instant::now());
            let verdict = match (connect(paused.is_some()).await, paused) {
                (Ok(_), Some(verdict)) => return verdict,
                (Ok(stream), None) => {
                    let limit = (deadline, timed_out(probe, "MySQL"));
                    mysql::check_server(stream, login, &mut record, limit).await
                }
                // A server that restarts forgets the failed logins too.
                (Err(error), _) => {
                    record = LoginRecord::default();
                    Err(error)
                }
            };
            shared.logins.lock().set(Instant::now(), account, record);
            verdict
        }
    }
}

/// Resolves the host of the instance, and returns those of its addresses that `targets` allows.
/// Fails if there are none.
async fn allowed_addresses(
    probe: &Probe,
    targets: ProbeTargets,
    lookups: Arc<Semaphore>,
    deadline: Instant,
) -> Result<Vec<SocketAddr>, ProbeError> {
    const NOT_ALLOWED: &str = "the setting probe_targets does not allow this address";
    static WARNING: Once = Once::new();

    // `probe.ip` may also be a host name. `Loopback` allows none, whatever it resolves to.
    let is_host_name = connect::parse_ip(&probe.ip).is_none();
    if targets == ProbeTargets::Loopback && is_host_name {
        return Err(ProbeError::Inconclusive(NOT_ALLOWED.to_owned()));
    }

    let resolved = connect::resolve(&probe.ip, probe.port, lookups, deadline).await?;
    let mut addresses = resolved.ok_or_else(|| timed_out(probe, "lookup"))?;
    addresses.retain(|address| targets.allows(address.ip()));
    if !addresses.is_empty() {
        return Ok(addresses);
    }

    // `Remote` is a default, so the operator may not know that it excludes local addresses.
    if targets == ProbeTargets::Remote {
        WARNING.call_once(|| {
            tracing::warn!(
                instance = %Quoted(&probe.ip),
                "instances at local addresses are not checked, and keep their health; see the \
                 setting probe_targets"
            );
        });
    }
    Err(ProbeError::Inconclusive(NOT_ALLOWED.to_owned()))
}

/// The failure of a probe whose time ran out during `step`.
fn timed_out(probe: &Probe, step: &str) -> ProbeError {
    let timeout = humantime::format_duration(Duration::from_millis(probe.timeout));
    ProbeError::soft(format_compact!("{step}: timeout after {timeout}"))
}
