//! Makes `tests/releases/1.0.0-rc.2/log.gz`: log entries of store format 6, each after the state
//! hash that it gave. They reach each rule that has changed since.
//!
//! It compiles only in a checkout of e25c590f. Copy it to `examples/` there, and run
//! `cargo run --example format6_log | gzip -9n > log.gz`.

use base64::{Engine, prelude::BASE64_STANDARD};
use roster_engine::state_machine::State;
use roster_model::*;
use roster_wire::raft::{decode_command, encode_command};

const ROOMY: usize = 1 << 30;

struct Log {
    state: State,
    entries: u64,
    random: fastrand::Rng,
}

impl Log {
    fn append(&mut self, origin: u64, proposal: Proposal) {
        self.entries += 1;
        let id = ProposalId {
            origin: origin.into(),
            number: self.entries,
            oldest: self.entries,
        };
        let entry = BASE64_STANDARD.encode(encode_command(&id, &proposal));
        self.state.apply(&id, proposal);
        println!("{:016x} {entry}", self.state.hash());
    }

    /// Wraps a change as the HTTP API did.
    fn request(&mut self, mut change: Proposal, total: usize, quota: Option<usize>) {
        let address = [10, 0, 0, 1].into();
        if matches!(change, Proposal::Metadata(_)) {
            let user = None;
            change = Proposal::Requested(Requester { address, user }, Box::new(change));
        }
        let request = AuditedRequest {
            operation: "change".into(),
            from: Some(address),
            ..AuditedRequest::default()
        };
        let audited = Box::new(change.audited(request));
        let origin = self.random.u64(..50);
        self.append(
            origin,
            Proposal::Limited(StorageLimits { total, quota }, audited),
        );
    }

    /// Publishes, applies or removes one of a few configs. Contents repeat, as in a rollback.
    fn config_change(&mut self, namespace: &str, message_bytes: usize) -> Proposal {
        let id = ["a", "a", "b", "cipher-c"][self.random.usize(..4)];
        let key = ConfigKey::new(namespace, "", id).expect("legal");
        let modes = [WriteMode::Update, WriteMode::Apply, WriteMode::ForcedApply];
        let mode = modes[self.random.usize(..6).saturating_sub(3)];
        let by = ChangedBy {
            message: "m".repeat(message_bytes).into(),
            ..ChangedBy::default()
        };
        let expected = Precondition::None;
        if self.random.u8(..10) == 0 {
            let (gray, by) = ("".into(), Box::new(by));
            return Proposal::Config(ConfigOperation::Remove {
                key,
                gray,
                by,
                expected,
                mode,
            });
        }

        let mut attributes = ConfigAttributes::default();
        if id == "cipher-c" && self.random.bool() {
            attributes.data_key = Some("key".into());
        }
        let content = "x".repeat(1 << self.random.u8(6..14));
        let mut config = Box::new(Config::new(key, &content, attributes, by));
        if mode == WriteMode::Update && self.random.u8(..5) == 0 {
            config.audience = Audience::Tag("canary".into());
        }
        Proposal::Config(ConfigOperation::Publish {
            config,
            expected,
            mode,
        })
    }

    fn override_change(&mut self, namespace: &str) -> Proposal {
        let address = Address {
            ip: "10.0.0.1".into(),
            port: self.random.u16(1..20),
            cluster: "DEFAULT".into(),
        };
        let amendment = Amendment {
            weight: Amended::Set(self.random.u8(..9).into()),
            ..Amendment::default()
        };
        Proposal::Metadata(MetadataOperation::Override {
            service: ServiceKey::new(namespace, "", "orders").expect("legal"),
            amendments: vec![(address, amendment)],
        })
    }

    /// Changes of which many exceed a quota or the total.
    fn crowd(&mut self, changes: usize) {
        for _ in 0..changes {
            let namespace = ["one", "two"][self.random.usize(..2)];
            let change = match self.random.u8(..4) {
                0 => self.override_change(namespace),
                _ => self.config_change(namespace, 0),
            };
            let total = [ROOMY, ROOMY, 24 << 10][self.random.usize(..3)];
            let quota = [None, None, Some(6 << 10)][self.random.usize(..3)];
            self.request(change, total, quota);
        }
    }
}

fn main() {
    let mut log = Log {
        state: State::default(),
        entries: 0,
        random: fastrand::Rng::with_seed(6),
    };

    // Some rules depended on whether the cluster version had been raised.
    log.crowd(250);
    log.append(0, Proposal::RaiseVersion(ClusterVersion::OLDEST));
    log.crowd(350);

    // Long messages fill the history, and compress well in the file.
    for _ in 0..170 {
        let namespace = ["one", "one", "two"][log.random.usize(..3)];
        let change = log.config_change(namespace, 300 << 10);
        log.request(change, ROOMY, None);
    }

    // One proposal of each kind.
    for line in include_str!("../tests/releases/1.0.0-rc.2/proposals").lines() {
        let entry = BASE64_STANDARD.decode(line).expect("Base64");
        log.append(0, decode_command(&entry).expect("a proposal").1);
    }
}
