//! Compares Nacos with Roster over one connection, item by item, and copies what differs.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
    sync::Arc,
};

use compact_str::CompactString;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use roster_cluster::raft::GroupError;
use roster_engine::{
    import::{
        ImportedService,
        copy::{digest, plan_copy},
    },
    node::{Input, NodeError},
    registry::address,
    state_machine::State,
};
use roster_model::{
    Audience, CommittedKey, CommittedValue, Config, ConfigKey, DEFAULT_NAMESPACE, Instance, Migration, Millis, Origin,
    OriginOperation, ParamName, Proposal, ServiceKey, Tick, ValueCopy, check_param,
};

use crate::{
    nacos::{
        catalog::{InstanceCounts, PushDigest, SourceService},
        configs::copied_at,
        connection::NacosConnection,
        queue::{ItemSummary, SourceItem, SourceListing},
    },
    remote::BridgeError,
    task::BridgeTask,
};

/// Items that are read at once, and values of one item that are proposed at once.
pub(super) const PARALLEL: usize = 16;

/// What could not be made equal, for people.
type Differences = Result<Vec<String>, BridgeError>;

/// A migration, as long as one connection lives.
pub(super) struct MigrationSession<'a> {
    pub(super) task: &'a BridgeTask,
    pub(super) migration: &'a Migration,
    pub(super) nacos: NacosConnection,
    /// Whether it changes nothing.
    is_dry: bool,
    began: Tick,
    /// The namespaces in which clients of Nacos 3 have instances.
    pub(super) namespaces: Mutex<BTreeSet<CompactString>>,
    /// The persistent values that Nacos has shown in this session, and still has.
    pub(super) seen: Mutex<BTreeSet<CommittedKey>>,
    /// The last answer of [`MigrationSession::is_deleted`] for a kind of value, with its time.
    intact: Mutex<Vec<(CommittedKey, Tick, bool)>>,
}

/// What a value is within its item, for people.
fn describe(key: &CommittedKey) -> String {
    match key {
        CommittedKey::Service(_) => "the definition".to_owned(),
        CommittedKey::Cluster(_, name) => format!("cluster {name}"),
        CommittedKey::Instance(_, ip, port) => format!("persistent instance {ip}:{port}"),
        CommittedKey::Namespace(id) => format!("namespace {id}"),
        CommittedKey::User(name) => format!("user {name}"),
        CommittedKey::RoleMember(member) => format!("role {} of user {}", member.role, member.user),
        CommittedKey::Permission(one) => format!("permission {} of role {}", one.resource.as_str(), one.role),
        CommittedKey::Config(_, gray) if !gray.is_empty() => format!("its {gray}"),
        _ => "it".to_owned(),
    }
}

impl<'a> MigrationSession<'a> {
    pub(super) fn new(task: &'a BridgeTask, migration: &'a Migration, nacos: NacosConnection, is_dry: bool) -> Self {
        let (namespaces, seen, intact) = Default::default();
        Self { task, migration, nacos, is_dry, began: task.now(), namespaces, seen, intact }
    }

    fn wall(&self) -> Millis {
        self.task.runtime().clock().now().wall
    }

    pub(super) fn is_switched(&self) -> bool {
        self.task.latest(|origin| origin.configs_switched) == Some(true)
    }

    /// Asks these clients of Nacos 3 for their namespaces.
    pub(super) async fn scan_clients(&self, clients: Vec<String>) -> Result<(), BridgeError> {
        let scan = |client: String| async move {
            let found = self.nacos.server.namespaces_of(&client).await?;
            self.namespaces.lock().extend(found);
            Ok(())
        };
        stream::iter(clients).map(scan).buffer_unordered(PARALLEL).try_collect().await
    }

    /// All that the lists of Nacos have.
    pub(super) async fn list(&self) -> Result<SourceListing, BridgeError> {
        let (server, mut faults) = (&self.nacos.server, Vec::new());
        let mut namespaces = self.namespaces.lock().clone();
        namespaces.extend(server.created_namespaces().await?.into_iter().map(|one| one.id));
        namespaces.extend(server.used_namespaces().await?.into_iter().chain([DEFAULT_NAMESPACE.into()]));
        if namespaces.remove("") {
            faults.push(
                "some clients register with an empty namespace, which Nacos does not list; give them `public`".into(),
            );
        }
        // Only an admin of Nacos finds the configs of all namespaces at once.
        let mut configs = match server.configs("*", &mut faults).await {
            Err(BridgeError::Denied(_) | BridgeError::Refused { code: 400, .. }) => BTreeMap::new(),
            all => all?,
        };
        let (has_all, mut listing) = (!configs.is_empty(), SourceListing::from([(SourceItem::Namespaces, None)]));
        listing.extend((!self.migration.skip_users).then_some((SourceItem::Accounts, None)));
        for namespace in namespaces {
            if let Err(error) = check_param(ParamName::Namespace, &namespace) {
                faults.push(format!("the namespace {namespace:.128} cannot move: {error}"));
                continue;
            }
            for (key, counts) in server.services(&namespace, &mut faults).await? {
                listing
                    .insert(SourceItem::Service(Arc::new(key)), Some(ItemSummary { counts, ..ItemSummary::default() }));
            }
            if !has_all {
                configs.extend(server.configs(&namespace, &mut faults).await?);
            }
        }
        listing.extend(
            configs.into_iter().map(|(key, md5)| (SourceItem::Config(key), Some(ItemSummary { md5, counts: (0, 0) }))),
        );
        self.task.note("names", faults);
        Ok(listing)
    }

    /// Reads an item, and makes both sides equal. `changed`: when Nacos announced a change of it. A service sets `digest`.
    pub(super) async fn synchronize(
        &self,
        item: &SourceItem,
        counts: InstanceCounts,
        changed: Option<Tick>,
        digest: &mut Option<PushDigest>,
    ) -> Differences {
        match item {
            SourceItem::Namespaces => {
                let mut all = self.nacos.server.created_namespaces().await?;
                all.retain(|one| check_param(ParamName::Namespace, &one.id).is_ok());
                self.copy_all(
                    CommittedKey::Namespace("".into()),
                    all.into_iter().map(CommittedValue::Namespace).collect(),
                )
                .await
            }
            SourceItem::Accounts => self.accounts().await,
            SourceItem::Config(key) => self.config(key).await,
            SourceItem::Service(key) => {
                let mut service = self.nacos.server.service(key, counts).await?;
                *digest = Some(service.digest);
                service.faults.extend(self.stray_marks(key, &service.ephemeral));
                let update = ImportedService {
                    key: key.clone(),
                    instances: std::mem::take(&mut service.ephemeral),
                    removed: None,
                };
                if self.is_dry {
                    self.task.importer.lock().update(self.began, update);
                } else {
                    if !self.task.importer.lock().dropped_by(&update).is_empty() {
                        self.nacos.check().await?;
                    }
                    self.task.import(update).await;
                }
                changed
                    .into_iter()
                    .for_each(|since| self.task.status.lock().delay = Some(self.task.now().since(since)));
                self.persistent_part(key, service).await
            }
        }
    }

    /// Names the instances that have the mark of this cluster, but are not from here. The console of Nacos stores all metadata of an
    /// instance that somebody edits, and the next owner of its address inherits them.
    fn stray_marks(&self, key: &ServiceKey, listed: &[Instance]) -> Vec<String> {
        let mark = &*self.task.origin.mark;
        let marked = listed.iter().filter(|one| one.metadata.get(Origin::LABEL) == Some(mark));
        let mut marked: BTreeSet<_> = marked.map(address).collect();
        if let Some(service) = self.task.views().find(key).filter(|_| !marked.is_empty()) {
            for (_, one) in service.view().visible() {
                marked.remove(&address(&one));
            }
        }
        let advice = "has Roster's mark, so it is not imported; if this stays, remove its roster.origin in Nacos";
        marked.iter().map(|at| format!("the instance {} {advice}", at.host_port())).collect()
    }

    async fn persistent_part(&self, key: &ServiceKey, theirs: SourceService) -> Differences {
        let SourceService { settings, clusters, persistent, mut faults, .. } = theirs;
        let own = self.task.views().find(key).map(|service| service.view()).filter(|view| view.listed);
        let settings = settings.map(|(ephemeral, metadata)| {
            let ephemeral = own.as_ref().filter(|view| view.instances > 0).map_or(ephemeral, |view| view.ephemeral);
            CommittedValue::Service { service: key.clone(), ephemeral, metadata }
        });
        let clusters = clusters.into_iter().map(|(cluster, metadata)| CommittedValue::Cluster {
            service: key.clone(),
            cluster,
            metadata,
        });
        // Settings come first, because they say how instances are probed.
        for value in settings.into_iter().chain(clusters).collect::<Vec<_>>() {
            faults.extend(self.copy(value.key(), Some(value)).await?);
        }
        let instances = persistent
            .into_iter()
            .map(|one| CommittedValue::Instance { service: key.clone(), instance: Box::new(one) });
        faults.extend(self.copy_all(CommittedKey::Instance(key.clone(), "".into(), 0), instances.collect()).await?);
        if let Some(view) = own.filter(|view| !view.ephemeral) {
            let (state, seen) = (self.task.group.state()?, self.seen.lock());
            let all = view.visible().map(|(_, one)| CommittedKey::Instance(key.clone(), one.ip.clone(), one.port));
            let only_here =
                all.filter(|key| !seen.contains(key) && state.copied(key).is_none() && state.get(key).is_some());
            faults
                .extend(only_here.map(|key| format!("{} is only in Roster; register it in Nacos too", describe(&key))));
        }
        Ok(faults)
    }

    async fn accounts(&self) -> Differences {
        let (mut values, mut differences) = (Vec::new(), Vec::new());
        for one in self.nacos.server.accounts().await? {
            one.map_or_else(|fault| differences.push(fault), |value| values.push(value));
        }
        let users: Vec<_> = values.extract_if(.., |value| matches!(value, CommittedValue::User(_))).collect();
        differences.extend(self.copy_all(CommittedKey::User("".into()), users).await?);
        // A user of Roster with the same name may be somebody else, and must not get these roles.
        let state = self.task.group.state()?;
        values.retain(|value| match value {
            CommittedValue::RoleMember(member) => {
                self.is_dry || state.copied(&CommittedKey::User(member.user.clone())).is_some()
            }
            _ => true,
        });
        let (roles, mut permissions): (Vec<_>, Vec<_>) =
            values.into_iter().partition(|one| matches!(one, CommittedValue::RoleMember(_)));
        let names = roles.iter().filter_map(|one| {
            if let CommittedValue::RoleMember(member) = one { Some(member.role.clone()) } else { None }
        });
        let names: BTreeSet<_> = names.collect();
        let unused = permissions
            .extract_if(.., |one| matches!(one, CommittedValue::Permission(one) if !names.contains(&one.role)));
        differences.extend(
            unused.map(|one| format!("{} is not copied, because no copied user has that role", describe(&one.key()))),
        );
        differences.extend(self.copy_all(CommittedKey::RoleMember(Default::default()), roles).await?);
        differences.extend(self.copy_all(CommittedKey::Permission(Default::default()), permissions).await?);
        Ok(differences)
    }

    async fn config(&self, key: &ConfigKey) -> Differences {
        if self.is_switched() && (self.is_dry || self.migration.read_only) {
            return Ok(Vec::new());
        }
        let mut normal = self.nacos.config(key, self.wall()).await?;
        let (exists, mut differences) = (normal.is_some(), Vec::new());
        for gray in ["", Audience::BETA] {
            let (name, state) = (CommittedKey::Config(key.clone(), gray.into()), self.task.group.state()?);
            let is_exported = self.is_switched() && (state.copied(&name).is_some() || state.get(&name).is_some());
            let theirs = match gray {
                "" => normal.take(),
                _ if exists || is_exported => self.nacos.beta(key, self.wall()).await?,
                // Nacos keeps the beta of a deleted config, but serves it to nobody.
                _ => None,
            };
            if self.is_switched() {
                differences.extend(self.export_config(key, gray, theirs).await?);
            } else if theirs.is_none() && state.copied(&name).is_none() && state.get(&name).is_some() {
                differences
                    .push(format!("{} is only in Roster; it is copied to Nacos after switch-config", describe(&name)));
            } else if differences.is_empty() {
                differences
                    .extend(self.copy(name, theirs.map(|config| CommittedValue::Config(Box::new(config)))).await?);
            }
        }
        Ok(differences)
    }

    /// Writes a config to Nacos if it was changed in Roster, or if Nacos has lost it.
    async fn export_config(
        &self,
        config: &ConfigKey,
        gray: &str,
        theirs: Option<Config>,
    ) -> Result<Option<String>, BridgeError> {
        let key = CommittedKey::Config(config.clone(), gray.into());
        let theirs = theirs.and_then(|config| digest(&CommittedValue::Config(Box::new(config))));
        if self.task.group.state()?.get(&key).as_ref().and_then(digest) != theirs {
            // A node that is behind must not write an old text.
            self.task.group.catch_up().await?;
        }
        let state = self.task.group.state()?;
        let (ours, base) = (state.get(&key), state.copied(&key));
        let own = ours.as_ref().and_then(digest);
        if own != theirs {
            if !self.is_switched() || self.migration.read_only || self.is_dry {
                return Ok(None);
            } else if own == base && theirs.is_some() {
                return Ok(Some(format!(
                    "{} was changed in Nacos after switch-config; make the change in Roster",
                    describe(&key)
                )));
            }
            self.nacos.server.require_writable()?;
            match ours {
                Some(CommittedValue::Config(config)) => self.nacos.publish(&config).await?,
                _ => self.nacos.remove(config, gray).await?,
            }
            self.task.exports.increment(1);
        }
        if own != base {
            self.task
                .propose(OriginOperation::Copy(Box::new(ValueCopy { key, expected: None, change: None, digest: own })))
                .await?;
        }
        Ok(None)
    }

    /// Copies all values of one kind and service, and removes the copies that are not among them. No key is before `first`.
    async fn copy_all(&self, first: CommittedKey, values: Vec<CommittedValue>) -> Differences {
        let state = self.task.group.state()?;
        let is_alike =
            |key: &&CommittedKey| discriminant(*key) == discriminant(&first) && key.service() == first.service();
        let mut all: BTreeMap<_, _> =
            state.copied_keys(Some(first.clone())).take_while(is_alike).map(|key| (key.clone(), None)).collect();
        all.extend(values.into_iter().map(|value| (value.key(), Some(value))));
        // New instances come before old ones go.
        let (present, absent): (Vec<_>, Vec<_>) = all.into_iter().partition(|(_, value)| value.is_some());
        let mut differences = Vec::new();
        for part in [present, absent] {
            let mut copies = stream::iter(part).map(|(key, value)| self.copy(key, value).boxed()).buffered(PARALLEL);
            while let Some(difference) = copies.try_next().await? {
                differences.extend(difference);
            }
        }
        Ok(differences)
    }

    /// Makes a value in Roster equal to that of Nacos. Returns why not.
    async fn copy(&self, key: CommittedKey, theirs: Option<CommittedValue>) -> Result<Option<String>, BridgeError> {
        let difference = |why: &dyn std::fmt::Display| Ok(Some(format!("{} {why}", describe(&key))));
        let state = self.task.group.state()?;
        if theirs.as_ref().and_then(digest).is_some() {
            self.seen.lock().insert(key.clone());
        }
        let copy = match plan_copy(&state, &key, theirs, self.migration.overwrite, copied_at(self.wall())) {
            Ok(Some(copy)) => copy,
            Ok(None) => return Ok(None),
            Err(conflict) => return difference(&conflict),
        };
        let is_removal = copy.digest.is_none();
        if is_removal && copy.change.is_some() {
            if !self.is_deleted(&state, &key) {
                return difference(&"is missing in Nacos, which may have lost it; it stays in Roster");
            }
            self.nacos.check().await?;
        }
        let checked =
            copy.change.clone().filter(|change| matches!(change, Proposal::Config(_) | Proposal::Instance(_)));
        if let Some(Err(NodeError::Registry(why))) =
            checked.map(|change| self.task.runtime().handle(Input::Validate(Box::new(change))))
        {
            return difference(&format_args!("cannot move: {why}"));
        } else if self.is_dry {
            return Ok(None);
        }
        if let CommittedKey::Config(config, gray) = &key
            && gray.is_empty()
            && copy.expected.is_none()
            && state.copied(&key).is_none()
        {
            for former in self.nacos.server.history(config).await? {
                self.task.propose(OriginOperation::Archive(Box::new(former))).await?;
            }
        }
        match self.task.propose(OriginOperation::Copy(Box::new(copy))).await {
            Err(GroupError::Rejected(NodeError::Registry(why))) => {
                return difference(&format_args!("cannot move: {why}"));
            }
            proposed => proposed?,
        }
        self.task.imports.increment(1);
        if is_removal {
            self.seen.lock().remove(&key);
        }
        Ok(None)
    }

    /// Whether somebody has deleted a value that Nacos lacks. If that was not seen, Nacos must still have 90% of the copied values
    /// of this kind. Otherwise it may have lost its database. A new one is not empty: it has an admin, and clients publish again.
    fn is_deleted(&self, state: &State, key: &CommittedKey) -> bool {
        let (now, seen, mut intact) = (self.task.now(), self.seen.lock(), self.intact.lock());
        if seen.contains(key) || now < self.began + self.migration.hold {
            return seen.contains(key);
        }
        let is_alike = |other: &CommittedKey| discriminant(other) == discriminant(key);
        intact.retain(|(_, at, _)| now.since(*at) < 1_000);
        if let Some((.., answer)) = intact.iter().find(|(other, ..)| is_alike(other)) {
            return *answer;
        }
        let votes = state
            .copied_keys(None)
            .filter(|other| is_alike(other))
            .map(|other| if seen.contains(other) { 1 } else { -9 });
        let answer = votes.sum::<i64>() >= 0;
        intact.push((key.clone(), now, answer));
        answer
    }
}
