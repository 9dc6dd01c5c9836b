//! The values that a write concerns, and how a plan describes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use compact_str::CompactString;
use roster_engine::{configs::Configs, description::Description, node::DryRun, registry::address};
use roster_model::{
    Address, Audience, ClientId, CommittedKey, CommittedValue, Config, ConfigKey, ConfigOperation,
    Fingerprint, HealthChecker, HostKey, HostPort, Metadata, Millis, Proposal, Selector,
    ServiceKey,
};
use roster_schema::{FieldChange, ValueKind};

use super::access::{self, Passwords, replaced_secret};

/// A value that a write may change.
#[derive(Clone)]
pub(super) enum Subject {
    /// A config, or its gray release of this name.
    Config(ConfigKey, CompactString),
    /// The instance that this client has registered.
    Registration(ServiceKey, ClientId),
    /// The instance at an address, whoever has registered it.
    Instance(ServiceKey, Address),
    /// The maintenance of a host.
    Maintenance(HostKey),
    Service(ServiceKey),
    Cluster(ServiceKey, CompactString),
    Namespace(CompactString),
    /// A user, a role, a permission or the like, with its kind and its name in a plan.
    Access(CommittedKey, (ValueKind, String)),
}

/// A value at one moment. It lacks what changes by itself, such as health.
#[derive(Default, PartialEq)]
pub(super) struct Snapshot {
    fields: BTreeMap<String, String>,
    /// It depends on the time of the request, so it is compared, but neither shown nor hashed.
    maintenance_end: Option<Millis>,
    pub(super) config: Option<Config>,
    /// It may have a password, so it is compared, but neither shown nor hashed.
    checker: Option<HealthChecker>,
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
    fn of_key(key: CommittedKey) -> Option<Self> {
        Some(match key {
            CommittedKey::Config(key, gray) => Self::Config(key, gray),
            CommittedKey::Instance(service, ip, port) => {
                Self::Registration(service, ClientId::persistent(&ip, port))
            }
            CommittedKey::Override(service, address) | CommittedKey::Drained(service, address) => {
                Self::Instance(service, address)
            }
            CommittedKey::Maintenance(host) => Self::Maintenance(host),
            CommittedKey::Service(service) => Self::Service(service),
            CommittedKey::Cluster(service, cluster) => Self::Cluster(service, cluster),
            CommittedKey::Namespace(id) => Self::Namespace(id),
            key => {
                let shown = access::kind_and_name(&key)?;
                Self::Access(key, shown)
            }
        })
    }

    pub(super) fn of_config(config: &Config) -> Self {
        Self::Config(config.key.clone(), config.audience.gray_name())
    }

    pub(super) fn service(&self) -> Option<&ServiceKey> {
        match self {
            Self::Registration(service, _)
            | Self::Instance(service, _)
            | Self::Service(service)
            | Self::Cluster(service, _) => Some(service),
            Self::Config(..) | Self::Maintenance(_) | Self::Namespace(_) | Self::Access(..) => None,
        }
    }

    pub(super) fn kind_and_name(&self) -> (ValueKind, String) {
        let service = self
            .service()
            .map(ServiceKey::full_name)
            .unwrap_or_default();
        match self {
            Self::Config(key, gray) if gray.is_empty() => (ValueKind::Config, key.to_string()),
            Self::Config(key, gray) => (ValueKind::GrayRelease, format!("{key} {gray}")),
            Self::Registration(_, client) => {
                let (ip, port) = client.host_port();
                let address = HostPort {
                    host: ip.into(),
                    port,
                };
                (ValueKind::Instance, format!("{service} {address}"))
            }
            Self::Instance(_, address) => (
                ValueKind::Instance,
                format!("{service} {}", address.host_port()),
            ),
            Self::Maintenance(host) => (
                ValueKind::Maintenance,
                format!("{} {}", host.namespace, host.ip),
            ),
            Self::Service(_) => (ValueKind::Service, service),
            Self::Cluster(_, cluster) => (ValueKind::Cluster, format!("{service} {cluster}")),
            Self::Namespace(id) => (ValueKind::Namespace, id.to_string()),
            Self::Access(_, shown) => shown.clone(),
        }
    }

    /// The value as it is in the dry run now. `None` if it does not exist.
    pub(super) fn read(&self, run: &DryRun) -> Option<Snapshot> {
        let mut snapshot = Snapshot::default();
        match self {
            Self::Config(key, gray) => snapshot.add_config(run.configs().get(key, gray)?),
            Self::Registration(service, client) => {
                snapshot.add_instance(run, service, &address(&run.published(service, client)?));
            }
            Self::Instance(service, address) => snapshot.add_instance(run, service, address),
            Self::Maintenance(host) => snapshot.add_maintenance(run, host),
            Self::Service(service) => snapshot.add_service(run, service),
            Self::Cluster(service, cluster) => snapshot.add_cluster(run, service, cluster),
            Self::Namespace(id) => {
                let key = CommittedKey::Namespace(id.clone());
                if let CommittedValue::Namespace(namespace) = run.state().get(&key)? {
                    snapshot.set("name", &namespace.name);
                    snapshot.set_optional("description", namespace.description);
                }
            }
            Self::Access(key, _) => snapshot.add_access(run.state().get(key)?),
        }
        (!snapshot.fields.is_empty()).then_some(snapshot)
    }
}

impl Snapshot {
    fn set(&mut self, name: &str, value: &dyn ToString) {
        self.fields.insert(name.to_owned(), value.to_string());
    }

    fn set_optional(&mut self, name: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.set(name, &value);
        }
    }

    fn add_metadata(&mut self, metadata: &Metadata) {
        for (key, value) in metadata.iter() {
            self.set(&format!("metadata.{key}"), &value);
        }
    }

    fn add_config(&mut self, config: &Config) {
        let attributes = &config.attributes;
        self.set("format", &attributes.format.name());
        self.set_optional("description", attributes.description.as_ref());
        self.set_optional("app", attributes.app.as_ref());
        self.set_optional("tags", attributes.tags.as_ref());
        if let Audience::Beta(addresses) = &config.audience {
            self.set("grayIps", addresses);
        }
        self.config = Some(config.clone());
    }

    fn add_instance(&mut self, run: &DryRun, service: &ServiceKey, address: &Address) {
        // An override may wait for its instance, or have the values that the instance has anyway.
        let key = CommittedKey::Override(service.clone(), address.clone());
        if let Some(CommittedValue::Override { value, .. }) = run.state().get(&key) {
            self.set_optional("weight", value.weight);
            self.set_optional("enabled", value.enabled);
            self.add_metadata(&value.metadata);
            let names = Vec::from_iter(self.fields.keys().cloned());
            self.set("overrides", &names.join(", "));
        }

        let view = run.service(service);
        if let Some((_, instance)) = view.instance(address) {
            self.set("cluster", &instance.cluster);
            self.set("weight", &instance.weight);
            self.set("enabled", &instance.enabled);
            self.add_metadata(&instance.metadata);
            if view.is_drained(address) {
                self.set("drained", &true);
            }
        }
    }

    fn add_maintenance(&mut self, run: &DryRun, host: &HostKey) {
        let key = CommittedKey::Maintenance(host.clone());
        if let Some(CommittedValue::Maintenance(maintenance)) = run.state().get(&key) {
            let duration =
                Duration::from_millis(maintenance.until.saturating_sub(maintenance.since));
            self.set("reason", &maintenance.reason);
            self.set("duration", &humantime::format_duration(duration));
            self.maintenance_end = Some(maintenance.until);
        }
    }

    fn add_service(&mut self, run: &DryRun, service: &ServiceKey) {
        let view = run.service(service);
        if !view.listed {
            return;
        }

        let settings = view.metadata();
        self.set("ephemeral", &view.ephemeral);
        self.set_optional("protectThreshold", settings.protect_threshold);
        self.add_metadata(&settings.metadata);
        if let Selector::Label { expression, .. } = settings.selector {
            self.set_optional("selector", expression);
        }
    }

    fn add_cluster(&mut self, run: &DryRun, service: &ServiceKey, cluster: &CompactString) {
        let settings = run.service(service).settings(cluster);
        let kind = match &settings.checker {
            HealthChecker::Tcp => "tcp",
            HealthChecker::Http {
                path,
                expected_response_code,
                ..
            } => {
                self.set("path", path);
                self.set("expectedResponseCode", expected_response_code);
                "http"
            }
            HealthChecker::Mysql { .. } => "mysql",
            HealthChecker::None => "none",
        };
        self.set("check", &kind);
        if !settings.use_instance_port {
            self.set("port", &settings.check_port);
        }

        self.set_optional("intervalMillis", settings.pace.interval);
        self.set_optional("timeoutMillis", settings.pace.timeout);
        self.set_optional("failureThreshold", settings.pace.failures);
        self.set_optional("successThreshold", settings.pace.recoveries);
        self.add_metadata(&settings.metadata);
        self.checker = Some(settings.checker);
    }

    fn add_access(&mut self, value: CommittedValue) {
        match value {
            CommittedValue::User(user) => {
                self.set("name", &user.name);
                self.passwords = Some(user.into());
            }
            CommittedValue::RoleMember(member) => self.set("role", &member.role),
            CommittedValue::Permission(permission) => {
                self.set("action", &permission.action.text());
            }
            CommittedValue::Revocation(revocation) => {
                self.set("revoked", &revocation.restored.is_none());
            }
            CommittedValue::TokenKeys(keys) => {
                self.set("previousKeys", &keys.previous.len());
                self.token_key = Some(keys.current);
            }
            _ => {}
        }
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
        if self.token_key.is_some() && self.token_key != newer.token_key {
            changes.push(replaced_secret("key"));
        }
        changes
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
