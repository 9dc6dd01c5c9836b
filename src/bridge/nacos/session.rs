//! Compares Nacos with Roster over one connection, item by item, and copies what differs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    mem::{Discriminant, discriminant},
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
    registry::{ServiceView, address},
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
    /// The recent answers of [`MigrationSession::is_intact`].
    intact: Mutex<Vec<IntactVerdict>>,
    /// The gray releases of each config. Its history is read again only after a notice.
    gray_names: Mutex<BTreeMap<ConfigKey, Vec<CompactString>>>,
    /// The last password hash of the preset admin, and whether it is that of the factory password.
    admin_hash: Mutex<(CompactString, bool)>,
}

/// Whether Nacos still had most of the copied values of one kind.
struct IntactVerdict {
    kind: Discriminant<CommittedKey>,
    at: Tick,
    is_intact: bool,
}

/// The digests of a value in a three-way comparison. None means that the value does not exist.
struct ValueDigests {
    /// In Roster.
    ours: Option<u64>,
    /// In Nacos.
    theirs: Option<u64>,
    /// When the value was last copied, in either direction.
    base: Option<u64>,
}

impl ValueDigests {
    fn new(state: &State, key: &CommittedKey, theirs: Option<u64>) -> Self {
        Self {
            ours: state.get(key).as_ref().and_then(digest),
            theirs,
            base: state.copied(key),
        }
    }

    fn is_changed_in_roster(&self) -> bool {
        self.ours != self.base
    }

    /// A value that Nacos lacks does not count as changed, because Nacos may have lost it.
    fn is_changed_in_nacos(&self) -> bool {
        self.theirs.is_some() && self.theirs != self.base
    }

    /// The differences of a config that is not written to Nacos, although the sides differ.
    fn explain_unexported(&self, key: &CommittedKey) -> Vec<Difference> {
        let name = describe(key);
        let mut differences = Vec::new();
        if self.is_changed_in_nacos() {
            let advice = "`switch-config --back` brings it along, or make the change in Roster";
            let why = format!("{name} was changed in Nacos after switch-config; {advice}");
            differences.push(BlockerKind::Configs.because(why));
        }
        if self.is_changed_in_roster() || self.theirs.is_none() {
            let why = format!("{name} is not copied to Nacos");
            differences.push(BlockerKind::RosterConfigs.because(why));
        }
        differences
    }
}

/// Whether Roster has a value that was never copied in either direction.
fn is_native(state: &State, key: &CommittedKey) -> bool {
    state.copied(key).is_none() && state.get(key).is_some()
}

/// The difference that a value is not copied. `why` continues a sentence about the value.
fn report_uncopied(key: &CommittedKey, why: &dyn Display) -> Difference {
    let kind = match key {
        CommittedKey::Config(..) => BlockerKind::Configs,
        CommittedKey::User(_) | CommittedKey::RoleMember(_) | CommittedKey::Permission(_) => {
            BlockerKind::Accounts
        }
        _ => BlockerKind::NotCopied,
    };
    kind.because(format_args!("{} {why}", describe(key)))
}

/// The difference that a value is not copied, because that would overwrite one of Roster.
fn report_conflict(
    state: &State,
    key: &CommittedKey,
    their_digest: Option<u64>,
    conflict: &CopyConflict,
) -> Difference {
    let name = describe(key);
    if let CopyConflict::Admin = conflict {
        return Difference::note(format!("{name} {conflict}"));
    }

    let is_unchanged_in_nacos = their_digest == state.copied(key);
    if matches!(key, CommittedKey::Config(..)) && is_unchanged_in_nacos {
        let why =
            format!("{name} was changed in Roster; that is copied to Nacos after switch-config");
        return BlockerKind::RosterConfigs.because(why);
    }
    report_uncopied(key, conflict)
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
        CommittedKey::Permission(permission) => {
            format!(
                "permission {} of role {}",
                permission.resource.as_str(),
                permission.role
            )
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
            let namespaces = self.nacos.server.namespaces_of(&client).await?;
            self.namespaces.lock().extend(namespaces);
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
        let mut items = Vec::new();
        for service in task.views().services(None) {
            if !service.key.name.trim().is_empty() {
                items.push(SourceItem::Service(service.key.clone()));
            }
        }
        if let Ok(configs) = task.runtime().reader().committed_configs() {
            items.extend(configs.keys().cloned().map(SourceItem::Config));
        }

        // Configs that were copied once, even if Roster has removed them since.
        if let Ok(state) = task.group.state() {
            let first_config = CommittedKey::Config(ConfigKey::default(), "".into());
            for key in state.copied_keys(Some(first_config)) {
                let CommittedKey::Config(config, _) = key else {
                    break;
                };
                items.push(SourceItem::Config(config.clone()));
            }
        }
        items
    }

    /// Lists all items of Nacos in all known namespaces. Records as differences the names that
    /// Roster cannot accept, and what the lists may have left out.
    pub(super) async fn list(&self) -> Result<SourceListing, BridgeError> {
        let server = &self.nacos.server;
        let mut faults = Vec::new();
        let namespaces = self.list_namespaces(&mut faults).await?;
        let mut configs = self.list_all_configs(&mut faults).await?;
        // Without the list of all configs, which needs an admin, each namespace is listed below.
        let has_all_configs = !configs.is_empty();

        let mut listing = SourceListing::new();
        listing.insert(SourceItem::Namespaces, None);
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
                let summary = ItemSummary {
                    counts,
                    ..ItemSummary::default()
                };
                listing.insert(SourceItem::Service(Arc::new(key)), Some(summary));
            }
            if !has_all_configs {
                configs.extend(server.configs(&namespace, &mut faults).await?);
            }
        }

        for (key, md5) in configs {
            let summary = ItemSummary {
                md5,
                ..ItemSummary::default()
            };
            listing.insert(SourceItem::Config(key), Some(summary));
        }

        self.task.record("names", faults);
        self.task.record("version", server.blind_spots());
        Ok(listing)
    }

    /// The namespaces of Nacos that were created or are in use.
    async fn list_namespaces(
        &self,
        faults: &mut Vec<Difference>,
    ) -> Result<BTreeSet<CompactString>, BridgeError> {
        let server = &self.nacos.server;
        let mut namespaces = self.namespaces.lock().clone();
        for namespace in server.created_namespaces().await? {
            namespaces.insert(namespace.id);
        }
        namespaces.extend(server.used_namespaces().await?);
        namespaces.insert(DEFAULT_NAMESPACE.into());

        if namespaces.remove("") {
            let why = "some clients register with an empty namespace, which Nacos does not list; \
                       give them `public`";
            faults.push(BlockerKind::NotCopied.because(why));
        }
        Ok(namespaces)
    }

    /// Lists the configs of all namespaces at once, with their MD5. Only an admin of Nacos may do
    /// that. For other users the result is empty, and a fault says so.
    async fn list_all_configs(
        &self,
        faults: &mut Vec<Difference>,
    ) -> Result<BTreeMap<ConfigKey, CompactString>, BridgeError> {
        match self.nacos.server.configs("*", faults).await {
            Err(error @ (BridgeError::Denied(_) | BridgeError::Refused { code: 400, .. })) => {
                faults.push(BlockerKind::UncheckedData.because(format_args!(
                    "configs in namespaces that nobody created may be missing; log in as an admin \
                     of Nacos: {error}"
                )));
                Ok(BTreeMap::new())
            }
            configs => configs,
        }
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
            SourceItem::Namespaces => self.sync_namespaces().await,
            SourceItem::Accounts => self.sync_accounts().await,
            SourceItem::Config(key) => self.sync_config(key, changed.is_some()).await,
            SourceItem::Service(key) => {
                let service = self.nacos.server.service(key, counts).await?;
                *digest = Some(service.digest);
                self.sync_service(key, service, changed).await
            }
        }
    }

    /// Copies the created namespaces whose ids Roster accepts.
    async fn sync_namespaces(&self) -> Differences {
        let mut values = Vec::new();
        for namespace in self.nacos.server.created_namespaces().await? {
            if check_param(ParamName::Namespace, &namespace.id).is_ok() {
                values.push(CommittedValue::Namespace(namespace));
            }
        }
        self.copy_all(CommittedKey::Namespace("".into()), values)
            .await
    }

    /// Imports the ephemeral instances of a service that was read from Nacos, and copies the rest.
    async fn sync_service(
        &self,
        key: &Arc<ServiceKey>,
        mut service: SourceService,
        changed: Option<Tick>,
    ) -> Differences {
        let mut warnings = self.stray_mark_warnings(key, &service.ephemeral);
        warnings.extend(self.disabled_warnings(&service.ephemeral));

        let update = ImportedService {
            key: key.clone(),
            instances: std::mem::take(&mut service.ephemeral),
            removed: None,
        };
        if self.mode == SessionMode::Follow {
            // A Nacos that has restarted lists nothing. Rule that out before instances are removed.
            let drops_instances = !self.task.importer.lock().dropped_by(&update).is_empty();
            if drops_instances {
                self.nacos.check().await?;
            }
            self.task.import(update).await;
        } else {
            // The importer only counts the instances. Nobody applies its writes.
            self.task.importer.lock().update(self.began, update);
        }
        if let Some(since) = changed {
            self.task.status.lock().delay = Some(self.task.now().since(since));
        }

        let mut differences = self.copy_persistent_data(key, service).await?;
        differences.extend(warnings.into_iter().map(Difference::note));
        Ok(differences)
    }

    /// Returns a warning for each disabled instance in `listed`, except those exported by this
    /// cluster. If an operator disabled it, which Nacos does not tell, it gets traffic again when
    /// its application moves to Roster.
    fn disabled_warnings(&self, listed: &[Instance]) -> Vec<String> {
        let theirs = listed.iter().filter(|instance| {
            !instance.enabled
                && instance.metadata.get(Origin::LABEL) != Some(&*self.task.origin.mark)
        });
        let warning = "is disabled in Nacos; if an operator did that, it gets traffic as soon as \
                       its application moves";
        theirs
            .map(|instance| format!("the instance {} {warning}", address(instance).host_port()))
            .collect()
    }

    /// Returns a warning for each instance in `listed` that has the origin label of this cluster,
    /// although Roster has no instance at its address. Such an instance is not imported. It happens
    /// because the console of Nacos stores all metadata of an instance that somebody edits, and the
    /// next owner of the address inherits them.
    fn stray_mark_warnings(&self, key: &ServiceKey, listed: &[Instance]) -> Vec<String> {
        let mark = &*self.task.origin.mark;
        let mut marked = BTreeSet::new();
        for instance in listed {
            if instance.metadata.get(Origin::LABEL) == Some(mark) {
                marked.insert(address(instance));
            }
        }

        if !marked.is_empty()
            && let Some(service) = self.task.views().find(key)
        {
            for (_, instance) in service.view().visible() {
                marked.remove(&address(&instance));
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
        let mut differences = not_copied(theirs.faults);
        let ours = self
            .task
            .views()
            .find(key)
            .map(|service| service.view())
            .filter(|view| view.listed);

        // Settings come first, because they say how instances are probed.
        if let Some((is_ephemeral_in_nacos, metadata)) = theirs.settings {
            // A service with instances keeps its kind.
            let ephemeral = match &ours {
                Some(view) if view.instances > 0 => view.ephemeral,
                _ => is_ephemeral_in_nacos,
            };
            let value = CommittedValue::Service {
                service: key.clone(),
                ephemeral,
                metadata,
            };
            differences.extend(self.copy(value.key(), Some(value)).await?);
        }
        for (cluster, metadata) in theirs.clusters {
            let value = CommittedValue::Cluster {
                service: key.clone(),
                cluster,
                metadata,
            };
            differences.extend(self.copy(value.key(), Some(value)).await?);
        }

        let mut instances = Vec::new();
        for instance in theirs.persistent {
            instances.push(CommittedValue::Instance {
                service: key.clone(),
                instance: Box::new(instance),
            });
        }
        let first_instance = CommittedKey::Instance(key.clone(), "".into(), 0);
        differences.extend(self.copy_all(first_instance, instances).await?);

        if let Some(view) = ours
            && !view.ephemeral
        {
            differences.extend(self.instances_only_in_roster(key, &view)?);
        }
        Ok(differences)
    }

    /// Returns a difference for each persistent instance of a service that Nacos never had.
    fn instances_only_in_roster(&self, service: &ServiceKey, view: &ServiceView) -> Differences {
        let state = self.task.group.state()?;
        let seen = self.seen.lock();

        let mut differences = Vec::new();
        for (_, instance) in view.visible() {
            let key = CommittedKey::Instance(service.clone(), instance.ip.clone(), instance.port);
            if !seen.contains(&key) && is_native(&state, &key) {
                let name = describe(&key);
                let why = format!("{name} is only in Roster; register it in Nacos too");
                differences.push(BlockerKind::RosterData.because(why));
            }
        }
        Ok(differences)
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
    async fn sync_accounts(&self) -> Differences {
        let mut users = Vec::new();
        let mut grants = Vec::new();
        let mut differences = Vec::new();
        for entry in self.nacos.server.accounts().await? {
            match entry {
                Ok(CommittedValue::User(user)) if self.has_factory_password(&user).await => {
                    let advice = "is not copied, because it has the factory password; set \
                                  ROSTER_ADMIN_PASSWORD, or change it in Nacos";
                    differences.push(Difference::note(format!("user {} {advice}", user.name)));
                }
                Ok(user @ CommittedValue::User(_)) => users.push(user),
                Ok(role_or_permission) => grants.push(role_or_permission),
                Err(fault) => differences.push(BlockerKind::Accounts.because(fault)),
            }
        }

        differences.extend(self.copy_all(CommittedKey::User("".into()), users).await?);
        differences.extend(self.copy_grants(grants).await?);
        Ok(differences)
    }

    /// Of the roles and permissions in `grants`, copies those that belong to copied users.
    async fn copy_grants(&self, grants: Vec<CommittedValue>) -> Differences {
        // A user of Roster with the same name may be somebody else, and must not get these roles.
        let state = self.task.group.state()?;
        let mut roles = Vec::new();
        let mut role_names = BTreeSet::new();
        for grant in &grants {
            let CommittedValue::RoleMember(member) = grant else {
                continue;
            };
            let user = CommittedKey::User(member.user.clone());
            if self.mode == SessionMode::Preview || state.copied(&user).is_some() {
                role_names.insert(member.role.clone());
                roles.push(grant.clone());
            }
        }

        let mut permissions = Vec::new();
        let mut differences = Vec::new();
        for grant in grants {
            let CommittedValue::Permission(permission) = &grant else {
                continue;
            };
            if role_names.contains(&permission.role) {
                permissions.push(grant);
            } else {
                let name = describe(&grant.key());
                let why = format!("{name} is not copied, because no copied user has that role");
                differences.push(Difference::note(why));
            }
        }

        let first_role = CommittedKey::RoleMember(Default::default());
        differences.extend(self.copy_all(first_role, roles).await?);
        let first_permission = CommittedKey::Permission(Default::default());
        differences.extend(self.copy_all(first_permission, permissions).await?);
        Ok(differences)
    }

    /// Synchronizes a config and its beta: from Nacos before `switch-config`, and to Nacos after
    /// it. Returns the remaining differences. If a change `was_announced`, the names of the gray
    /// releases are read again.
    async fn sync_config(&self, key: &ConfigKey, was_announced: bool) -> Differences {
        let mut differences = Vec::new();
        let config = self.nacos.config(key, self.wall()).await?;
        let exists = config.is_some();
        let state = self.task.group.state()?;
        self.sync_release(&state, key, "", config, &mut differences)
            .await?;

        let has_read_beta = self.sync_beta(key, exists, &mut differences).await?;

        // Other gray releases are never copied, only reported.
        if was_announced || !exists {
            self.gray_names.lock().remove(key);
        }
        if exists {
            match self.uncopied_gray_releases(key, has_read_beta).await {
                Ok(uncopied) => differences.extend(uncopied),
                Err(error) => differences.push(BlockerKind::UncheckedGrayReleases.because(error)),
            }
        }
        Ok(differences)
    }

    /// Synchronizes the beta of a config, and adds to the `differences` of that config. Returns
    /// false if this Nacos cannot read betas.
    async fn sync_beta(
        &self,
        key: &ConfigKey,
        nacos_has_config: bool,
        differences: &mut Vec<Difference>,
    ) -> Result<bool, BridgeError> {
        let state = self.task.group.state()?;
        let beta_key = CommittedKey::Config(key.clone(), Audience::BETA.into());
        let is_exported = self.is_switched()
            && (state.copied(&beta_key).is_some() || state.get(&beta_key).is_some());

        // Nacos keeps the beta of a deleted config, but serves it to nobody.
        let mut theirs = None;
        if nacos_has_config || is_exported {
            match self.nacos.beta(key, self.wall()).await {
                Ok(beta) => theirs = beta,
                Err(BridgeError::Refused { message, .. }) if message.contains(NO_BETAS) => {
                    let why = "Nacos fails the query for betas, as a cluster with embedded \
                               storage does, so they are not copied";
                    let fault = BlockerKind::UncheckedGrayReleases.because(why);
                    self.task.record("betas", vec![fault]);
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }

        self.sync_release(&state, key, Audience::BETA, theirs, differences)
            .await?;
        Ok(true)
    }

    /// Synchronizes the normal release of a config if `gray` is empty, and otherwise its beta.
    /// `theirs` is the version in Nacos. Adds to `differences`, which for the beta already has
    /// those of the normal release.
    async fn sync_release(
        &self,
        state: &State,
        config: &ConfigKey,
        gray: &str,
        theirs: Option<Config>,
        differences: &mut Vec<Difference>,
    ) -> Result<(), BridgeError> {
        let key = CommittedKey::Config(config.clone(), gray.into());
        let theirs = theirs.map(|config| CommittedValue::Config(Box::new(config)));
        let their_digest = theirs.as_ref().and_then(digest);

        if self.is_switched() {
            differences.extend(self.export_config(config, gray, their_digest).await?);
            return Ok(());
        }

        if theirs.is_none() && is_native(state, &key) {
            let name = describe(&key);
            let why =
                format!("{name} is only in Roster; it is copied to Nacos after switch-config");
            differences.push(BlockerKind::RosterConfigs.because(why));
            return Ok(());
        }

        // A beta waits while its config differs. It needs a blocker of its own, because that of the
        // config does not block `finish` if only Roster changed it.
        if !differences.is_empty() {
            let digests = ValueDigests::new(state, &key, their_digest);
            let needs_copy = digests.theirs != digests.base && digests.theirs != digests.ours;
            if needs_copy {
                let why = "its beta has changed in Nacos, and is not copied while the config \
                           itself differs; make the config equal on both sides";
                differences.push(BlockerKind::GrayReleases.because(why));
            }
            return Ok(());
        }

        differences.extend(self.copy(key, theirs).await?);
        Ok(())
    }

    /// The names of the gray releases that a config has in Nacos, from the cache if possible.
    async fn cached_gray_names(&self, key: &ConfigKey) -> Result<Vec<CompactString>, BridgeError> {
        if let Some(names) = self.gray_names.lock().get(key) {
            return Ok(names.clone());
        }
        let names = self.nacos.server.gray_names(key).await?;
        self.gray_names.lock().insert(key.clone(), names.clone());
        Ok(names)
    }

    /// Returns a difference for each gray release of a config that only one side has, or whose
    /// content for a tag differs. Skips the beta if `has_read_beta`, because the bridge then copies
    /// it.
    async fn uncopied_gray_releases(&self, key: &ConfigKey, has_read_beta: bool) -> Differences {
        let theirs = self.cached_gray_names(key).await?;
        let reader = self.task.runtime().reader();
        let configs = reader.committed_configs().map_err(GroupError::from)?;

        // The releases of Nacos that the operator has not repeated in Roster.
        let mut differences = Vec::new();
        for name in &theirs {
            if has_read_beta && name == Audience::BETA {
                continue;
            }
            let is_repeated = match configs.get(key, name) {
                Some(Config {
                    audience: Audience::Tag(tag),
                    md5,
                    ..
                }) => self.nacos.tag_md5(key, tag).await?.as_deref() == Some(md5),
                Some(_) => true,
                None => false,
            };
            if !is_repeated {
                let advice = "stop it in Nacos, or repeat its content with `roster config set` \
                              and --tag or --beta-ips";
                differences.push(BlockerKind::GrayReleases.because(format_args!(
                    "its gray release {name} cannot move; {advice}"
                )));
            }
        }

        // The releases that Nacos lacks.
        for release in configs.gray_releases(key) {
            let name = release.audience.gray_name();
            if has_read_beta && name == Audience::BETA {
                continue;
            }
            if !theirs.contains(&name) {
                let why = format!("its gray release {name} is only in Roster");
                differences.push(BlockerKind::RosterData.because(why));
            }
        }
        Ok(differences)
    }

    /// After `switch-config`: writes a config (or its beta, named by `gray`) to Nacos if it was
    /// changed in Roster, or if Nacos has lost it. `theirs` is the digest of the version in Nacos.
    /// A change made only in Nacos is reported, not overwritten.
    async fn export_config(
        &self,
        config: &ConfigKey,
        gray: &str,
        theirs: Option<u64>,
    ) -> Differences {
        let key = CommittedKey::Config(config.clone(), gray.into());
        let local_digest = self.task.group.state()?.get(&key).as_ref().and_then(digest);
        if local_digest != theirs {
            // A node that is behind must not write an old text.
            self.task.group.catch_up().await?;
        }
        let state = self.task.group.state()?;
        let digests = ValueDigests::new(&state, &key, theirs);

        if digests.ours != digests.theirs {
            let may_write =
                self.is_switched() && !self.migration.read_only && self.mode == SessionMode::Follow;
            let is_changed_only_in_nacos =
                digests.is_changed_in_nacos() && !digests.is_changed_in_roster();
            if !may_write || is_changed_only_in_nacos {
                return Ok(digests.explain_unexported(&key));
            }

            self.nacos.server.require_writable()?;
            match state.get(&key) {
                Some(CommittedValue::Config(release)) => self.nacos.publish(&release).await?,
                _ => self.nacos.remove(config, gray).await?,
            }
            self.task.exports.increment(1);
        }

        // Both sides are equal now. Record that as the base of the next comparison.
        if digests.is_changed_in_roster() && self.mode == SessionMode::Follow {
            let record = ValueCopy {
                key,
                expected: None,
                change: None,
                digest: digests.ours,
            };
            self.task
                .propose(OriginOperation::Copy(Box::new(record)))
                .await?;
        }
        Ok(Vec::new())
    }

    /// Copies `values`, which are all that Nacos has of one kind and service, and then removes
    /// earlier copies that are not among them. `first` is the lowest possible key of that kind and
    /// service. Writes only in the mode `Follow`, and returns what could not be made equal.
    async fn copy_all(&self, first: CommittedKey, values: Vec<CommittedValue>) -> Differences {
        // An earlier copy keeps `None` if Nacos no longer has the value.
        let state = self.task.group.state()?;
        let mut theirs = BTreeMap::new();
        for key in state.copied_keys(Some(first.clone())) {
            if discriminant(key) != discriminant(&first) || key.service() != first.service() {
                break;
            }
            theirs.insert(key.clone(), None);
        }
        for value in values {
            theirs.insert(value.key(), Some(value));
        }

        // New instances come before old ones go.
        let (present, absent): (Vec<_>, Vec<_>) =
            theirs.into_iter().partition(|(_, value)| value.is_some());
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
        let state = self.task.group.state()?;
        let their_digest = theirs.as_ref().and_then(digest);
        if their_digest.is_some() {
            self.seen.lock().insert(key.clone());
        }

        let author = copied_at(self.wall());
        let copy = match plan_copy(&state, &key, theirs, self.migration.overwrite, author) {
            Ok(Some(copy)) => copy,
            Ok(None) => return Ok(None),
            Err(conflict) => {
                return Ok(Some(report_conflict(&state, &key, their_digest, &conflict)));
            }
        };

        let removes_value = copy.digest.is_none() && copy.change.is_some();
        if removes_value {
            if !self.is_deleted(&state, &key) {
                let why = "is missing in Nacos, which may have lost it; it stays in Roster";
                return Ok(Some(report_uncopied(&key, &why)));
            }
            // Rule out that Nacos has restarted since this session began.
            self.nacos.check().await?;
        }

        if let Some(why) = self.predict_refusal(&copy) {
            return Ok(Some(report_uncopied(&key, &why)));
        }
        match self.mode {
            SessionMode::Follow => self.commit_copy(&state, &key, copy).await,
            SessionMode::Compare if copy.change.is_some() => {
                Ok(Some(report_uncopied(&key, &"is not copied yet")))
            }
            SessionMode::Compare | SessionMode::Preview => Ok(None),
        }
    }

    /// Says why the registry would refuse the config or the instance in a copy, if it would.
    fn predict_refusal(&self, copy: &ValueCopy) -> Option<String> {
        let change = copy.change.as_ref()?;
        if !matches!(change, Proposal::Config(_) | Proposal::Instance(_)) {
            return None;
        }

        let validation = Input::Validate(Box::new(change.clone()));
        match self.task.runtime().handle(validation) {
            Err(NodeError::Registry(why)) => Some(format!("cannot move: {why}")),
            _ => None,
        }
    }

    /// Commits a copy that was planned against `state`. Returns a difference if it is rejected.
    async fn commit_copy(
        &self,
        state: &State,
        key: &CommittedKey,
        copy: ValueCopy,
    ) -> Result<Option<Difference>, BridgeError> {
        // The first copy of a config brings its history along.
        if let CommittedKey::Config(config, gray) = key
            && gray.is_empty()
            && copy.expected.is_none()
            && state.copied(key).is_none()
        {
            for former in self.nacos.server.history(config).await? {
                self.task
                    .propose(OriginOperation::Archive(Box::new(former)))
                    .await?;
            }
        }

        let is_removal = copy.digest.is_none();
        let operation = OriginOperation::Copy(Box::new(copy));
        match self.task.propose(operation).await {
            Ok(()) => {}
            Err(GroupError::Rejected(NodeError::Registry(why))) => {
                return Ok(Some(report_uncopied(key, &format!("cannot move: {why}"))));
            }
            Err(error) => return Err(error.into()),
        }

        self.task.imports.increment(1);
        if is_removal {
            self.seen.lock().remove(key);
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
        if self.seen.lock().contains(key) {
            return true;
        }
        let now = self.task.now();
        now >= self.began + self.migration.hold && self.is_intact(state, discriminant(key), now)
    }

    /// Whether Nacos has shown [`INTACT_PERCENT`] of the copied values of one kind in this session.
    fn is_intact(&self, state: &State, kind: Discriminant<CommittedKey>, now: Tick) -> bool {
        let seen = self.seen.lock();
        let mut verdicts = self.intact.lock();
        verdicts.retain(|verdict| now.since(verdict.at) < INTACT_CACHE_MILLIS);
        if let Some(cached) = verdicts.iter().find(|verdict| verdict.kind == kind) {
            return cached.is_intact;
        }

        let mut copied = 0;
        let mut still_in_nacos = 0;
        for key in state.copied_keys(None) {
            if discriminant(key) == kind {
                copied += 1;
                still_in_nacos += usize::from(seen.contains(key));
            }
        }

        let is_intact = still_in_nacos * 100 >= copied * INTACT_PERCENT;
        verdicts.push(IntactVerdict {
            kind,
            at: now,
            is_intact,
        });
        is_intact
    }
}
