//! The instance object of requests.

use compact_str::{CompactString, format_compact};
use roster_model::{
    DEFAULT_CLUSTER, Instance, InstanceId, Metadata, ParamName, ServiceKey, check_param, check_port,
};
use serde::Deserialize;

use crate::{RequestError, json};

/// An instance as clients write it. Unknown fields, among them `ephemeral` and the heart beat
/// times, are ignored: the first follows from the request, the others from the metadata.
#[derive(Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct InstanceForm {
    #[serde(deserialize_with = "json::optional_text")]
    instance_id: Option<CompactString>,
    #[serde(deserialize_with = "json::text")]
    ip: CompactString,
    #[serde(deserialize_with = "json::integer")]
    port: i32,
    #[serde(deserialize_with = "json::number")]
    weight: f64,
    #[serde(deserialize_with = "json::boolean")]
    healthy: bool,
    #[serde(deserialize_with = "json::boolean")]
    enabled: bool,
    #[serde(deserialize_with = "json::text")]
    cluster_name: CompactString,
    #[serde(deserialize_with = "json::text")]
    service_name: CompactString,
    #[serde(deserialize_with = "json::text_map")]
    metadata: Metadata,
}

impl Default for InstanceForm {
    fn default() -> Self {
        Self {
            instance_id: None,
            ip: CompactString::default(),
            port: 0,
            weight: 1.0,
            healthy: true,
            enabled: true,
            cluster_name: CompactString::default(),
            service_name: CompactString::default(),
            metadata: Metadata::default(),
        }
    }
}

/// Reads one instance from the JSON list of another server, for an import. Without an id it gets
/// the derived one. `None` if it is malformed, or has an illegal cluster, IP, port or id generator.
pub fn decode_listed_instance(json: &serde_json::Value, service: &ServiceKey) -> Option<Instance> {
    let form = InstanceForm {
        service_name: CompactString::default(),
        ..InstanceForm::deserialize(json).ok()?
    };
    form.check_params().ok()?;
    let instance = form
        .into_lenient_instance(service)
        .ok()
        .filter(|instance| instance.weight.is_finite())?;
    Some(if instance.id.is_pending() {
        Instance {
            id: InstanceId::Derived,
            ..instance
        }
    } else {
        instance
    })
}

impl InstanceForm {
    /// Checks cluster, IP and port, in the same order as Nacos, so that clients get the same error.
    pub(super) fn check_params(&self) -> Result<(), RequestError> {
        check_param(ParamName::Cluster, &self.cluster_name).map_err(RequestError::param)?;
        check_param(ParamName::Ip, &self.ip).map_err(RequestError::param)?;
        check_port(self.port.into())
            .map_err(RequestError::param)
            .map(drop)
    }

    /// Converts the form to an instance of `service`, filling in the default cluster and the id.
    /// Fails only for an invalid port or an unknown id generator: [`Self::check_params`] checks the
    /// names.
    pub(super) fn into_instance(self, service: &ServiceKey) -> Result<Instance, RequestError> {
        let port = check_port(self.port.into()).map_err(RequestError::param)?;
        let id = self.id()?;
        let cluster = if self.cluster_name.is_empty() {
            DEFAULT_CLUSTER.into()
        } else {
            self.cluster_name
        };
        let mut instance = Instance {
            ip: self.ip,
            port,
            cluster,
            weight: self.weight,
            healthy: self.healthy,
            enabled: self.enabled,
            metadata: self.metadata,
            id,
        };

        // A quirk of Nacos: if the instance names a service itself, that name goes into its id.
        if instance.id == InstanceId::Derived && !self.service_name.trim().is_empty() {
            let (ip, port, cluster) = instance.address();
            instance.id = InstanceId::Given(
                format_compact!("{ip}#{port}#{cluster}#{}", self.service_name).into(),
            );
        }

        // A client may send back the derived id that it has read. Storing that would waste memory.
        if let InstanceId::Given(given) = &instance.id {
            let derived = Instance {
                id: InstanceId::Derived,
                ..instance.clone()
            };
            if derived.display_id(service).to_string() == **given {
                instance = derived;
            }
        }
        Ok(instance)
    }

    /// Converts the form to an instance, and also replaces a cluster of only white space by the
    /// default. For requests that, unlike a single registration, do not reject such a cluster.
    pub(super) fn into_lenient_instance(
        self,
        service: &ServiceKey,
    ) -> Result<Instance, RequestError> {
        let mut instance = self.into_instance(service)?;
        if instance.cluster.trim().is_empty() {
            instance.cluster = DEFAULT_CLUSTER.into();
        }
        Ok(instance)
    }

    /// The IP and port for a deregistration. The other fields need not be legal for that.
    pub(super) fn into_address(self) -> Result<(CompactString, u16), RequestError> {
        let port = check_port(self.port.into()).map_err(RequestError::param)?;
        Ok((self.ip, port))
    }

    /// The id that the client gave, or else the kind of generated id that the metadata asks for.
    /// Fails for an unknown generator.
    fn id(&self) -> Result<InstanceId, RequestError> {
        if let Some(given) = self.instance_id.as_ref().filter(|id| !id.is_empty()) {
            return Ok(InstanceId::Given(given.clone().into()));
        }
        InstanceId::generated(&self.metadata)
            .map_err(|unknown| RequestError::thrown(500, unknown.to_string()))
    }

    /// Fails if the instance's own field `serviceName` is illegal. As in Nacos, only the members of
    /// a batch get this check.
    pub(super) fn check_service_name(&self) -> Result<(), RequestError> {
        check_param(ParamName::Service, &self.service_name).map_err(RequestError::param)
    }
}
