//! A node with some data, and the states into which a test puts it.
//!
//! The states and the data go straight to the engine, as they come from Raft and from other
//! members. So the data can change in states in which the node rejects all clients.

use std::collections::BTreeMap;

use roster_engine::{
    node::{Input, Write, WriteOperation},
    serving::{DataState, Fence, RaftFacts},
};
use roster_engine_test_support::{data_state, fenced};
use roster_model::{
    Attributes, ChangedBy, CommittedChange, CommittedValue, Config, ConfigAttributes, ConfigKey,
    Instance, Published, ServiceKey, Suffrage,
};
use roster_process::free_ports;
use roster_runtime::Runtime;
use roster_settings::RawSettings;
use roster_wire::peer::{MemberState, Phase};
use strum::VariantArray;

use crate::server::support::{DEADLINE, EmbeddedNode};

/// The ports of each service before [`Fixture::change`]. The config has them as JSON.
pub const OLD: &[u64] = &[1];
/// The same after the change.
pub const NEW: &[u64] = &[1, 2];

pub const EPHEMERAL: &str = "orders";
/// The name of a persistent service, and of a config.
const PERSISTENT: &str = "database";

/// The client that publishes the ephemeral instances.
const PROVIDER: &str = "provider";
/// The addresses of members that never answer.
const SILENT_MEMBERS: [&str; 2] = ["127.0.0.1:1", "127.0.0.1:2"];

/// What a client asks about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    Ephemeral,
    Persistent,
    /// The node does not have it, but the client may have it from another node.
    Unknown,
}

impl Name {
    pub fn text(self) -> &'static str {
        match self {
            Self::Ephemeral => EPHEMERAL,
            Self::Persistent => PERSISTENT,
            Self::Unknown => "unknown",
        }
    }
}

/// The service that appears when the one with this name changes.
pub fn companion(name: &str) -> String {
    format!("second-{name}")
}

/// Whether the node has another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum Peer {
    None,
    Serving,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The node has its persistent data, and waits for the ephemeral instances of the others.
    Loading,
    CutOff,
    Data(DataState, Peer),
    Fenced(Fence, Peer),
}

impl State {
    pub fn all() -> Vec<Self> {
        let mut all = vec![Self::Loading, Self::CutOff];
        for &peer in Peer::VARIANTS {
            all.extend(DataState::VARIANTS.iter().map(|&it| Self::Data(it, peer)));
            all.extend(Fence::VARIANTS.iter().map(|&it| Self::Fenced(it, peer)));
        }
        all
    }
}

/// A node, its peer if the state has one, and the state that it is going to enter.
pub struct Fixture {
    pub node: EmbeddedNode,
    pub state: State,
    peer: Option<EmbeddedNode>,
}

impl Fixture {
    /// Starts a node with the [`OLD`] data. It is healthy, unless the state is `Loading`.
    pub async fn start(state: State) -> Self {
        Self::start_with(state, |_| {}).await
    }

    /// Starts a healthy node for [`Self::report_restore`], with leases that a test can wait for.
    pub async fn start_with_short_leases() -> Self {
        let leases = "java=15s,go=15s,python=15s,rust=15s,csharp=15s,other=15s";
        Self::start_with(State::Data(DataState::Current, Peer::None), |settings| {
            settings.node_down_lease = Some(leases.parse().expect("leases"));
            settings.reconnect_lease = Some(leases.parse().expect("leases"));
        })
        .await
    }

    async fn start_with(state: State, change: impl FnOnce(&mut RawSettings)) -> Self {
        let node = EmbeddedNode::start_with_dns_and(|settings| {
            tolerate_delays(settings);
            change(settings);
            if state == State::Loading {
                join(settings, SILENT_MEMBERS[0]);
            }
        })
        .await;

        let mut fixture = Self {
            node,
            state,
            peer: None,
        };
        match state {
            State::Loading => {}
            State::CutOff | State::Data(_, Peer::None) | State::Fenced(_, Peer::None) => {
                fixture.node.server().ready().await;
            }
            State::Data(_, Peer::Serving) | State::Fenced(_, Peer::Serving) => {
                fixture.add_peer().await;
            }
        }

        fixture.give(Input::Connect(PROVIDER.into(), Attributes::default()));
        fixture.set_data(OLD);
        fixture
    }

    /// Lets a second node join, and waits until the first one has heard that it serves.
    async fn add_peer(&mut self) {
        self.node.server().ready().await;
        let address = self.runtime().cluster().address.clone();
        let peer = EmbeddedNode::start_with(|settings| {
            tolerate_delays(settings);
            join(settings, &address);
        });
        self.peer = Some(peer.await);

        let hears_serving_peer = |_: &EmbeddedNode| {
            self.runtime().members().iter().any(|member| {
                member.peer.state == MemberState::Up
                    && member.peer.phase == Phase::Serving
                    && member.health.as_ref().is_some_and(|report| report.is_ready)
            })
        };
        self.node.until(hears_serving_peer).await;
    }

    pub fn enter(&self) {
        match self.state {
            State::Loading => self.give(data_state(DataState::Current)),
            State::CutOff => self.set_other_voters(&SILENT_MEMBERS),
            State::Data(data, _) => self.give(data_state(data)),
            State::Fenced(fence, _) => self.give(fenced(fence)),
        }
    }

    /// Begins the wait for registrations, which ends by itself after a lease.
    pub fn report_restore(&self) {
        self.give(Input::Raft(RaftFacts {
            is_restored: true,
            ..RaftFacts::default()
        }));
    }

    /// Makes the node healthy again.
    pub fn leave(&self) {
        match self.state {
            State::Loading | State::CutOff => self.set_other_voters(&[]),
            State::Data(..) | State::Fenced(..) => self.give(data_state(DataState::Current)),
        }
    }

    /// Replaces the data by the [`NEW`] one, and adds the [`companion`] of each service.
    pub fn change(&self) {
        self.commit_instances(&companion(PERSISTENT), NEW);
        self.set_data(NEW);
        self.publish(&companion(EPHEMERAL), NEW);
    }

    /// Waits until a service has no instance, not even an unhealthy one.
    pub async fn wait_until_empty(&self, service: &str) {
        let key = service_key(service);
        let is_empty = |_: &EmbeddedNode| {
            let listed = self.runtime().reader().views().listed(&key);
            listed.is_none_or(|(_, view)| view.instances == 0)
        };
        self.node.until(is_empty).await;
    }

    pub async fn stop(self) {
        if let Some(peer) = self.peer {
            peer.stop().await;
        }
        self.node.stop().await;
    }

    /// The ephemeral service comes last, so a stream that has its change has passed the others.
    fn set_data(&self, ports: &[u64]) {
        let config = Config::new(
            ConfigKey::new("", "", PERSISTENT).expect("legal"),
            &format!("{ports:?}"),
            ConfigAttributes::default(),
            ChangedBy::default(),
        );
        self.commit(CommittedValue::Config(Box::new(config)));
        self.commit_instances(PERSISTENT, ports);
        self.publish(EPHEMERAL, ports);
    }

    fn commit_instances(&self, service: &str, ports: &[u64]) {
        for &port in ports {
            self.commit(CommittedValue::Instance {
                service: service_key(service),
                instance: Box::new(instance(port)),
            });
        }
    }

    fn commit(&self, value: CommittedValue) {
        self.give(Input::Committed(vec![CommittedChange::Put(value)]));
    }

    fn publish(&self, service: &str, ports: &[u64]) {
        let instances = ports.iter().copied().map(instance).collect();
        let write = Write {
            client: PROVIDER.into(),
            service: service_key(service),
            what: WriteOperation::Register(Published::Batch(instances)),
            by: None,
        };

        let now = self.runtime().steady_time(self.runtime().clock().tick());
        let valid = now..now + 1_000 * DEADLINE.as_secs();
        self.give(Input::Forwarded { valid, write });
    }

    fn set_other_voters(&self, others: &[&str]) {
        let mut members = BTreeMap::new();
        members.insert(self.runtime().cluster().address.clone(), Suffrage::Voter);
        members.extend(others.iter().map(|&other| (other.into(), Suffrage::Voter)));
        self.give(Input::Membership { members });
    }

    fn give(&self, input: Input) {
        self.runtime().handle(input).expect("never rejected");
    }

    fn runtime(&self) -> &Runtime {
        self.node.server().connections().runtime()
    }
}

/// A busy machine must not turn a serving peer into a silent one.
fn tolerate_delays(settings: &mut RawSettings) {
    settings.unstable_peer_heartbeat = Some("100ms".parse().expect("a span"));
    settings.peer_suspect_timeout = Some("20s".parse().expect("a span"));
}

fn join(settings: &mut RawSettings, member: &str) {
    settings.join = Some(member.parse().expect("an address"));
    settings.port = Some(free_ports(1).expect("a port")[0]);
}

fn service_key(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

fn instance(port: u64) -> Instance {
    Instance {
        ip: "10.0.0.1".into(),
        port: port.try_into().expect("a port"),
        ..Instance::default()
    }
}
