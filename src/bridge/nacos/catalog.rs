//! Reads namespaces, services and instances. Pushes would not do: they lack disabled instances, and
//! may hide bad health.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use compact_str::CompactString;
use roster_model::{
    ClusterMetadata, DEFAULT_CLUSTER, DEFAULT_NAMESPACE, Instance, Metadata, Namespace, ServiceKey,
    ServiceMetadata,
};
use roster_wire::{decode_checker, decode_listed_instance, decode_selector};
use serde_json::Value;

use super::responses::{
    AdminService, CatalogService, Labels, Page, PublishedService, ServiceEntry, ServiceSettings,
    ServicesByNamespace, SourceCluster, SourceHealth, SourceNamespace,
};
use crate::{
    blocker::{BlockerKind, Difference},
    nacos::{Dialect, MAX_LIST_ENTRIES, NacosServer, skipped_entries},
    remote::BridgeError,
};

/// The numbers of all and of healthy instances.
pub(super) type InstanceCounts = (u64, u64);

/// A hash of the instances as a push shows them, independent of their order. It tells whether a
/// push differs from the last read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PushDigest(u64);

impl PushDigest {
    /// Adds instances to the hash. Disabled instances are skipped, because pushes lack them.
    pub(super) fn with(self, instances: &[Value]) -> Self {
        let members = [
            "ip",
            "port",
            "clusterName",
            "weight",
            "healthy",
            "ephemeral",
            "metadata",
        ];
        let hash = |one: &Value| {
            BuildHasherDefault::<DefaultHasher>::new().hash_one(members.map(|name| &one[name]))
        };
        Self(
            instances
                .iter()
                .filter(|one| one["enabled"] != false)
                .map(hash)
                .fold(self.0, u64::wrapping_add),
        )
    }
}

/// A service as Nacos has it.
#[derive(Debug, Default)]
pub(super) struct SourceService {
    /// Whether it is ephemeral, and its settings. None if it does not exist.
    pub(super) settings: Option<(bool, ServiceMetadata)>,
    pub(super) clusters: Vec<(CompactString, ClusterMetadata)>,
    pub(super) ephemeral: Vec<Instance>,
    pub(super) persistent: Vec<Instance>,
    pub(super) digest: PushDigest,
    /// What Roster cannot take.
    pub(super) faults: Vec<String>,
}

/// Converts metadata of Nacos, without the entries whose value is null.
fn labels(labels: &Labels) -> Metadata {
    Metadata::from_pairs(
        labels
            .iter()
            .flatten()
            .filter_map(|(key, value)| Some((key.as_str(), value.as_deref()?)))
            .collect(),
    )
}

impl SourceService {
    /// Converts the settings of the service. A selector that Roster cannot decode is dropped, and
    /// noted in `faults`.
    fn read_settings(&mut self, settings: &ServiceSettings) -> ServiceMetadata {
        let selector = settings
            .selector
            .as_ref()
            .filter(|selector| selector.is_object());
        let selector = selector
            .map(|selector| decode_selector(&selector.to_string()))
            .transpose();
        let selector = selector.inspect_err(|error| {
            self.faults
                .push(format!("its selector cannot move: {error}"))
        });
        // Nacos shows 0 also if nobody has set a threshold.
        let protect_threshold =
            Some(settings.protect_threshold).filter(|threshold| *threshold != 0.0);
        ServiceMetadata {
            protect_threshold,
            selector: selector.ok().flatten().unwrap_or_default(),
            metadata: labels(&settings.metadata),
        }
    }

    /// Adds the settings of a cluster, or a fault if Roster cannot decode its health check.
    fn read_cluster(&mut self, settings: &SourceCluster) {
        let name = settings.name.clone();
        let cluster = ClusterMetadata {
            metadata: labels(&settings.metadata),
            check_port: settings.healthy_check_port,
            use_instance_port: settings.use_instance_port_for_check,
            ..ClusterMetadata::default()
        };
        match settings
            .health_checker
            .as_ref()
            .map(|checker| decode_checker(&checker.to_string()))
        {
            None => self.clusters.push((name, cluster)),
            Some(Ok((checker, pace))) => self.clusters.push((
                name,
                ClusterMetadata {
                    checker,
                    pace,
                    ..cluster
                },
            )),
            Some(Err(error)) => {
                self.faults.push(format!(
                    "the health check of its cluster {name} cannot move: {error}"
                ));
            }
        }
    }

    /// Adds an instance to `ephemeral` or `persistent`, or a fault if Roster refuses it.
    fn read_instance(&mut self, key: &ServiceKey, json: &Value) {
        match decode_listed_instance(json, key) {
            Some(instance) if json["ephemeral"] == false => self.persistent.push(instance),
            Some(instance) => self.ephemeral.push(instance),
            None => {
                self.faults.push(format!(
                    "Roster refuses the instance {:.128}:{}",
                    json["ip"].as_str().unwrap_or("?"),
                    json["port"]
                ));
            }
        }
    }
}

impl NacosServer {
    /// Reads the namespaces that somebody has created in Nacos. The default namespace is left out.
    pub(super) async fn created_namespaces(&self) -> Result<Vec<Namespace>, BridgeError> {
        let all: Vec<SourceNamespace> = self
            .remote
            .get(
                self.pick("/v1/console/namespaces", "/v3/admin/core/namespace/list"),
                &[],
            )
            .await?;
        let all = all.into_iter().map(|one| Namespace {
            id: one.namespace,
            name: one.namespace_show_name,
            description: one.namespace_desc,
        });
        Ok(all
            .filter(|one| !["", DEFAULT_NAMESPACE].contains(&&*one.id))
            .collect())
    }

    /// The namespaces that have services, even if nobody created them. Empty except for Nacos 2,
    /// which alone can list them. For Nacos 3 see [`Self::namespaces_of`].
    pub(super) async fn used_namespaces(&self) -> Result<Vec<CompactString>, BridgeError> {
        if self.dialect != Dialect::Nacos2 {
            return Ok(Vec::new());
        }
        let names: ServicesByNamespace = self.remote.get("/v1/ns/service/names", &[]).await?;
        Ok(names
            .services
            .into_iter()
            .filter(|(_, services)| !services.is_empty())
            .map(|(id, _)| id)
            .collect())
    }

    /// Asks Nacos 3 in which namespaces the client with this id has instances. That reveals
    /// namespaces which are in use although nobody created them. Empty if Nacos does not know the
    /// client.
    pub(super) async fn namespaces_of(
        &self,
        client: &str,
    ) -> Result<Vec<CompactString>, BridgeError> {
        let all: Vec<PublishedService> = self
            .find("/v3/admin/ns/client/publish/list", &[("clientId", client)])
            .await?
            .unwrap_or_default();
        Ok(all.into_iter().map(|one| one.namespace_id).collect())
    }

    /// Lists the services of a namespace with their instance counts, and adds illegal names to
    /// `faults`. Paging may skip entries, which is a fault too, so a missing service is not
    /// necessarily deleted.
    pub(super) async fn services(
        &self,
        namespace: &str,
        faults: &mut Vec<Difference>,
    ) -> Result<Vec<(ServiceKey, InstanceCounts)>, BridgeError> {
        let mut all = Vec::new();
        let mut names = BTreeSet::new();
        let mut take = |ServiceEntry {
                            name,
                            group_name,
                            ip_count,
                            healthy_instance_count,
                        }| {
            match ServiceKey::new(namespace, &group_name, &name) {
                Ok(key) => all.push((key, (ip_count, healthy_instance_count))),
                Err(error) => {
                    let why =
                        format!("the service {name:.128} of {namespace} cannot move: {error}");
                    faults.push(BlockerKind::NotCopied.because(why));
                }
            }
            names.insert((group_name, name));
        };
        let path = self.pick("/v1/ns/catalog/services", "/v3/admin/ns/service/list");
        let params = [("namespaceId", namespace), ("withInstances", "false")];
        let count = self.pages(path, &params, 1_000, &mut take).await?;
        faults.extend(skipped_entries("services", namespace, names.len(), count));
        Ok(all)
    }

    /// Reads the settings, clusters and instances of a service. The result is empty if the service
    /// does not exist. `counts` come from the list of services, and are needed only for r-nacos.
    pub(super) async fn service(
        &self,
        key: &ServiceKey,
        counts: InstanceCounts,
    ) -> Result<SourceService, BridgeError> {
        let grouped = key.grouped().to_string();
        let mut service = SourceService::default();
        let plain = [
            ("namespaceId", &*key.namespace),
            ("groupName", &key.group),
            ("serviceName", &key.name),
        ];
        let names = [
            plain[0],
            plain[1],
            self.pick(("serviceName", &*grouped), plain[2]),
        ];
        if self.dialect == Dialect::RNacos {
            return self.service_of_r_nacos(key, &names, counts).await;
        }
        let found = match self.dialect {
            Dialect::Nacos3 => self.find("/v3/admin/ns/service", &names).await?.map(
                |AdminService {
                     service,
                     cluster_map,
                 }| {
                    CatalogService {
                        service,
                        clusters: cluster_map.into_values().collect(),
                    }
                },
            ),
            _ => self.find("/v1/ns/catalog/service", &names).await?,
        };
        let Some(detail) = found else {
            return Ok(service);
        };
        for cluster in &detail.clusters {
            service.read_cluster(cluster);
            self.read_instances(key, &names, &cluster.name, &mut service)
                .await?;
        }
        let settings = service.read_settings(&detail.service);
        let mut ephemeral = detail.service.ephemeral;
        if ephemeral.is_none()
            && service.clusters.is_empty()
            && settings != ServiceMetadata::default()
        {
            // Nacos has this path since 2.2.
            ephemeral = self
                .remote
                .get("/v2/ns/service", &plain)
                .await
                .ok()
                .and_then(|one: ServiceSettings| one.ephemeral);
        }
        service.settings = Some((ephemeral.unwrap_or(service.persistent.is_empty()), settings));
        Ok(service)
    }

    /// Reads the instances of one cluster into `service`, and adds them to its digest. Asks for a
    /// single page, because their order may change between requests. Fails if Nacos sends fewer
    /// instances than it counts.
    async fn read_instances(
        &self,
        key: &ServiceKey,
        names: &[(&str, &str)],
        cluster: &str,
        service: &mut SourceService,
    ) -> Result<(), BridgeError> {
        let path = self.pick("/v1/ns/catalog/instances", "/v3/admin/ns/instance/list");
        let size = MAX_LIST_ENTRIES.to_string();
        let params = [
            names,
            &[
                ("clusterName", cluster),
                ("pageNo", "1"),
                ("pageSize", &size),
            ],
        ]
        .concat();
        let found = match self.dialect {
            Dialect::Nacos3 => self.find(path, &params).await?.map(|all: Vec<Value>| Page {
                total_count: all.len(),
                page_items: all,
            }),
            _ => self.find(path, &params).await?,
        };
        let Some(Page {
            total_count,
            page_items: all,
        }) = &found
        else {
            return Ok(());
        };
        if *total_count > all.len() {
            return Err(BridgeError::Malformed(
                "the list of instances is shorter than its count".into(),
            ));
        }
        service.digest = service.digest.with(all);
        for instance in all {
            service.read_instance(key, instance);
        }
        Ok(())
    }

    /// Reads a service from r-nacos, whose catalog hides disabled instances and sometimes bad
    /// health. The counts from the list of services reveal both.
    async fn service_of_r_nacos(
        &self,
        key: &ServiceKey,
        names: &[(&str, &str)],
        (all, healthy): InstanceCounts,
    ) -> Result<SourceService, BridgeError> {
        let mut service = SourceService::default();
        // It ignores the cluster.
        self.read_instances(key, names, DEFAULT_CLUSTER, &mut service)
            .await?;
        let listed: Vec<_> = service
            .ephemeral
            .iter_mut()
            .chain(&mut service.persistent)
            .collect();
        let hidden = all.saturating_sub(listed.len() as u64);
        // At the protection threshold its catalog calls all instances healthy.
        if healthy < all && listed.iter().all(|instance| instance.healthy) {
            for instance in listed {
                let port = instance.port.to_string();
                let one: SourceHealth = self
                    .remote
                    .get(
                        "/v1/ns/instance",
                        &[names, &[("ip", &instance.ip), ("port", &port)]].concat(),
                    )
                    .await?;
                instance.healthy = one.healthy;
            }
        }
        if hidden > 0 {
            service
                .faults
                .push(format!("r-nacos hides {hidden} disabled instances"));
        }
        if !service.ephemeral.is_empty() && !service.persistent.is_empty() {
            service.faults.push(
                "has both kinds of instances; the persistent ones are only mirrored, and end with \
                 the migration"
                    .into(),
            );
            service.ephemeral.append(&mut service.persistent);
        }
        match self.remote.get("/v1/ns/service", names).await {
            Ok(detail) => {
                service.settings = Some((
                    service.persistent.is_empty(),
                    service.read_settings(&detail),
                ))
            }
            Err(BridgeError::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(service)
    }
}
