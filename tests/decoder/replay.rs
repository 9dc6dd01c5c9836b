//! Pins what log entries do. A change of the state machine that gives a committed log another
//! state would make old and new nodes diverge.
//!
//! The file `log` of a release has its state hash in the first line, and then one entry per line in
//! Base64.

use base64::{Engine, prelude::BASE64_STANDARD};
use roster_engine::state_machine::State;
use roster_model::{
    AuditedRequest, ChangedBy, ClusterVersion, Command, CommittedKey, Config, ConfigAttributes,
    ConfigKey, ConfigOperation, Outcome, Proposal, ProposalId, RegistryError, StorageLimits,
    limits,
};
use roster_wire::raft::{decode_command, encode_command};

use crate::{raft_data, releases::samples_of_releases};

fn publish(namespace: &str, id: &str, content: &str, limits: StorageLimits) -> Command {
    let key = ConfigKey::new(namespace, "", id).expect("legal");
    let config = Config::new(
        key,
        content,
        ConfigAttributes::default(),
        ChangedBy::default(),
    );
    let request = AuditedRequest {
        operation: "publishConfig".into(),
        ..AuditedRequest::default()
    };
    Command {
        limits: Some(limits),
        ..Command::audited(Proposal::Config(ConfigOperation::publish(config)), request)
    }
}

/// Each kind of change, more versions of a config than its history keeps, configs until first
/// a quota and then the total are exhausted, and then a restore and rollbacks until their reserve
/// is.
fn new_log() -> Vec<Vec<u8>> {
    let total = StorageLimits {
        total: 128 << 10,
        quota: None,
    };
    let quota = StorageLimits {
        quota: Some(16 << 10),
        ..total
    };

    let mut commands = Vec::new();
    for version in 0..limits::FORMER_CONFIGS + 5 {
        commands.push(publish("history", "a", &version.to_string(), total));
    }
    for (namespace, limits, count) in [("small", quota, 12), ("large", total, 40)] {
        for id in 0..count {
            commands.push(publish(
                namespace,
                &id.to_string(),
                &"x".repeat(2_000),
                limits,
            ));
        }
    }

    let no_room = StorageLimits {
        quota: Some(1),
        ..total
    };
    commands.push(publish("history", "a", "7", no_room));
    commands.push(publish("history", "a", "10", no_room));
    commands.push(Command {
        is_restore: true,
        ..publish("small", "restored", "x", no_room)
    });

    let roomy = StorageLimits {
        total: 1 << 20,
        quota: None,
    };
    for id in ["a", "b", "c", "d"] {
        for (content, limits) in [("longer", roomy), ("", roomy), ("longer", no_room)] {
            commands.push(publish("rollbacks", id, &format!("x{content}"), limits));
        }
    }

    // The same publish under the rules of each cluster version.
    for version in ClusterVersion::OLDEST.0..=ClusterVersion::NEWEST.0 {
        commands.push(Proposal::RaiseVersion(ClusterVersion(version)).into());
        let id = version.to_string();
        let mut described = publish("rules", &id, "described", roomy);
        if let Proposal::Config(ConfigOperation::Publish { config, .. }) = &mut described.change {
            config.attributes.description = Some("text".into());
        }
        commands.extend([described, publish("rules", &id, "plain", roomy)]);
    }

    let mut log = raft_data::commands();
    for (command, number) in commands.iter().zip(0..) {
        let id = ProposalId {
            origin: 1,
            number,
            oldest: number,
        };
        log.push(encode_command(&id, command).to_vec());
    }
    log
}

/// The state after a log, and the reasons for which it has rejected entries.
fn replay(log: &[Vec<u8>]) -> (State, Vec<RegistryError>) {
    let mut state = State::default();
    let mut rejections = Vec::new();
    for entry in log {
        let (id, command) = decode_command(entry).expect("a valid entry");
        if let Outcome::Rejected(rejection) = state.apply(&id, command).outcome {
            rejections.push(rejection);
        }
    }
    (state, rejections)
}

#[test]
fn the_log_of_each_release_gives_the_state_that_it_gave_then() {
    let log = new_log();
    let mut lines = vec![format!("{:016x}", replay(&log).0.hash())];
    lines.extend(log.iter().map(|entry| BASE64_STANDARD.encode(entry)));

    for (file, text) in samples_of_releases("log", &lines) {
        let (hash, entries) = text.split_once('\n').expect("two lines");
        let decode = |line| BASE64_STANDARD.decode(line).expect("Base64");
        let (state, rejections) = replay(&Vec::from_iter(entries.lines().map(decode)));
        assert_eq!(format!("{:016x}", state.hash()), hash, "{}", file.display());

        // The log must reach the limits, or their formulas could change unnoticed.
        for limit in ["namespace small", "namespace large", "rollbacks of"] {
            let is_named = |rejection: &RegistryError| rejection.to_string().contains(limit);
            assert!(rejections.iter().any(is_named), "{limit}: {rejections:?}");
        }
        let key = ConfigKey::new("history", "", "a").expect("legal");
        let former_versions = (0..1_000)
            .filter_map(|revision| state.get(&CommittedKey::FormerConfig(key.clone(), revision)));
        assert_eq!(former_versions.count(), limits::FORMER_CONFIGS);
    }
}
