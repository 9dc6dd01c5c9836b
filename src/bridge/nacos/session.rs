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
        copy::{CopyConflict, digest, plan_copy},
    },
    node::{Input, NodeError},
    registry::address,
    state_machine::State,
};
use roster_model::{
    Audience, CommittedKey, CommittedValue, Config, ConfigKey, DEFAULT_NAMESPACE, FIRST_ADMIN,
    Instance, Migration, Millis, Origin, OriginOperation, ParamName, Proposal, ServiceKey, Tick,
    User, ValueCopy, check_param,
};

use super::accounts::is_factory_password;
use crate::{
    blocker::{BlockerKind, Difference},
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
type Differences = Result<Vec<Difference>, BridgeError>;

/// In the error of a Nacos that cannot read betas.
const NO_BETAS: &str = "query beta data error";
/// The database of Nacos counts as intact if it still has this percentage of the copied values of a
/// kind.
const INTACT_PERCENT: usize = 90;
/// How long that verdict is cached, because it takes a scan of all copied keys.
const INTACT_CACHE_MILLIS: Millis = 1_000;

/// What a session does with a value that can be copied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionMode {
    /// The session copies the value.
    Follow,
    /// The session skips the value. This shows what a migration could not copy.
    Preview,
    /// The session reports the value as a difference. This shows what would be lost if the
    /// migration ended now.
    Compare,
}

/// A migration, as long as one connection lives.
pub(super) struct MigrationSession<'a> {
    pub(super) task: &'a BridgeTask,
    pub(super) migration: &'a Migration,
    pub(super) nacos: NacosConnection,
    mode: SessionMode,
    began: Tick,
    /// The namespaces in which clients of Nacos 3 have instances.
    pub(super) namespaces: Mutex<BTreeSet<CompactString>>,
    /// The persistent values that Nacos has shown in this session, and still has.
    pub(super) seen: Mutex<BTreeSet<CommittedKey>>,
    /// The last answer of [`MigrationSession::is_deleted`] for a kind of value, with its time.
    intact: Mutex<Vec<(CommittedKey, Tick, bool)>>,
    /// The gray releases of each config. Its history is read again only after a notice.
    gray_names: Mutex<BTreeMap<ConfigKey, Vec<CompactString>>>,
    /// The last password hash of the preset admin, and whether it is that of the factory password.
    admin_hash: Mutex<(CompactString, bool)>,
}

/// Names a value in the text of a difference. The service or config is left out, because the report
/// puts it in front.
fn describe(key: &CommittedKey) -> String {
    match key {
        CommittedKey::Service(_) => "the definition".to_owned(),
        CommittedKey::Cluster(_, name) => format!("cluster {name}"),
        CommittedKey::Instance(_, ip, port) => format!("persistent instance {ip}:{port}"),
        CommittedKey::Namespace(id) => format!("namespace {id}"),
        CommittedKey::User(name) => format!("user {name}"),
        CommittedKey::RoleMember(member) => format!("role {} of user {}", member.role, member.user),
        CommittedKey::Permission(one) => {
            format!("permission {} of role {}", one.resource.as_str(), one.role)
        }
        CommittedKey::Config(_, gray) if !gray.is_empty() => format!("its {gray}"),
        _ => "it".to_owned(),
    }
}

impl SourceItem {
    /// Turns the error of reading or copying this item into a difference. The kind of item decides
    /// which blocker the difference causes.
    pub(super) fn unreadable(&self, error: &BridgeError) -> Difference {
        let kind = match self {
            // Either side may have a value that the other lacks, so this also blocks `abort`.
            Self::Config(_) | Self::Service(_) => BlockerKind::UncheckedData,
            Self::Accounts => BlockerKind::Accounts,
            Self::Namespaces => BlockerKind::NotCopied,
        };
        kind.because(error)
    }
}

/// Turns messages into differences that cause the blocker `not-copied`.
fn not_copied(faults: Vec<String>) -> Vec<Difference> {
    faults
        .into_iter()
        .map(|fault| BlockerKind::NotCopied.because(fault))
        .collect()
}

impl<'a> MigrationSession<'a> {
    pub(super) fn new(
        task: &'a BridgeTask,
        migration: &'a Migration,
        nacos: NacosConnection,
        mode: SessionMode,
    ) -> Self {
        Self {
            task,
            migration,
            nacos,
            mode,
            began: task.now(),
            namespaces: Mutex::default(),
            seen: Mutex::default(),
            intact: Mutex::default(),
            gray_names: Mutex::default(),
            admin_hash: Mutex::default(),
        }
    }

    /// The current time in milliseconds since 1970.
    fn wall(&self) -> Millis {
        self.task.runtime().clock().now().wall
    }

    /// Whether `switch-config` has made Roster the owner of the configs, so that they are copied to
    /// Nacos.
    pub(super) fn is_switched(&self) -> bool {
        self.task.latest(|origin| origin.configs_switched) == Some(true)
    }

    /// Asks Nacos 3 in which namespaces the clients with these ids have instances, and adds those
    /// to `namespaces`.
    pub(super) async fn scan_clients(&self, clients: Vec<String>) -> Result<(), BridgeError> {
        let scan = |client: String| async move {
            let found = self.nacos.server.namespaces_of(&client).await?;
            self.namespaces.lock().extend(found);
            Ok(())
        };
        stream::iter(clients)
            .map(scan)
            .buffer_unordered(PARALLEL)
            .try_collect()
            .await
    }

    /// The services and configs that Roster has, has copied, or has subscribers for. They are read
    /// from Nacos one by one, because its lists may lack them.
    pub(super) fn own_items(&self) -> Vec<SourceItem> {
        let task = self.task;
        let services = task
            .views()
            .services(None)
            .filter(|service| !service.key.name.trim().is_empty());
        let mut all: Vec<_> = services
            .map(|service| SourceItem::Service(service.key.clone()))
            .collect();
        if let Ok(configs) = task.runtime().reader().committed_configs() {
            all.extend(configs.keys().cloned().map(SourceItem::Config));
        }
        if let Ok(state) = task.group.state() {
            let copied =
                state.copied_keys(Some(CommittedKey::Config(ConfigKey::default(), "".into())));
            all.extend(copied.map_while(|key| {
                if let CommittedKey::Config(key, _) = key {
                    Some(SourceItem::Config(key.clone()))
                } else {
                    None
                }
            }));
        }
        all
    }

    /// Lists all items of Nacos in all known namespaces. Records as differences the names that
    /// Roster cannot accept, and what the lists may have left out.
    pub(super) async fn list(&self) -> Result<SourceListing, BridgeError> {
        let server = &self.nacos.server;
        let mut faults = Vec::new();
        let mut namespaces = self.namespaces.lock().clone();
        namespaces.extend(
            server
                .created_namespaces()
                .await?
                .into_iter()
                .map(|one| one.id),
        );
        namespaces.extend(
            server
                .used_namespaces()
                .await?
                .into_iter()
                .chain([DEFAULT_NAMESPACE.into()]),
        );
        if namespaces.remove("") {
            let why = "some clients register with an empty namespace, which Nacos does not list; \
                       give them `public`";
            faults.push(BlockerKind::NotCopied.because(why));
        }
        // Only an admin of Nacos finds the configs of all namespaces at once.
        let mut configs = match server.configs("*", &mut faults).await {
            Err(error @ (BridgeError::Denied(_) | BridgeError::Refused { code: 400, .. })) => {
                faults.push(BlockerKind::UncheckedData.because(format_args!(
                    "configs in namespaces that nobody created may be missing; log in as an admin \
                     of Nacos: {error}"
                )));
                BTreeMap::new()
            }
            all => all?,
        };
        let has_all = !configs.is_empty();
        let mut listing = SourceListing::from([(SourceItem::Namespaces, None)]);
        if !self.migration.skip_users {
            listing.insert(SourceItem::Accounts, None);
        }
        for namespace in namespaces {
            if let Err(error) = check_param(ParamName::Namespace, &namespace) {
                let why = format!("the namespace {namespace:.128} cannot move: {error}");
                faults.push(BlockerKind::NotCopied.because(why));
                continue;
            }
            for (key, counts) in server.services(&namespace, &mut faults).await? {
                listing.insert(
                    SourceItem::Service(Arc::new(key)),
                    Some(ItemSummary {
                        counts,
                        ..ItemSummary::default()
                    }),
                );
            }
            if !has_all {
                configs.extend(server.configs(&namespace, &mut faults).await?);
            }
        }
        listing.extend(configs.into_iter().map(|(key, md5)| {
            (
                SourceItem::Config(key),
                Some(ItemSummary {
                    md5,
                    counts: (0, 0),
                }),
            )
        }));
        self.task.record("names", faults);
        self.task.record("version", server.blind_spots());
        Ok(listing)
    }

    /// Reads an item from Nacos and, in the mode `Follow`, makes both sides equal. Returns the
    /// remaining differences.
    ///
    /// `counts` come from the list of services, and `changed` is when a change of the item was
    /// announced. For a service, `digest` is set to the hash of the instances that were read.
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
            SourceItem::Config(key) => self.config(key, changed.is_some()).await,
            SourceItem::Service(key) => {
                let mut service = self.nacos.server.service(key, counts).await?;
                *digest = Some(service.digest);
                let notes = [
                    self.stray_marks(key, &service.ephemeral),
                    self.disabled(&service.ephemeral),
                ]
                .concat();
                let update = ImportedService {
                    key: key.clone(),
                    instances: std::mem::take(&mut service.ephemeral),
                    removed: None,
                };
                if self.mode != SessionMode::Follow {
                    self.task.importer.lock().update(self.began, update);
                } else {
                    if !self.task.importer.lock().dropped_by(&update).is_empty() {
                        self.nacos.check().await?;
                    }
                    self.task.import(update).await;
                }
                if let Some(since) = changed {
                    self.task.status.lock().delay = Some(self.task.now().since(since));
                }
                Ok(self
                    .copy_persistent_data(key, service)
                    .await?
                    .into_iter()
                    .chain(notes.into_iter().map(Difference::note))
                    .collect())
            }
        }
    }

    /// Returns a warning for each disabled instance in `listed`, except those exported by this
    /// cluster. If an operator disabled it, which Nacos does not tell, it gets traffic again when
    /// its application moves to Roster.
    fn disabled(&self, listed: &[Instance]) -> Vec<String> {
        let theirs = listed.iter().filter(|one| {
            !one.enabled && one.metadata.get(Origin::LABEL) != Some(&*self.task.origin.mark)
        });
        let warning = "is disabled in Nacos; if an operator did that, it gets traffic as soon as \
                       its application moves";
        theirs
            .map(|one| format!("the instance {} {warning}", address(one).host_port()))
            .collect()
    }

    /// Returns a warning for each instance in `listed` that has the origin label of this cluster,
    /// although Roster has no instance at its address. Such an instance is not imported. It happens
    /// because the console of Nacos stores all metadata of an instance that somebody edits, and the
    /// next owner of the address inherits them.
    fn stray_marks(&self, key: &ServiceKey, listed: &[Instance]) -> Vec<String> {
        let mark = &*self.task.origin.mark;
        let marked = listed
            .iter()
            .filter(|one| one.metadata.get(Origin::LABEL) == Some(mark));
        let mut marked: BTreeSet<_> = marked.map(address).collect();
        if let Some(service) = self.task.views().find(key).filter(|_| !marked.is_empty()) {
            for (_, one) in service.view().visible() {
                marked.remove(&address(&one));
            }
        }
        let advice = "has Roster's mark, so it is not imported; if this stays, remove its \
                      roster.origin in Nacos";
        marked
            .iter()
            .map(|at| format!("the instance {} {advice}", at.host_port()))
            .collect()
    }

    /// Copies the settings, clusters and persistent instances of a service from Nacos. Returns what
    /// could not be copied, and the persistent instances that only Roster has.
    async fn copy_persistent_data(&self, key: &ServiceKey, theirs: SourceService) -> Differences {
        let SourceService {
            settings,
            clusters,
            persistent,
            faults,
            ..
        } = theirs;
        let mut faults = not_copied(faults);
        let own = self
            .task
            .views()
            .find(key)
            .map(|service| service.view())
            .filter(|view| view.listed);
        let settings = settings.map(|(ephemeral, metadata)| {
            let ephemeral = own
                .as_ref()
                .filter(|view| view.instances > 0)
                .map_or(ephemeral, |view| view.ephemeral);
            CommittedValue::Service {
                service: key.clone(),
                ephemeral,
                metadata,
            }
        });
        let clusters = clusters
            .into_iter()
            .map(|(cluster, metadata)| CommittedValue::Cluster {
                service: key.clone(),
                cluster,
                metadata,
            });
        // Settings come first, because they say how instances are probed.
        for value in settings.into_iter().chain(clusters).collect::<Vec<_>>() {
            faults.extend(self.copy(value.key(), Some(value)).await?);
        }
        let instances = persistent.into_iter().map(|one| CommittedValue::Instance {
            service: key.clone(),
            instance: Box::new(one),
        });
        faults.extend(
            self.copy_all(
                CommittedKey::Instance(key.clone(), "".into(), 0),
                instances.collect(),
            )
            .await?,
        );
        if let Some(view) = own.filter(|view| !view.ephemeral) {
            let state = self.task.group.state()?;
            let seen = self.seen.lock();
            let all = view
                .visible()
                .map(|(_, one)| CommittedKey::Instance(key.clone(), one.ip.clone(), one.port));
            let only_here = all.filter(|key| {
                !seen.contains(key) && state.copied(key).is_none() && state.get(key).is_some()
            });
            faults.extend(only_here.map(|key| {
                BlockerKind::RosterData.because(format!(
                    "{} is only in Roster; register it in Nacos too",
                    describe(&key)
                ))
            }));
        }
        Ok(faults)
    }

    /// Whether `user` is the preset admin of Nacos with its publicly known password, and so must
    /// not be copied. The result is cached, because bcrypt is slow.
    async fn has_factory_password(&self, user: &User) -> bool {
        if user.name != FIRST_ADMIN {
            return false;
        }
        if self.admin_hash.lock().0 != user.password {
            let is_factory = is_factory_password(user.password.clone()).await;
            *self.admin_hash.lock() = (user.password.clone(), is_factory);
        }
        self.admin_hash.lock().1
    }

    /// Copies users, roles and permissions, and returns what was left out. Roles are copied only
    /// for copied users, and permissions only for their roles.
    async fn accounts(&self) -> Differences {
        let mut values = Vec::new();
        let mut differences = Vec::new();
        for one in self.nacos.server.accounts().await? {
            match one {
                Ok(CommittedValue::User(user)) if self.has_factory_password(&user).await => {
                    let advice = "is not copied, because it has the factory password; set \
                                  ROSTER_ADMIN_PASSWORD, or change it in Nacos";
                    differences.push(Difference::note(format!("user {} {advice}", user.name)));
                }
                Ok(value) => values.push(value),
                Err(fault) => differences.push(BlockerKind::Accounts.because(fault)),
            }
        }
        let users: Vec<_> = values
            .extract_if(.., |value| matches!(value, CommittedValue::User(_)))
            .collect();
        differences.extend(self.copy_all(CommittedKey::User("".into()), users).await?);
        // A user of Roster with the same name may be somebody else, and must not get these roles.
        let state = self.task.group.state()?;
        values.retain(|value| match value {
            CommittedValue::RoleMember(member) => {
                self.mode == SessionMode::Preview
                    || state
                        .copied(&CommittedKey::User(member.user.clone()))
                        .is_some()
            }
            _ => true,
        });
        let (roles, mut permissions): (Vec<_>, Vec<_>) = values
            .into_iter()
            .partition(|one| matches!(one, CommittedValue::RoleMember(_)));
        let names = roles.iter().filter_map(|one| {
            if let CommittedValue::RoleMember(member) = one {
                Some(member.role.clone())
            } else {
                None
            }
        });
        let names: BTreeSet<_> = names.collect();
        let unused = permissions.extract_if(
            ..,
            |one| matches!(one, CommittedValue::Permission(one) if !names.contains(&one.role)),
        );
        differences.extend(unused.map(|one| {
            Difference::note(format!(
                "{} is not copied, because no copied user has that role",
                describe(&one.key())
            ))
        }));
        differences.extend(
            self.copy_all(CommittedKey::RoleMember(Default::default()), roles)
                .await?,
        );
        differences.extend(
            self.copy_all(CommittedKey::Permission(Default::default()), permissions)
                .await?,
        );
        Ok(differences)
    }

    /// Synchronizes a config and its beta: from Nacos before `switch-config`, and to Nacos after
    /// it. Returns the remaining differences. If a change `was_announced`, the names of the gray
    /// releases are read again.
    async fn config(&self, key: &ConfigKey, was_announced: bool) -> Differences {
        let mut normal = self.nacos.config(key, self.wall()).await?;
        let exists = normal.is_some();
        let mut differences = Vec::new();
        let mut has_read_beta = true;
        for gray in ["", Audience::BETA] {
            let name = CommittedKey::Config(key.clone(), gray.into());
            let state = self.task.group.state()?;
            let is_exported =
                self.is_switched() && (state.copied(&name).is_some() || state.get(&name).is_some());
            let theirs = match gray {
                "" => normal.take(),
                _ if exists || is_exported => match self.nacos.beta(key, self.wall()).await {
                    Err(BridgeError::Refused { message, .. }) if message.contains(NO_BETAS) => {
                        let why = "Nacos fails the query for betas, as a cluster with embedded \
                                   storage does, so they are not copied";
                        self.task.record(
                            "betas",
                            vec![BlockerKind::UncheckedGrayReleases.because(why)],
                        );

                        has_read_beta = false;
                        continue;
                    }
                    beta => beta?,
                },
                // Nacos keeps the beta of a deleted config, but serves it to nobody.
                _ => None,
            };
            if self.is_switched() {
                differences.extend(self.export_config(key, gray, theirs).await?);
            } else if theirs.is_none()
                && state.copied(&name).is_none()
                && state.get(&name).is_some()
            {
                let why = format!(
                    "{} is only in Roster; it is copied to Nacos after switch-config",
                    describe(&name)
                );
                differences.push(BlockerKind::RosterConfigs.because(why));
            } else if differences.is_empty() {
                differences.extend(
                    self.copy(
                        name,
                        theirs.map(|config| CommittedValue::Config(Box::new(config))),
                    )
                    .await?,
                );
            } else {
                // The beta waits for its config, whose difference does not block `finish` if only
                // Roster changed it.
                let theirs =
                    theirs.and_then(|config| digest(&CommittedValue::Config(Box::new(config))));
                if theirs != state.copied(&name)
                    && theirs != state.get(&name).as_ref().and_then(digest)
                {
                    let why = "its beta has changed in Nacos, and is not copied while the config \
                               itself differs; make the config equal on both sides";
                    differences.push(BlockerKind::GrayReleases.because(why));
                }
            }
        }
        if was_announced || !exists {
            self.gray_names.lock().remove(key);
        }
        if exists {
            let uncopied = self.uncopied_gray_releases(key, has_read_beta).await;
            differences.extend(
                uncopied.unwrap_or_else(|error| {
                    vec![BlockerKind::UncheckedGrayReleases.because(error)]
                }),
            );
        }
        Ok(differences)
    }

    /// Returns a difference for each gray release of a config that only one side has, or whose
    /// content for a tag differs. Skips the beta if `has_read_beta`, because the bridge then copies
    /// it. Caches the names read from Nacos.
    async fn uncopied_gray_releases(&self, key: &ConfigKey, has_read_beta: bool) -> Differences {
        let known = self.gray_names.lock().get(key).cloned();
        let theirs = match known {
            Some(names) => names,
            None => self.nacos.server.gray_names(key).await?,
        };
        self.gray_names.lock().insert(key.clone(), theirs.clone());
        let configs = self
            .task
            .runtime()
            .reader()
            .committed_configs()
            .map_err(GroupError::from)?;
        let mut differences = Vec::new();
        for name in theirs
            .iter()
            .filter(|name| !has_read_beta || *name != Audience::BETA)
        {
            let is_repeated = match configs.get(key, name) {
                Some(Config {
                    audience: Audience::Tag(tag),
                    md5,
                    ..
                }) => self.nacos.tag_md5(key, tag).await?.as_deref() == Some(md5),
                own => own.is_some(),
            };
            if !is_repeated {
                let advice = "stop it in Nacos, or repeat its content with `roster config set` \
                              and --tag or --beta-ips";
                differences.push(BlockerKind::GrayReleases.because(format_args!(
                    "its gray release {name} cannot move; {advice}"
                )));
            }
        }
        for name in configs
            .gray_releases(key)
            .map(|gray| gray.audience.gray_name())
        {
            if !theirs.contains(&name) && (!has_read_beta || name != Audience::BETA) {
                differences.push(
                    BlockerKind::RosterData
                        .because(format_args!("its gray release {name} is only in Roster")),
                );
            }
        }
        Ok(differences)
    }

    /// After `switch-config`: writes a config (or its beta, named by `gray`) to Nacos if it was
    /// changed in Roster, or if Nacos has lost it. `theirs` is the version in Nacos. A change made
    /// only in Nacos is reported, not overwritten.
    async fn export_config(
        &self,
        config: &ConfigKey,
        gray: &str,
        theirs: Option<Config>,
    ) -> Differences {
        let key = CommittedKey::Config(config.clone(), gray.into());
        let theirs = theirs.and_then(|config| digest(&CommittedValue::Config(Box::new(config))));
        if self.task.group.state()?.get(&key).as_ref().and_then(digest) != theirs {
            // A node that is behind must not write an old text.
            self.task.group.catch_up().await?;
        }
        let state = self.task.group.state()?;
        let ours = state.get(&key);
        let base = state.copied(&key);
        let own = ours.as_ref().and_then(digest);
        if own != theirs {
            let is_changed_there = theirs != base && theirs.is_some();
            let may_write =
                self.is_switched() && !self.migration.read_only && self.mode == SessionMode::Follow;
            if !may_write || (is_changed_there && own == base) {
                let it = describe(&key);
                let mut differences = Vec::new();
                if is_changed_there {
                    let advice =
                        "`switch-config --back` brings it along, or make the change in Roster";
                    differences.push(BlockerKind::Configs.because(format_args!(
                        "{it} was changed in Nacos after switch-config; {advice}"
                    )));
                }
                if own != base || theirs.is_none() {
                    differences.push(
                        BlockerKind::RosterConfigs
                            .because(format_args!("{it} is not copied to Nacos")),
                    );
                }
                return Ok(differences);
            }
            self.nacos.server.require_writable()?;
            match ours {
                Some(CommittedValue::Config(config)) => self.nacos.publish(&config).await?,
                _ => self.nacos.remove(config, gray).await?,
            }
            self.task.exports.increment(1);
        }
        if own != base && self.mode == SessionMode::Follow {
            self.task
                .propose(OriginOperation::Copy(Box::new(ValueCopy {
                    key,
                    expected: None,
                    change: None,
                    digest: own,
                })))
                .await?;
        }
        Ok(Vec::new())
    }

    /// Copies `values`, which are all that Nacos has of one kind and service, and then removes
    /// earlier copies that are not among them. `first` is the lowest possible key of that kind and
    /// service. Writes only in the mode `Follow`, and returns what could not be made equal.
    async fn copy_all(&self, first: CommittedKey, values: Vec<CommittedValue>) -> Differences {
        let state = self.task.group.state()?;
        let is_alike = |key: &&CommittedKey| {
            discriminant(*key) == discriminant(&first) && key.service() == first.service()
        };
        let mut all: BTreeMap<_, _> = state
            .copied_keys(Some(first.clone()))
            .take_while(is_alike)
            .map(|key| (key.clone(), None))
            .collect();
        all.extend(values.into_iter().map(|value| (value.key(), Some(value))));
        // New instances come before old ones go.
        let (present, absent): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(_, value)| value.is_some());
        let mut differences = Vec::new();
        for part in [present, absent] {
            let mut copies = stream::iter(part)
                .map(|(key, value)| self.copy(key, value).boxed())
                .buffered(PARALLEL);
            while let Some(difference) = copies.try_next().await? {
                differences.extend(difference);
            }
        }
        Ok(differences)
    }

    /// Makes one persistent value in Roster equal to `theirs`, which is None if Nacos lacks the
    /// value. Writes only in the mode `Follow`. Returns a difference if the value cannot be copied,
    /// for example because it was changed in Roster. The first copy of a config also brings its
    /// history. A value that Nacos lacks is removed only if it seems deleted on purpose, not lost.
    async fn copy(
        &self,
        key: CommittedKey,
        theirs: Option<CommittedValue>,
    ) -> Result<Option<Difference>, BridgeError> {
        let kind = match key {
            CommittedKey::Config(..) => BlockerKind::Configs,
            CommittedKey::User(_) | CommittedKey::RoleMember(_) | CommittedKey::Permission(_) => {
                BlockerKind::Accounts
            }
            _ => BlockerKind::NotCopied,
        };
        let difference = |why: &dyn std::fmt::Display| {
            Ok(Some(kind.because(format_args!("{} {why}", describe(&key)))))
        };
        let state = self.task.group.state()?;
        let their_digest = theirs.as_ref().and_then(digest);
        if their_digest.is_some() {
            self.seen.lock().insert(key.clone());
        }
        let copy = match plan_copy(
            &state,
            &key,
            theirs,
            self.migration.overwrite,
            copied_at(self.wall()),
        ) {
            Ok(Some(copy)) => copy,
            Ok(None) => return Ok(None),
            Err(admin @ CopyConflict::Admin) => {
                return Ok(Some(Difference::note(format!(
                    "{} {admin}",
                    describe(&key)
                ))));
            }
            Err(_) if kind == BlockerKind::Configs && their_digest == state.copied(&key) => {
                let why = format!(
                    "{} was changed in Roster; that is copied to Nacos after switch-config",
                    describe(&key)
                );
                return Ok(Some(BlockerKind::RosterConfigs.because(why)));
            }
            Err(conflict) => return difference(&conflict),
        };
        let is_removal = copy.digest.is_none();
        if is_removal && copy.change.is_some() {
            if !self.is_deleted(&state, &key) {
                return difference(
                    &"is missing in Nacos, which may have lost it; it stays in Roster",
                );
            }
            self.nacos.check().await?;
        }
        let checked = copy
            .change
            .clone()
            .filter(|change| matches!(change, Proposal::Config(_) | Proposal::Instance(_)));
        if let Some(Err(NodeError::Registry(why))) = checked.map(|change| {
            self.task
                .runtime()
                .handle(Input::Validate(Box::new(change)))
        }) {
            return difference(&format_args!("cannot move: {why}"));
        } else if self.mode == SessionMode::Compare && copy.change.is_some() {
            return difference(&"is not copied yet");
        } else if self.mode != SessionMode::Follow {
            return Ok(None);
        }
        if let CommittedKey::Config(config, gray) = &key
            && gray.is_empty()
            && copy.expected.is_none()
            && state.copied(&key).is_none()
        {
            for former in self.nacos.server.history(config).await? {
                self.task
                    .propose(OriginOperation::Archive(Box::new(former)))
                    .await?;
            }
        }
        match self
            .task
            .propose(OriginOperation::Copy(Box::new(copy)))
            .await
        {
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

    /// Whether a value that Nacos lacks was deleted on purpose, rather than lost with the database
    /// of Nacos.
    ///
    /// True if this session has seen the value before. Otherwise the hold time must be over, and
    /// Nacos must still have [`INTACT_PERCENT`] of the copied values of this kind. A test for an
    /// empty database would not do: a new database has an admin, and clients publish again.
    fn is_deleted(&self, state: &State, key: &CommittedKey) -> bool {
        let now = self.task.now();
        let seen = self.seen.lock();
        let mut intact = self.intact.lock();
        if seen.contains(key) || now < self.began + self.migration.hold {
            return seen.contains(key);
        }
        let is_alike = |other: &CommittedKey| discriminant(other) == discriminant(key);
        intact.retain(|(_, at, _)| now.since(*at) < INTACT_CACHE_MILLIS);
        if let Some((.., answer)) = intact.iter().find(|(other, ..)| is_alike(other)) {
            return *answer;
        }
        let mut copied = 0;
        let mut still_in_nacos = 0;
        for other in state.copied_keys(None).filter(|other| is_alike(other)) {
            copied += 1;
            still_in_nacos += usize::from(seen.contains(other));
        }
        let answer = still_in_nacos * 100 >= copied * INTACT_PERCENT;
        intact.push((key.clone(), now, answer));
        answer
    }
}
