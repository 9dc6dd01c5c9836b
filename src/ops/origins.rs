//! Shows the origins, and checks each step of a migration or a link. A check returns the operation to propose.

use std::collections::BTreeSet;

use compact_str::CompactString;
use roster_bridge::{
    nacos::check::{self, SourceInventory},
    remote::{BridgeError, ServerUrl},
    site,
    task::{BridgeReport, BridgeTask, Direction, NAMED},
};
use roster_model::{Migration, Millis, Origin, OriginOperation, OriginSettings, Remote, SiteLink, limits};
use roster_wire::{proto::operator::BridgesRequest, raft::decode};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::Ops;

/// How long a status waits for Nacos to name its clients.
const CLIENTS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// An origin, for operators. Times are in milliseconds.
#[derive(Debug, Default, Serialize, Deserialize)]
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
    /// Only for Nacos: services and configs that are read, and all.
    pub progress: (usize, usize),
    /// Those of them whose copy fails again and again.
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
    #[serde(skip)]
    connections: BTreeSet<String>,
}

/// How current the data from an origin is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OriginState {
    /// Not everything was read yet.
    #[default]
    Copying,
    /// Everything was read, and changes arrive.
    Following,
    /// It is not heard. Its last list stays.
    Stale,
}

impl OriginStatus {
    fn new(origin: &Origin, reports: &[(CompactString, BridgeReport)]) -> Self {
        let mut this = Self {
            name: origin.name.clone(),
            urls: origin.urls().to_vec(),
            read_only: origin.migration().is_some_and(|migration| migration.read_only),
            configs_switched: origin.configs_switched,
            ..Self::default()
        };
        let own = reports.iter().filter(|(_, report)| report.origin == origin.name);
        this.connections.extend(own.clone().filter_map(|(_, report)| report.connection.clone()));
        let (imports, exports): (Vec<_>, Vec<_>) = own.partition(|(_, report)| report.direction == Direction::Import);
        let works = |report: &BridgeReport| report.is_complete && !report.is_stale;
        this.exporters.extend(exports.iter().filter(|(_, report)| works(report)).map(|(node, _)| node.clone()));
        let [import, export] =
            [&imports, &exports].map(|all| all.iter().min_by_key(|(_, report)| (!works(report), report.age)));
        for (_, report) in import.into_iter().chain(export) {
            this.exported += report.exported;
            this.differences.extend(report.differences.iter().cloned());
            this.difference_count += report.difference_count;
        }
        this.error = import
            .into_iter()
            .chain(&exports)
            .find_map(|(node, report)| Some(format!("{node}: {}", report.error.as_ref()?)));
        let Some((node, report)) = import else { return this };
        let lacks_export = origin.migration().is_some() && !this.read_only && this.exporters.is_empty();
        let state = match report.is_stale {
            true => OriginState::Stale,
            false if report.is_complete && !lacks_export => OriginState::Following,
            false => OriginState::Copying,
        };
        let BridgeReport { age, delay, progress, failing, services, imported, held, .. } = *report;
        Self { node: node.clone(), state, age: Some(age), delay, progress, failing, services, imported, held, ..this }
    }

    async fn find_clients(&mut self, migration: &Migration) {
        let late = |_| Err(BridgeError::Unreachable("Nacos does not name them in time".into()));
        match timeout(CLIENTS_TIMEOUT, check::clients(migration)).await.unwrap_or_else(late) {
            Ok(mut all) => {
                all.retain(|id, _| !self.connections.contains(id));
                self.client_count = Some(all.len());
                self.clients =
                    all.iter().take(NAMED).map(|(id, about)| format!("{id} {about}").trim().to_owned()).collect();
            }
            Err(error) => self.clients = vec![error.to_string()],
        }
    }
}

/// Refuses a step that can be forced, unless there is no reason. Names the first examples.
fn require_none(count: usize, what: &str, examples: &[String]) -> Result<(), BridgeError> {
    let examples: String = examples.iter().take(10).map(|one| format!("; {one}")).collect();
    if count == 0 {
        Ok(())
    } else {
        Err(BridgeError::Invalid(format!("{count} {what}{examples}. With --force this is ignored")))
    }
}

impl Ops {
    /// All origins. With `clients`, Nacos is asked who still uses it.
    pub async fn origin_statuses(&self, clients: bool) -> Vec<OriginStatus> {
        let (origins, others, mut all) = (self.bridges.origins(), self.other_nodes(), Vec::new());
        if origins.is_empty() {
            return all;
        }
        let remote = others.gather(
            BridgesRequest {},
            |mut node, request| async move { node.bridges(request).await },
            |answer| decode(&answer.reports).ok(),
        );
        let reports = others.merge(self.bridges.reports(), remote.await).entries;
        for origin in origins {
            let mut status = OriginStatus::new(&origin, &reports);
            if let Some(migration) = origin.migration().filter(|_| clients && status.state != OriginState::Stale) {
                status.find_clients(migration).await;
            }
            all.push(status);
        }
        all
    }

    /// An origin with these settings, unless its addresses are invalid or there are too many.
    fn new_origin(&self, name: &str, remote: &Remote, settings: OriginSettings) -> Result<Origin, BridgeError> {
        let cluster = self.cluster();
        for url in &remote.urls {
            let address = ServerUrl::parse(url)
                .map(|url| format!("{}:{}", url.host.replace("localhost", "127.0.0.1"), url.port))?;
            if cluster.address == address || cluster.peers.iter().any(|peer| peer.address == address) {
                return Err(BridgeError::Invalid(format!(
                    "{url} is this cluster; name the other one, and this one with --server"
                )));
            }
        }
        if self.bridges.origins().iter().filter(|other| other.name != name).count() >= limits::ORIGINS {
            return Err(BridgeError::Invalid(format!(
                "a cluster has {} origins at most; unlink a site first",
                limits::ORIGINS
            )));
        }
        Ok(self.bridges.new_origin(name, settings)?)
    }

    /// Reads everything that a migration would copy.
    pub async fn check_migration(&self, migration: &Migration) -> Result<SourceInventory, BridgeError> {
        let origin = self.new_origin(Origin::NACOS, &migration.remote, OriginSettings::Nacos(migration.clone()))?;
        check::inventory(&BridgeTask::new(&self.bridges, origin, Direction::Import), migration).await
    }

    /// Also returns product and version of the source.
    pub async fn start_migration(&self, migration: &Migration) -> Result<(OriginOperation, String), BridgeError> {
        let origin = self.new_origin(Origin::NACOS, &migration.remote, OriginSettings::Nacos(migration.clone()))?;
        let servers = |of: &Migration| {
            of.remote.urls.iter().flat_map(|url| ServerUrl::parse(url)).map(|url| (url.host, url.port)).collect()
        };
        if let Ok((_, running)) = self.migration().await
            && BTreeSet::is_disjoint(&servers(&running), &servers(migration))
        {
            let from = running.remote.urls.join(", ");
            return Err(BridgeError::Invalid(format!(
                "a migration from {from} runs; finish or abort it, or name one of its addresses too"
            )));
        }
        let source =
            check::verify(&BridgeTask::new(&self.bridges, origin.clone(), Direction::Import), migration).await?;
        Ok((OriginOperation::Start(Box::new(origin)), source))
    }

    /// The migration that runs.
    async fn migration(&self) -> Result<(Origin, Migration), BridgeError> {
        self.group.catch_up().await?;
        let found =
            self.bridges.origin(Origin::NACOS).and_then(|origin| Some((origin.clone(), origin.migration()?.clone())));
        found.ok_or_else(|| BridgeError::Invalid("no migration runs; begin with `roster migrate start`".into()))
    }

    async fn migration_status(&self, clients: bool) -> OriginStatus {
        self.origin_statuses(clients).await.into_iter().find(|status| status.name == Origin::NACOS).unwrap_or_default()
    }

    async fn require_equal_configs(&self, origin: Origin, migration: &Migration) -> Result<(), BridgeError> {
        let unequal =
            check::unequal_configs(&BridgeTask::new(&self.bridges, origin, Direction::Import), migration).await;
        let unequal = unequal.map_err(|error| {
            BridgeError::Invalid(format!("cannot compare the configs: {error}. With --force this is ignored"))
        })?;
        require_none(unequal.len(), "configs are not the same on both sides; see `roster migrate status`", &unequal)
    }

    /// Both sides must have the same texts when the direction changes.
    pub async fn switch_configs(&self, to_roster: bool, force: bool) -> Result<OriginOperation, BridgeError> {
        let (origin, migration) = self.migration().await?;
        if !force && origin.configs_switched != to_roster {
            self.require_equal_configs(origin, &migration).await?;
        }
        Ok(OriginOperation::SwitchConfigs(to_roster))
    }

    /// Nobody may need Nacos any more.
    pub async fn finish_migration(&self, force: bool) -> Result<OriginOperation, BridgeError> {
        let (origin, migration) = self.migration().await?;
        if !force {
            let status = self.migration_status(true).await;
            let Some(clients) = status.client_count.filter(|_| status.state == OriginState::Following) else {
                let why = status.error.or(status.clients.into_iter().find(|_| status.client_count.is_none()));
                let why = why.unwrap_or_else(|| "the copy is not complete".into());
                return Err(BridgeError::Invalid(format!(
                    "clients may remain on Nacos: {why}. With --force this is ignored"
                )));
            };
            require_none(clients, "clients remain on Nacos", &status.clients)?;
            require_none(status.failing, "things cannot be copied", &status.differences)?;
            // A new connection counts the held instances only with its next beat.
            let listed = (status.imported + status.held).max(self.bridges.has_imports(Origin::NACOS).into());
            require_none(listed, "instances of Nacos are still listed", &[])?;
            if !origin.configs_switched {
                self.require_equal_configs(origin, &migration).await?;
            }
        }
        Ok(OriginOperation::Finish)
    }

    /// Nacos must not lose anything.
    pub async fn abort_migration(&self, force: bool) -> Result<OriginOperation, BridgeError> {
        let (origin, migration) = self.migration().await?;
        if !force {
            let exported = self.migration_status(false).await.exported;
            require_none(
                exported,
                "instances are registered in Roster and would vanish from Nacos; move them back first",
                &[],
            )?;
            if origin.configs_switched {
                self.require_equal_configs(origin, &migration).await?;
            }
        }
        Ok(OriginOperation::End(Origin::NACOS.into()))
    }

    /// With `force` the site need not answer now.
    pub async fn link_site(&self, name: &str, link: &SiteLink, force: bool) -> Result<OriginOperation, BridgeError> {
        let origin = self.new_origin(name, &link.remote, OriginSettings::Site(link.clone()))?;
        match site::verify(link).await {
            Err(BridgeError::Unreachable(why)) if !force => {
                Err(BridgeError::Unreachable(format!("{why}. With --force it is linked anyway")))
            }
            Ok(()) | Err(BridgeError::Unreachable(_)) => Ok(OriginOperation::Start(Box::new(origin))),
            Err(error) => Err(error),
        }
    }

    /// The operation that ends the link to a site, for the caller to propose. Fails if no such site is linked.
    pub async fn unlink_site(&self, name: &str) -> Result<OriginOperation, BridgeError> {
        self.group.catch_up().await?;
        let linked = self.bridges.origin(name).filter(|origin| origin.link().is_some());
        linked
            .map(|origin| OriginOperation::End(origin.name))
            .ok_or_else(|| BridgeError::Invalid(format!("no site {name} is linked")))
    }
}
