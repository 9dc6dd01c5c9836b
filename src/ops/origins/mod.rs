//! Shows the origins, and checks each step of a migration or a link. A check returns the operation
//! to propose.

mod callers;
mod progress;

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use compact_str::CompactString;
use roster_bridge::{
    blocker::{Blocker, BlockerKind, OriginStep},
    nacos::{
        check::{self, SourceInventory},
        clients,
    },
    remote::{BridgeError, ServerUrl},
    site,
    task::{BridgeReport, BridgeTask, Direction, NAMED},
};
use roster_model::{
    Language, Migration, Millis, Origin, OriginOperation, OriginSettings, Remote, SiteLink, limits,
    matches_pattern, phrase,
};
use roster_schema::MigrationProgress;
use roster_wire::{proto::operator::BridgesRequest, raft::decode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use self::callers::OriginCallers;
use crate::{Gathered, Ops};

/// How long a status waits for Nacos to name its clients.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(5);

/// An origin, for operators. Times are in milliseconds.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OriginStatus {
    /// The name of the origin.
    pub name: CompactString,
    /// The addresses of the origin's servers.
    pub urls: Vec<String>,
    /// How current the imported data is.
    pub state: OriginState,
    /// The node that follows it. Empty while none does.
    pub node: CompactString,
    /// Milliseconds since the last message of the origin.
    pub age: Option<Millis>,
    /// Milliseconds that the last change took from its announcement into the registry.
    pub delay: Option<Millis>,
    /// Why the bridge does not work at the moment.
    pub error: Option<String>,
    /// Only for Nacos: how many services and configs have been read, and how many there are.
    pub progress: (usize, usize),
    /// The number of services and configs that repeatedly fail to be copied.
    pub failing: usize,
    /// The number of imported services.
    pub services: usize,
    /// The number of imported instances.
    pub imported: usize,
    /// Instances that stay for a while, although the origin does not list them.
    pub held: usize,
    /// The number of Roster's instances that are registered in the origin.
    pub exported: usize,
    /// The nodes whose connections keep Roster's instances in Nacos.
    pub exporters: Vec<CompactString>,
    /// Whether a migration writes nothing to Nacos.
    pub read_only: bool,
    /// Whether `roster migrate switch-config` has made Roster the source of configs.
    pub configs_switched: bool,
    /// The first differences between Roster and the origin, as sentences.
    pub differences: Vec<String>,
    /// The number of all differences, including those that are not named.
    pub difference_count: usize,
    /// The first clients that are still on Nacos, or why they are unknown.
    pub clients: Vec<String>,
    /// The number of all clients that are still on Nacos, if it is known.
    pub client_count: Option<usize>,
    /// After a node of Nacos has ended, the other nodes keep the instances that Roster had
    /// registered there. This is the earliest time at which Nacos drops them, in milliseconds
    /// since 1970. None if Nacos keeps no such instances.
    pub frozen_until: Option<Millis>,
    /// The first services whose callers get this site instead of their own, as
    /// `namespace:group:name`.
    pub failovers: BTreeSet<String>,
    /// What would be lost by the next steps.
    pub blockers: Vec<Blocker>,
    /// Only for Nacos: which services have moved to Roster, and which remain.
    pub providers: Option<MigrationProgress>,
    /// The blockers in the report of the bridge.
    #[serde(skip)]
    reported_blockers: Vec<Blocker>,
}

/// How current the data from an origin is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum OriginState {
    /// Not everything was read yet.
    #[default]
    Copying,
    /// Everything was read, and changes arrive.
    Following,
    /// The origin is unreachable. Its last list stays in use.
    Stale,
}

impl OriginStatus {
    /// Builds the status of an origin from the bridge reports of all nodes. If several nodes report
    /// on one direction, the most recent working bridge counts. Clients, failovers and blockers are
    /// added later.
    fn new(origin: &Origin, reports: &[(CompactString, BridgeReport)]) -> Self {
        let mut this = Self {
            name: origin.name.clone(),
            urls: origin.urls().to_vec(),
            read_only: origin
                .migration()
                .is_some_and(|migration| migration.read_only),
            configs_switched: origin.configs_switched,
            ..Self::default()
        };
        let own = reports
            .iter()
            .filter(|(_, report)| report.origin == origin.name);
        this.frozen_until = own
            .clone()
            .filter_map(|(_, report)| report.frozen_until)
            .max();
        let (imports, exports): (Vec<_>, Vec<_>) =
            own.partition(|(_, report)| report.direction == Direction::Import);
        let works = |report: &BridgeReport| report.is_complete && !report.is_stale;
        this.exporters.extend(
            exports
                .iter()
                .filter(|(_, report)| works(report))
                .map(|(node, _)| node.clone()),
        );
        let [import, export] = [&imports, &exports].map(|all| {
            all.iter()
                .min_by_key(|(_, report)| (!works(report), report.age))
        });
        for (_, report) in import.into_iter().chain(export) {
            this.exported += report.exported;
            this.differences.extend(report.differences.iter().cloned());
            this.difference_count += report.difference_count;
        }
        this.error = import
            .into_iter()
            .chain(&exports)
            .find_map(|(node, report)| Some(format!("{node}: {}", report.error.as_ref()?)));
        let Some((node, report)) = import else {
            return this;
        };
        this.reported_blockers.clone_from(&report.blockers);
        let lacks_export =
            origin.migration().is_some() && !this.read_only && this.exporters.is_empty();
        let state = if report.is_stale {
            OriginState::Stale
        } else if report.is_complete && !lacks_export {
            OriginState::Following
        } else {
            OriginState::Copying
        };
        let BridgeReport {
            age,
            delay,
            progress,
            failing,
            services,
            imported,
            held,
            ..
        } = *report;
        Self {
            node: node.clone(),
            state,
            age: Some(age),
            delay,
            progress,
            failing,
            services,
            imported,
            held,
            ..this
        }
    }

    /// Asks Nacos which clients still use it, and stores them. On failure `clients` gets the error
    /// instead, and `client_count` stays `None`.
    async fn find_clients(&mut self, mark: &str, migration: &Migration) {
        let late = |_| {
            Err(BridgeError::Unreachable(
                "not all members of Nacos name them in time".into(),
            ))
        };
        let found = match self.state {
            OriginState::Stale => Err(BridgeError::Unreachable("Nacos does not answer".into())),
            _ => timeout(CLIENTS_TIMEOUT, clients::list(mark, migration))
                .await
                .unwrap_or_else(late),
        };
        match found {
            Ok(all) => {
                self.client_count = Some(all.len());
                self.clients = all.into_iter().take(NAMED).collect();
            }
            Err(error) => self.clients = vec![error.to_string()],
        }
    }

    /// Adds the failovers and the blockers that the clients of all nodes cause.
    fn add_callers(&mut self, all: &Gathered<OriginCallers>) {
        let own = all
            .entries
            .iter()
            .map(|(_, callers)| callers)
            .filter(|callers| callers.origin == self.name);
        self.failovers
            .extend(own.clone().flat_map(|callers| callers.failovers.clone()));
        let count = own.clone().map(|callers| callers.dependent_count).sum();
        self.blockers.extend(Blocker::new(
            BlockerKind::Subscribers,
            count,
            own.flat_map(|callers| callers.dependents.clone()),
        ));
        self.blockers.extend(Blocker::new(
            BlockerKind::UncheckedSubscribers,
            all.silent.len(),
            all.silent.iter().map(ToString::to_string),
        ));
    }
}

/// How much work goes into the status of an origin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StatusDepth {
    /// Only the reports of the bridges, without clients, failovers and blockers.
    Progress,
    /// Everything. The data of Nacos is as the bridge has last read it.
    Blockers,
    /// Like `Blockers`, but all of Nacos is read anew. Used to decide whether a step is safe.
    Fresh,
}

/// The blockers that an operator accepts.
pub enum Waiver {
    /// `--force`.
    All,
    /// `--waive`. May be empty.
    Kinds(Vec<BlockerKind>),
}

/// The warning for operators that Nacos keeps outdated copies of Roster's instances, because a node
/// of Nacos has ended. `until` is the earliest time at which Nacos drops them, in milliseconds
/// since 1970.
pub fn frozen_notice(language: Language, until: Millis) -> String {
    let until = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(until));
    phrase!(language, "node-nacos-ended-rosters", until)
}

/// Whether two sets of addresses have a URL with the same host and port, and so lead to the same
/// cluster.
fn share_a_server(one: &Remote, other: &Remote) -> bool {
    let servers = |of: &Remote| {
        of.urls
            .iter()
            .flat_map(|url| ServerUrl::parse(url))
            .map(|url| (url.host, url.port))
            .collect()
    };
    !BTreeSet::is_disjoint(&servers(one), &servers(other))
}

/// Whether the link `new` is sure to import all that `old` imports, so that the change needs no
/// check for blockers. It must cover the same services, share a server, have at least the same
/// budget, and log in as the same user, because another user may be allowed to read less.
fn imports_as_much(new: &SiteLink, old: &SiteLink) -> bool {
    let user = |link: &SiteLink| link.remote.login.as_ref().map(|(user, _)| user.clone());
    new.services
        .iter()
        .zip(&old.services)
        .all(|(new, old)| matches_pattern(new, old))
        && new.budget >= old.budget
        && user(new) == user(old)
        && share_a_server(&new.remote, &old.remote)
}

impl Ops {
    /// The status of each origin, gathered from all nodes in as much detail as `depth` asks for.
    pub async fn origin_statuses(&self, depth: StatusDepth) -> Vec<OriginStatus> {
        self.statuses_of(self.bridges.origins(), depth).await
    }

    /// Gathers the status of these origins from all nodes. Unless `depth` is `Progress`, it also
    /// finds their blockers, and the steps that each blocker prevents.
    async fn statuses_of(&self, origins: Vec<Origin>, depth: StatusDepth) -> Vec<OriginStatus> {
        if origins.is_empty() {
            return Vec::new();
        }
        let others = self.other_nodes();
        let remote = others.gather(
            BridgesRequest { callers: false },
            |mut node, request| async move { node.bridges(request).await },
            |answer| decode(&answer.reports).ok(),
        );
        let reports = others.merge(self.bridges.reports(), remote.await).entries;
        let mut all: Vec<_> = origins
            .iter()
            .map(|origin| OriginStatus::new(origin, &reports))
            .collect();
        if depth == StatusDepth::Progress {
            return all;
        }
        for (origin, status) in origins.iter().zip(&mut all) {
            if let Some(migration) = origin.migration() {
                // Clients first. If there are none, none of them can publish something after the
                // comparison.
                status.find_clients(&origin.mark, migration).await;
                status.blockers = self
                    .migration_blockers(origin, migration, status, depth)
                    .await;
                status.providers = self.migration_progress().ok();
            }
        }
        let remote = others.gather(
            BridgesRequest { callers: true },
            |mut node, request| async move { node.bridges(request).await },
            |answer| decode(&answer.callers).ok(),
        );
        let own = self.local_origin_callers();
        let is_own_unchecked = own.is_err();
        let mut callers = others.merge(own.unwrap_or_default(), remote.await);
        if is_own_unchecked {
            callers.silent.push(self.cluster().address.clone());
        }
        for status in all
            .iter_mut()
            .filter(|status| status.name != Origin::KUBERNETES)
        {
            status.add_callers(&callers);
            status.blockers.sort_by_key(|blocker| blocker.kind);
            for Blocker { kind, steps, .. } in &mut status.blockers {
                *steps = if status.name == Origin::NACOS {
                    kind.migration_steps(status.configs_switched).to_vec()
                } else {
                    vec![OriginStep::Unlink]
                };
            }
        }
        all
    }

    /// Finds what makes it unsafe to switch or end a migration: clients and instances that remain
    /// on Nacos, exported instances, and data that differs. What cannot be checked is a blocker
    /// too. With `Fresh` it reads all of Nacos anew.
    async fn migration_blockers(
        &self,
        origin: &Origin,
        migration: &Migration,
        status: &OriginStatus,
        depth: StatusDepth,
    ) -> Vec<Blocker> {
        let compared = match depth {
            StatusDepth::Fresh => check::compare(
                &BridgeTask::new(&self.bridges, origin.clone(), Direction::Import),
                migration,
            )
            .await
            .map_err(|error| error.to_string()),
            _ if status.state == OriginState::Following => Ok(BridgeReport {
                blockers: status.reported_blockers.clone(),
                ..BridgeReport::default()
            }),
            _ => Err(status
                .error
                .clone()
                .unwrap_or_else(|| "the copy is not complete".into())),
        };
        let (report, unchecked) = match compared {
            Ok(report) => (report, None),
            Err(why) => (
                BridgeReport::default(),
                Blocker::new(BlockerKind::UncheckedData, 1, [why]),
            ),
        };
        let clients = match status.client_count {
            Some(count) => Blocker::new(BlockerKind::Clients, count, status.clients.clone()),
            None => Blocker::new(BlockerKind::UncheckedClients, 1, status.clients.clone()),
        };
        // A new connection counts the held instances only with its next beat.
        let listed = (status.imported + status.held)
            .max(report.imported)
            .max(self.bridges.has_imports(Origin::NACOS).into());
        let instances = Blocker::new(BlockerKind::Instances, listed, []);
        let exported = Blocker::new(
            BlockerKind::Exported,
            status.exported.max(report.exported),
            [],
        );
        let mut all: Vec<_> = [clients, instances, exported, unchecked]
            .into_iter()
            .flatten()
            .chain(report.blockers)
            .collect();
        if all
            .iter()
            .any(|blocker| blocker.kind == BlockerKind::UncheckedData)
        {
            // What the bridge found earlier still counts, or a waiver of the failed comparison
            // would waive it too.
            for known in &status.reported_blockers {
                if all.iter().all(|blocker| blocker.kind != known.kind) {
                    all.push(known.clone());
                }
            }
        }
        all
    }

    /// Checks the origin anew, and fails if a blocker that is not waived prevents `step`, such as
    /// finishing a migration or unlinking a site.
    async fn require_unblocked(
        &self,
        origin: Origin,
        step: OriginStep,
        waiver: &Waiver,
    ) -> Result<(), BridgeError> {
        self.refuse_blockers(
            origin,
            &step.to_string(),
            &|blocker| blocker.steps.contains(&step),
            waiver,
        )
        .await
    }

    /// Checks the origin anew, and fails if it has a blocker that `applies` selects and that is not
    /// waived. `change` names the refused action in the error. [`Waiver::All`] skips the check.
    async fn refuse_blockers(
        &self,
        origin: Origin,
        change: &str,
        applies: &(dyn Fn(&Blocker) -> bool + Sync),
        waiver: &Waiver,
    ) -> Result<(), BridgeError> {
        let Waiver::Kinds(waived) = waiver else {
            return Ok(());
        };
        let all = self
            .statuses_of(vec![origin], StatusDepth::Fresh)
            .await
            .into_iter()
            .flat_map(|status| status.blockers);
        let blocking: Vec<_> = all
            .filter(|blocker| applies(blocker) && !waived.contains(&blocker.kind))
            .collect();
        let Some(Blocker { kind: first, .. }) = blocking.first() else {
            return Ok(());
        };
        let lines: String = blocking
            .iter()
            .map(|blocker| format!("\n  {blocker}"))
            .collect();
        Err(BridgeError::Blocked(format!(
            "{change} is not safe now:{lines}\nTo accept a blocker, name it, as in `--waive \
             {first}`"
        )))
    }

    /// Builds an origin with these settings, without storing it. Fails if a URL is invalid or
    /// points to this cluster, or if the cluster has too many other origins.
    fn new_origin(
        &self,
        name: &str,
        remote: &Remote,
        settings: OriginSettings,
    ) -> Result<Origin, BridgeError> {
        let cluster = self.cluster();
        for url in &remote.urls {
            let address = ServerUrl::parse(url).map(|url| {
                format!(
                    "{}:{}",
                    url.host.replace("localhost", "127.0.0.1"),
                    url.port
                )
            })?;
            if cluster.address == address
                || cluster.peers.iter().any(|peer| peer.address == address)
            {
                return Err(BridgeError::Invalid(format!(
                    "{url} is this cluster; name the other one, and this one with --server"
                )));
            }
        }
        if self
            .bridges
            .origins()
            .iter()
            .filter(|other| other.name != name)
            .count()
            >= limits::ORIGINS
        {
            return Err(BridgeError::Invalid(format!(
                "a cluster has {} origins at most; unlink a site first",
                limits::ORIGINS
            )));
        }
        Ok(self.bridges.new_origin(name, settings)?)
    }

    /// The dry run of a migration: reads everything that it would copy from Nacos, and returns an
    /// inventory.
    pub async fn check_migration(
        &self,
        migration: &Migration,
    ) -> Result<SourceInventory, BridgeError> {
        let origin = self.new_origin(
            Origin::NACOS,
            &migration.remote,
            OriginSettings::Nacos(migration.clone()),
        )?;
        check::inventory(
            &BridgeTask::new(&self.bridges, origin, Direction::Import),
            migration,
        )
        .await
    }

    /// Checks that a migration can start, or that the running one can take these settings. Returns
    /// the operation for the caller to propose, and the product and version of the source. Fails if
    /// a migration from another Nacos runs, or if a change to read-only would remove exported
    /// instances and that blocker is not waived.
    pub async fn start_migration(
        &self,
        migration: &Migration,
        waiver: &Waiver,
    ) -> Result<(OriginOperation, String), BridgeError> {
        let origin = self.new_origin(
            Origin::NACOS,
            &migration.remote,
            OriginSettings::Nacos(migration.clone()),
        )?;
        if let Ok((_, running)) = self.migration().await
            && !share_a_server(&running.remote, &migration.remote)
        {
            let from = running.remote.urls.join(", ");
            return Err(BridgeError::Invalid(format!(
                "a migration from {from} runs; finish or abort it, or name one of its addresses \
                 too"
            )));
        }
        let writing = self
            .bridges
            .origin(Origin::NACOS)
            .filter(|running| running.migration().is_some_and(|of| !of.read_only));
        if let Some(running) = writing.filter(|_| migration.read_only) {
            self.refuse_blockers(
                running,
                "--read-only",
                &|blocker| blocker.kind == BlockerKind::Exported,
                waiver,
            )
            .await?;
        }
        let source = check::verify(
            &BridgeTask::new(&self.bridges, origin.clone(), Direction::Import),
            migration,
        )
        .await?;
        Ok((OriginOperation::Start(Box::new(origin)), source))
    }

    /// Returns the running migration and its origin, after catching up with the Raft leader. Fails
    /// if none runs.
    async fn migration(&self) -> Result<(Origin, Migration), BridgeError> {
        self.group.catch_up().await?;
        let found = self
            .bridges
            .origin(Origin::NACOS)
            .and_then(|origin| Some((origin.clone(), origin.migration()?.clone())));
        found.ok_or_else(|| {
            BridgeError::Invalid("no migration runs; begin with `roster migrate start`".into())
        })
    }

    /// Returns the operation that makes Roster, or Nacos again, the side on which configs are
    /// changed. The caller proposes it. Fails on a blocker that is not waived.
    pub async fn switch_configs(
        &self,
        to_roster: bool,
        waiver: &Waiver,
    ) -> Result<OriginOperation, BridgeError> {
        let (origin, _) = self.migration().await?;
        if origin.configs_switched != to_roster {
            self.require_unblocked(origin, OriginStep::SwitchConfig, waiver)
                .await?;
        }
        Ok(OriginOperation::SwitchConfigs(to_roster))
    }

    /// Returns the operation that completes the migration, for the caller to propose. Fails on a
    /// blocker that is not waived, such as a client that still needs Nacos.
    pub async fn finish_migration(&self, waiver: &Waiver) -> Result<OriginOperation, BridgeError> {
        self.require_unblocked(self.migration().await?.0, OriginStep::Finish, waiver)
            .await?;
        Ok(OriginOperation::Finish)
    }

    /// Returns the operation that gives up the migration, for the caller to propose. Fails on a
    /// blocker that is not waived, such as a client that still needs mirrored instances.
    pub async fn abort_migration(&self, waiver: &Waiver) -> Result<OriginOperation, BridgeError> {
        self.require_unblocked(self.migration().await?.0, OriginStep::Abort, waiver)
            .await?;
        Ok(OriginOperation::End(Origin::NACOS.into()))
    }

    /// Checks a new or changed link to a site, and returns the operation for the caller to propose.
    /// A change that may import less fails on blockers. With [`Waiver::All`] the site need not be
    /// reachable now.
    pub async fn link_site(
        &self,
        name: &str,
        link: &SiteLink,
        waiver: &Waiver,
    ) -> Result<OriginOperation, BridgeError> {
        let origin = self.new_origin(name, &link.remote, OriginSettings::Site(link.clone()))?;
        let covers = |old: &SiteLink| imports_as_much(link, old);
        if let Some(running) = self
            .bridges
            .origin(name)
            .filter(|running| !running.link().is_some_and(covers))
        {
            let change = "a link with fewer services, a smaller budget, another user or only \
                          other addresses";
            self.refuse_blockers(running, change, &|_| true, waiver)
                .await?;
        }
        match site::verify(&origin.mark, link).await {
            Err(BridgeError::Unreachable(why)) if !matches!(waiver, Waiver::All) => Err(
                BridgeError::Unreachable(format!("{why}. With --force it is linked anyway")),
            ),
            Ok(()) | Err(BridgeError::Unreachable(_)) => {
                Ok(OriginOperation::Start(Box::new(origin)))
            }
            Err(error) => Err(error),
        }
    }

    /// The operation that ends the link to a site, for the caller to propose. Fails if no such site
    /// is linked, or on a blocker that is not waived.
    pub async fn unlink_site(
        &self,
        name: &str,
        waiver: &Waiver,
    ) -> Result<OriginOperation, BridgeError> {
        self.group.catch_up().await?;
        let linked = self
            .bridges
            .origin(name)
            .filter(|origin| origin.link().is_some());
        let origin =
            linked.ok_or_else(|| BridgeError::Invalid(format!("no site {name} is linked")))?;
        self.require_unblocked(origin, OriginStep::Unlink, waiver)
            .await?;
        Ok(OriginOperation::End(name.into()))
    }
}
