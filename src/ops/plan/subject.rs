//! The values that a write concerns, and how a plan describes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use compact_str::CompactString;
use roster_auth::shown_values::{ShownValues, flatten};
use roster_engine::{configs::Configs, description::Description, node::DryRun, registry::address};
use roster_model::{
    ClientId, CommittedKey, CommittedValue, Config, ConfigKey, ConfigOperation, Fingerprint,
    HealthChecker, HostPort, Millis, Proposal, ServiceKey,
};
use roster_schema::{FieldChange, ValueKind};

use super::{
    access::{self, Passwords},
    origin,
    secrets::Secrets,
};

/// An end that moves by less is the same one, computed with the clock of another node.
const SAME_END_MILLIS: Millis = 60_000;

/// A value that a write may change.
#[derive(Clone)]
pub(super) enum Subject {
    /// A config, or its gray release of this name.
    Config(ConfigKey, CompactString),
    /// The instance that this client has registered.
    Registration(ServiceKey, ClientId),
    /// Any other value, with its kind and its name in a plan.
    Stored(CommittedKey, (ValueKind, String)),
}

/// A value at one moment. It lacks what changes by itself, such as health.
#[derive(Default, PartialEq)]
pub(super) struct Snapshot {
    fields: BTreeMap<String, String>,
    /// It depends on the time of the request, so it is compared, but neither shown nor hashed.
    maintenance_end: Option<Millis>,
    pub(super) config: Option<Config>,
    /// Attributes that may have a password. They are compared, but not shown, and only hashed with
    /// a key.
    pub(super) secrets: Secrets,
    /// The secrets that count as changed whatever they are. See [`super::Change::blind_secrets`].
    pub(super) blind_secrets: Vec<&'static str>,
    passwords: Option<Passwords>,
    /// It is not hashed either, because a random key differs between a plan and its request.
    token_key: Option<Box<[u8]>>,
}

impl Subject {
    /// The values that a proposal may change.
    pub(super) fn all_of(proposal: &Proposal, configs: &Configs) -> Vec<Self> {
        let keys = Description::of(proposal).keys;
        let mut subjects = Vec::from_iter(keys.into_iter().filter_map(Self::of_key));
        if let Proposal::Config(ConfigOperation::Remove { key, gray, .. }) = proposal
            && gray.is_empty()
        {
            subjects.extend(configs.gray_releases(key).map(Self::of_config));
        }
        subjects
    }

    /// `None` for the kinds of values that have no plans.
    pub(super) fn of_key(key: CommittedKey) -> Option<Self> {
        let shown = match &key {
            CommittedKey::Config(key, gray) => {
                return Some(Self::Config(key.clone(), gray.clone()));
            }
            CommittedKey::Instance(service, ip, port) => {
                return Some(Self::Registration(
                    service.clone(),
                    ClientId::persistent(ip, *port),
                ));
            }
            CommittedKey::Override(service, address) | CommittedKey::Drained(service, address) => {
                let name = format!("{} {}", service.full_name(), address.host_port());
                (ValueKind::Instance, name)
            }
            CommittedKey::Maintenance(host) => (
                ValueKind::Maintenance,
                format!("{} {}", host.namespace, host.ip),
            ),
            CommittedKey::Service(service) => (ValueKind::Service, service.full_name()),
            CommittedKey::Cluster(service, cluster) => (
                ValueKind::Cluster,
                format!("{} {cluster}", service.full_name()),
            ),
            CommittedKey::Namespace(id) => (ValueKind::Namespace, id.to_string()),
            CommittedKey::Origin(name) => (ValueKind::Origin, name.to_string()),
            key => access::kind_and_name(key)?,
        };
        Some(Self::Stored(key, shown))
    }

    pub(super) fn of_config(config: &Config) -> Self {
        Self::Config(config.key.clone(), config.audience.gray_name())
    }

    pub(super) fn service(&self) -> Option<&ServiceKey> {
        match self {
            Self::Registration(service, _) => Some(service),
            Self::Stored(key, _) => key.service(),
            Self::Config(..) => None,
        }
    }

    pub(super) fn kind_and_name(&self) -> (ValueKind, String) {
        match self {
            Self::Config(key, gray) if gray.is_empty() => (ValueKind::Config, key.to_string()),
            Self::Config(key, gray) => (ValueKind::GrayRelease, format!("{key} {gray}")),
            Self::Registration(service, client) => {
                let (ip, port) = client.host_port();
                let address = HostPort {
                    host: ip.into(),
                    port,
                };
                (
                    ValueKind::Instance,
                    format!("{} {address}", service.full_name()),
                )
            }
            Self::Stored(_, shown) => shown.clone(),
        }
    }

    /// The value as it is in the dry run now. `None` if it does not exist.
    pub(super) fn read(&self, run: &DryRun) -> Option<Snapshot> {
        let key = match self {
            Self::Config(key, gray) => CommittedKey::Config(key.clone(), gray.clone()),
            Self::Registration(service, client) => {
                CommittedKey::Override(service.clone(), address(&run.published(service, client)?))
            }
            Self::Stored(key, _) => key.clone(),
        };
        let values = ShownValues {
            state: run.state(),
            configs: run.configs(),
            views: run.views(),
        };

        let mut snapshot = Snapshot {
            fields: flatten(&values.get(&key).unwrap_or_default()),
            ..Snapshot::default()
        };
        snapshot.fields.remove("healthy");
        match &key {
            CommittedKey::Config(key, gray) => {
                snapshot.config = run.configs().get(key, gray).cloned();
            }
            CommittedKey::Cluster(service, cluster) => {
                snapshot.secrets = secrets_of(run.service(service).settings(cluster).checker);
            }
            key => snapshot.add(run.state().get(key)),
        }
        (!snapshot.fields.is_empty()).then_some(snapshot)
    }
}

/// The parts of a health check that a plan does not show.
pub(super) fn secrets_of(checker: HealthChecker) -> Secrets {
    match checker {
        HealthChecker::Http { path, headers, .. } => {
            let (_, query) = path.reveal().split_once('?').unwrap_or_default();
            [("pathQuery", query.into()), ("headers", headers)].into()
        }
        HealthChecker::Mysql {
            user,
            password,
            command,
        } => [
            ("user", user.unwrap_or_default().into()),
            ("password", password.unwrap_or_default()),
            ("query", command.unwrap_or_default().into()),
        ]
        .into(),
        HealthChecker::Tcp | HealthChecker::None => BTreeMap::new(),
    }
}

impl Snapshot {
    fn set(&mut self, name: &str, value: &dyn ToString) {
        self.fields.insert(name.to_owned(), value.to_string());
    }

    /// Adds the fields of the kinds that the audit log does not show, or shows in another way.
    fn add(&mut self, value: Option<CommittedValue>) {
        let Some(value) = value else { return };
        match value {
            CommittedValue::Maintenance(maintenance) => {
                let duration =
                    Duration::from_millis(maintenance.until.saturating_sub(maintenance.since));
                self.set("reason", &maintenance.reason);
                self.set("duration", &humantime::format_duration(duration));
                self.maintenance_end = Some(maintenance.until);
            }
            CommittedValue::User(user) => {
                self.set("name", &user.name);
                self.passwords = Some(user.into());
            }
            CommittedValue::RoleMember(member) => self.set("role", &member.role),
            CommittedValue::Permission(permission) => {
                self.fields.clear();
                self.set("action", &permission.action.text());
            }
            CommittedValue::Revocation(revocation) => {
                self.set("revoked", &revocation.restored.is_none());
            }
            CommittedValue::TokenKeys(keys) => {
                self.set("previousKeys", &keys.previous.len());
                self.token_key = Some(keys.current);
            }
            CommittedValue::Origin(origin) => {
                self.fields = flatten(&origin::shown_settings(&origin));
                self.secrets = origin::secrets(&origin);
            }
            _ => {}
        }
    }

    /// Whether a maintenance or a rotation goes on, but ends earlier than it did `before`.
    pub(super) fn ends_before(&self, before: &Self) -> bool {
        let ends = match (&self.passwords, &before.passwords) {
            (Some(new), Some(old)) => new.rotation_end(old).zip(old.rotation_end(new)),
            _ => self.maintenance_end.zip(before.maintenance_end),
        };
        ends.is_some_and(|(new, old)| old.saturating_sub(new) > SAME_END_MILLIS)
    }

    /// The fields that differ in `newer`.
    pub(super) fn changed_fields(&self, newer: &Self) -> Vec<FieldChange> {
        let mut changes = Vec::new();
        for name in BTreeSet::from_iter(self.fields.keys().chain(newer.fields.keys())) {
            let before = self.fields.get(name).cloned().unwrap_or_default();
            let after = newer.fields.get(name).cloned().unwrap_or_default();
            if before != after {
                changes.push(FieldChange {
                    name: name.clone(),
                    old_value: before,
                    new_value: after,
                });
            }
        }
        if let (Some(before), Some(after)) = (&self.passwords, &newer.passwords) {
            changes.extend(before.changed_fields(after));
        }
        for (name, secret) in &self.secrets {
            let new = newer.secrets.get(name);
            match new.filter(|new| !new.reveal().is_empty()) {
                Some(new) if new != secret || newer.blind_secrets.contains(name) => {
                    changes.push(FieldChange::of_secret(name));
                }
                None if !secret.reveal().is_empty() => {
                    changes.push(FieldChange::of_removed_secret(name));
                }
                _ => {}
            }
        }
        if self.token_key.is_some() && self.token_key != newer.token_key {
            changes.push(FieldChange::of_secret("key"));
        }
        changes
    }

    /// Adds the password of a user to a fingerprint. Only for the value before a change, because
    /// the salt of a new password differs between a plan and its request.
    pub(super) fn hash_stored_password(&self, fingerprint: &mut Fingerprint) {
        if let Some(passwords) = &self.passwords {
            fingerprint.text(&passwords.current);
        }
    }

    /// Adds the content of a config to a fingerprint, or the fields of another value.
    pub(super) fn hash(&self, fingerprint: &mut Fingerprint) {
        if let Some(config) = &self.config {
            return fingerprint.text(&config.md5);
        }

        if let Some(passwords) = &self.passwords {
            passwords.hash(fingerprint);
        }
        fingerprint.number(self.fields.len() as u64);
        for (name, value) in &self.fields {
            fingerprint.text(name);
            fingerprint.text(value);
        }
    }
}
