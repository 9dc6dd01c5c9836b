//! Reads namespaces, services, instances and clients. Pushes would not do: they lack disabled instances, and may hide bad health.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use compact_str::CompactString;
use roster_model::{
    ClusterMetadata, DEFAULT_CLUSTER, DEFAULT_NAMESPACE, Instance, Namespace, ServiceKey, ServiceMetadata,
};
use roster_wire::{decode_checker, decode_listed_instance, decode_selector};
use serde_json::Value;

use crate::{
    nacos::{Dialect, LISTED, NacosServer, items, labels, required, text},
    remote::{AGENT, BridgeError},
};

/// The numbers of all and of healthy instances.
pub(super) type InstanceCounts = (u64, u64);

/// What a push shows of some instances, in any order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PushDigest(u64);

impl PushDigest {
    pub(super) fn with(self, instances: &[Value]) -> Self {
        let members = ["ip", "port", "clusterName", "weight", "healthy", "ephemeral", "metadata"];
        let hash = |one: &Value| BuildHasherDefault::<DefaultHasher>::new().hash_one(members.map(|name| &one[name]));
        Self(instances.iter().filter(|one| one["enabled"] != false).map(hash).fold(self.0, u64::wrapping_add))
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

impl SourceService {
    fn read_settings(&mut self, json: &Value) -> ServiceMetadata {
        let selector = Some(&json["selector"]).filter(|selector| selector.is_object());
        let selector = selector.map(|selector| decode_selector(&selector.to_string())).transpose();
        let selector = selector.inspect_err(|error| self.faults.push(format!("its selector cannot move: {error}")));
        // Nacos shows 0 also if nobody has set a threshold.
        let protect_threshold = json["protectThreshold"].as_f64().filter(|threshold| *threshold != 0.0);
        ServiceMetadata {
            protect_threshold,
            selector: selector.ok().flatten().unwrap_or_default(),
            metadata: labels(&json["metadata"]),
        }
    }

    fn read_cluster(&mut self, name: &str, json: &Value) {
        let mut cluster = ClusterMetadata { metadata: labels(&json["metadata"]), ..ClusterMetadata::default() };
        let port =
            ["defaultCheckPort", "healthyCheckPort"].iter().find_map(|name| json[name].as_u64()?.try_into().ok());
        let uses_own = ["useIPPort4Check", "useIpPort4Check", "useInstancePortForCheck"]
            .iter()
            .find_map(|name| json[name].as_bool());
        (cluster.check_port, cluster.use_instance_port) =
            (port.unwrap_or(cluster.check_port), uses_own.unwrap_or(true));
        match decode_checker(&json["healthChecker"].to_string()) {
            Ok((checker, pace)) => self.clusters.push((name.into(), ClusterMetadata { checker, pace, ..cluster })),
            Err(_) if json["healthChecker"].is_null() => self.clusters.push((name.into(), cluster)),
            Err(error) => self.faults.push(format!("the health check of its cluster {name} cannot move: {error}")),
        }
    }

    fn read_instance(&mut self, key: &ServiceKey, json: &Value) {
        match decode_listed_instance(json, key) {
            Some(instance) if json["ephemeral"] == false => self.persistent.push(instance),
            Some(instance) => self.ephemeral.push(instance),
            None => {
                self.faults.push(format!("Roster refuses the instance {:.128}:{}", text(json, &["ip"]), json["port"]));
            }
        }
    }
}

impl NacosServer {
    /// The namespaces that somebody has created.
    pub(super) async fn created_namespaces(&self) -> Result<Vec<Namespace>, BridgeError> {
        let all = self.remote.get(self.pick("/v1/console/namespaces", "/v3/admin/core/namespace/list"), &[]).await?;
        let all = required(&all, "namespaces")?.iter().map(|one| Namespace {
            id: text(one, &["namespace"]).into(),
            name: text(one, &["namespaceShowName"]).into(),
            description: one["namespaceDesc"].as_str().map(Into::into),
        });
        Ok(all.filter(|one| !["", DEFAULT_NAMESPACE].contains(&&*one.id)).collect())
    }

    /// The namespaces with services, where one request tells them. Nacos 3 names them only for each client.
    pub(super) async fn used_namespaces(&self) -> Result<Vec<CompactString>, BridgeError> {
        if self.dialect != Dialect::Nacos2 {
            return Ok(Vec::new());
        }
        let names = self.remote.get("/v1/ns/service/names", &[]).await?;
        let all = names["META-INF/services"].as_object().or(names["services"].as_object()).into_iter().flatten();
        Ok(all.filter(|(_, services)| !items(services).is_empty()).map(|(id, _)| id.into()).collect())
    }

    /// The namespaces in which a client of Nacos 3 has instances.
    pub(super) async fn namespaces_of(&self, client: &str) -> Result<Vec<CompactString>, BridgeError> {
        let all = self.find("/v3/admin/ns/client/publish/list", &[("clientId", client)]).await?.unwrap_or_default();
        Ok(items(&all).iter().map(|one| text(one, &["namespaceId"]).into()).collect())
    }

    /// The services of a namespace. Pages may skip some, so this does not prove that one is gone.
    pub(super) async fn services(
        &self,
        namespace: &str,
        faults: &mut Vec<String>,
    ) -> Result<Vec<(ServiceKey, InstanceCounts)>, BridgeError> {
        let mut all = Vec::new();
        let mut take = |one: &Value| {
            let (name, count) = (text(one, &["name"]), |name| one[name].as_u64().unwrap_or_default());
            match ServiceKey::new(namespace, text(one, &["groupName"]), name) {
                Ok(key) => all.push((key, (count("ipCount"), count("healthyInstanceCount")))),
                Err(error) => faults.push(format!("the service {name:.128} of {namespace} cannot move: {error}")),
            }
        };
        let path = self.pick("/v1/ns/catalog/services", "/v3/admin/ns/service/list");
        self.pages(path, &[("namespaceId", namespace), ("withInstances", "false")], 1_000, &mut take).await?;
        Ok(all)
    }

    /// One service. `counts` are those in the list of services.
    pub(super) async fn service(&self, key: &ServiceKey, counts: InstanceCounts) -> Result<SourceService, BridgeError> {
        let (grouped, mut service) = (key.grouped().to_string(), SourceService::default());
        let plain = [("namespaceId", &*key.namespace), ("groupName", &key.group), ("serviceName", &key.name)];
        let names = [plain[0], plain[1], self.pick(("serviceName", &*grouped), plain[2])];
        if self.dialect == Dialect::RNacos {
            return self.service_of_r_nacos(key, &names, counts).await;
        }
        let path = self.pick("/v1/ns/catalog/service", "/v3/admin/ns/service");
        let Some(detail) = self.find(path, &names).await? else { return Ok(service) };
        let clusters: Vec<(&str, &Value)> = match detail["clusterMap"].as_object() {
            Some(all) => all.iter().map(|(name, one)| (name.as_str(), one)).collect(),
            None => required(&detail["clusters"], "clusters")?.iter().map(|one| (text(one, &["name"]), one)).collect(),
        };
        for (name, cluster) in clusters {
            service.read_cluster(name, cluster);
            self.read_instances(key, &names, name, &mut service).await?;
        }
        let settings = service.read_settings(detail.get("service").unwrap_or(&detail));
        let mut ephemeral = detail["ephemeral"].as_bool();
        if ephemeral.is_none() && service.clusters.is_empty() && settings != ServiceMetadata::default() {
            // Nacos has this path since 2.2.
            ephemeral = self.remote.get("/v2/ns/service", &plain).await.ok().and_then(|one| one["ephemeral"].as_bool());
        }
        service.settings = Some((ephemeral.unwrap_or(service.persistent.is_empty()), settings));
        Ok(service)
    }

    /// Reads one cluster, as one page: the order of instances may change between two.
    async fn read_instances(
        &self,
        key: &ServiceKey,
        names: &[(&str, &str)],
        cluster: &str,
        service: &mut SourceService,
    ) -> Result<(), BridgeError> {
        let (path, size) = (self.pick("/v1/ns/catalog/instances", "/v3/admin/ns/instance/list"), LISTED.to_string());
        let params = [names, &[("clusterName", cluster), ("pageNo", "1"), ("pageSize", &size)]].concat();
        let Some(answer) = self.find(path, &params).await? else { return Ok(()) };
        let all = required(answer.get("list").unwrap_or(&answer), "instances")?;
        if answer["count"].as_u64().is_some_and(|count| count > all.len() as u64) {
            return Err(BridgeError::Malformed("the list of instances is shorter than its count".into()));
        }
        service.digest = service.digest.with(all);
        all.iter().for_each(|instance| service.read_instance(key, instance));
        Ok(())
    }

    async fn service_of_r_nacos(
        &self,
        key: &ServiceKey,
        names: &[(&str, &str)],
        (all, healthy): InstanceCounts,
    ) -> Result<SourceService, BridgeError> {
        let mut service = SourceService::default();
        // It ignores the cluster.
        self.read_instances(key, names, DEFAULT_CLUSTER, &mut service).await?;
        let listed: Vec<_> = service.ephemeral.iter_mut().chain(&mut service.persistent).collect();
        let hidden = all.saturating_sub(listed.len() as u64);
        // At the protection threshold its catalog calls all instances healthy.
        if healthy < all && listed.iter().all(|instance| instance.healthy) {
            for instance in listed {
                let port = instance.port.to_string();
                let one = self
                    .remote
                    .get("/v1/ns/instance", &[names, &[("ip", &instance.ip), ("port", &port)]].concat())
                    .await?;
                instance.healthy = one["healthy"] != false;
            }
        }
        service.faults.extend((hidden > 0).then(|| format!("r-nacos hides {hidden} disabled instances")));
        if !service.ephemeral.is_empty() && !service.persistent.is_empty() {
            service.faults.push(
                "has both kinds of instances; the persistent ones are only mirrored, and end with the migration".into(),
            );
            service.ephemeral.append(&mut service.persistent);
        }
        match self.remote.get("/v1/ns/service", names).await {
            Ok(detail) => service.settings = Some((service.persistent.is_empty(), service.read_settings(&detail))),
            Err(BridgeError::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(service)
    }

    /// The ids of all clients that register or subscribe. Each persistent instance has one.
    pub(super) async fn client_ids(&self) -> Result<BTreeSet<String>, BridgeError> {
        let all = self.remote.get(self.pick("/v2/ns/client/list", "/v3/admin/ns/client/list"), &[]).await?;
        Ok(required(&all, "clients")?.iter().filter_map(Value::as_str).map(Into::into).collect())
    }

    /// Adds the clients of this server, each with its SDK and application if that is known. Bridges and servers get None.
    pub(super) async fn clients(&self, all: &mut BTreeMap<String, Option<String>>) -> Result<(), BridgeError> {
        if self.dialect == Dialect::RNacos {
            return Err(BridgeError::Invalid("r-nacos does not list its clients".into()));
        }
        for id in self.client_ids().await?.into_iter().filter(|id| !id.ends_with("#false")) {
            all.entry(id).or_insert_with(|| Some(String::new()));
        }
        let connections =
            self.remote.get(self.pick("/v2/core/loader/current", "/v3/admin/core/loader/current"), &[]).await?;
        for (id, connection) in connections.as_object().into_iter().flatten() {
            let about = connection.get("metaInfo").unwrap_or(connection);
            let (agent, app) = (text(about, &["version"]), text(about, &["appName"]));
            let is_client = !agent.starts_with(AGENT) && about["labels"]["source"] != "cluster";
            all.insert(id.clone(), is_client.then(|| format!("{agent} {app}")));
        }
        Ok(())
    }
}
