//! Providers that register once and then end, each in one of four ways. No address is used twice,
//! so a dead provider that is listed is always a ghost.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use reqwest::Method;
use roster_harness::client::{ClientInstance, JAVA_AGENT, NacosClient, ignore_pushes};
use tokio::{task::JoinSet, time::sleep};

use super::{
    PushChecker, Relay, RelayMode, ServiceAndAddress, beats::instance_query, steady_service,
};
use crate::{
    promise::Deadline,
    target::{Target, TargetKind},
};

/// The port of all these instances.
pub(crate) const DYING_PORT: u16 = 6_000;
/// The slowest ends come first, so that a short run can follow them.
const ENDS: [Deadline; 4] = [
    Deadline::Frozen,
    Deadline::HeartbeatsStopped,
    Deadline::Killed,
    Deadline::Deregistered,
];
/// The time between two providers. Two deaths at once would look like the failure of a proxy.
const INTERVAL: Duration = Duration::from_millis(1_500);
/// How long a provider lives.
const LIFETIME: Duration = Duration::from_secs(1);
/// After the deadline of an instance without heartbeats, but before its removal.
const BEFORE_EXPIRY: Duration = Duration::from_secs(27);
/// How long a frozen provider keeps its socket. Closing it earlier would hide a missed deadline.
const FROZEN: Duration = Duration::from_secs(120);

struct DyingProvider {
    target: Arc<Target>,
    checker: Arc<PushChecker>,
    node: usize,
    instance: ClientInstance,
    end: Deadline,
}

/// The service of these providers. It has living ones too, so that no protection threshold hides
/// their health.
pub(super) fn service() -> String {
    steady_service(0)
}

/// Starts one provider after the other. Never completes.
pub(super) async fn run(target: Arc<Target>, checker: Arc<PushChecker>) {
    let mut providers = JoinSet::new();
    for (number, end) in ENDS.into_iter().cycle().enumerate() {
        let provider = DyingProvider {
            target: target.clone(),
            checker: checker.clone(),
            node: (number / ENDS.len() + number % ENDS.len()) % target.nodes.len(),
            instance: ClientInstance::new(100_000 + number, DYING_PORT, 1),
            end,
        };
        providers.spawn(provider.run());

        target.pause(INTERVAL).await;
        // A provider fails if its node has a fault. Nobody knows then whether it is registered.
        while providers.try_join_next().is_some() {}
    }
}

impl DyingProvider {
    fn address(&self) -> ServiceAndAddress {
        (service().into(), self.instance.ip.clone(), DYING_PORT)
    }

    async fn run(self) -> Result<()> {
        if self.end == Deadline::HeartbeatsStopped {
            self.run_over_http().await
        } else {
            self.run_over_grpc().await
        }
    }

    async fn run_over_http(&self) -> Result<()> {
        let main = &self.target.nodes[self.node].main;
        let query = instance_query(&self.address(), 1);
        let http = &self.target.http;

        http.require(Method::POST, main, &format!("/v1/ns/instance?{query}"), "")
            .await?;
        sleep(LIFETIME).await;
        http.require(
            Method::PUT,
            main,
            &format!("/v1/ns/instance/beat?{query}"),
            "",
        )
        .await?;

        self.checker.note_death(self.address(), self.end, None);

        // Many expired instances would raise an alert in a deployed cluster.
        if self.target.kind != TargetKind::Local {
            sleep(BEFORE_EXPIRY).await;
            http.require(
                Method::DELETE,
                main,
                &format!("/v1/ns/instance?{query}"),
                "",
            )
            .await?;
        }
        Ok(())
    }

    async fn run_over_grpc(&self) -> Result<()> {
        let direct = &self.target.nodes[self.node].grpc;
        let relay = match self.end {
            Deadline::Frozen => Some(Relay::start(direct).await?),
            _ => None,
        };
        let endpoint = relay.as_ref().map_or(direct, |relay| &relay.endpoint);

        let service = service();
        let client =
            NacosClient::connect_as(JAVA_AGENT, endpoint, Arc::default(), ignore_pushes()).await?;
        client.register(&service, &self.instance).await?;
        sleep(LIFETIME).await;

        // A node gives a lease to a client that it has asked to move.
        ensure!(!client.is_asked_to_move(), "the provider was asked to move");
        self.checker
            .note_death(self.address(), self.end, Some(self.node));

        if let Some(relay) = &relay {
            relay.set(RelayMode::Frozen);
            sleep(FROZEN).await;
        } else if self.end == Deadline::Deregistered {
            client.deregister(&service, &self.instance).await?;
            // The connection outlasts the deadline, so that its end does not remove the instance.
            sleep(Duration::from_secs_f64(2.0 * self.end.seconds())).await;
        }
        Ok(())
    }
}
