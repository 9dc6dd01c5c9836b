//! The body of a full beat of the HTTP API (Nacos `RsInfo`).

use compact_str::CompactString;
use roster_model::{
    DEFAULT_CLUSTER, Instance, InstanceId, Metadata, ParamError, ParamName, check_param,
    check_port, limits,
};
use serde::Deserialize;

use crate::json;

/// A heartbeat that describes its instance. For a registered instance only the address counts; the
/// rest serves to register an unknown one.
#[derive(Debug)]
pub struct FullBeat {
    /// Address of the instance: an IP or a host name, never blank.
    pub ip: CompactString,
    /// Its port.
    pub port: u16,
    /// The instance to register, or why its description is invalid.
    pub instance: Result<Instance, String>,
}

/// What is read of every beat.
#[derive(Default, Deserialize)]
#[serde(default)]
struct AddressForm {
    #[serde(deserialize_with = "json::text")]
    ip: CompactString,
    #[serde(deserialize_with = "json::integer")]
    port: i32,
}

/// What is read to register an instance. A null says as little as a missing field. Unknown fields,
/// the service's name among them, are ignored: the request around the beat says which service is
/// meant.
#[derive(Default, Deserialize)]
#[serde(default)]
struct BeatInstanceForm {
    #[serde(deserialize_with = "json::text")]
    cluster: CompactString,
    #[serde(deserialize_with = "json::optional_number")]
    weight: Option<f64>,
    #[serde(deserialize_with = "json::optional_boolean")]
    ephemeral: Option<bool>,
    #[serde(deserialize_with = "json::text_map")]
    metadata: Metadata,
}

/// Parses the JSON of a heartbeat that describes its instance. `None` for the JSON `null`. Fails
/// for malformed JSON, a blank IP or an invalid port. Other faults, such as more than `max_bytes`
/// of metadata, go into [`FullBeat::instance`], because they matter only if the instance must be
/// registered.
pub fn decode_beat(body: &[u8], max_bytes: usize) -> Result<Option<FullBeat>, String> {
    let unreadable = |fault: serde_json::Error| format!("the beat does not read: {fault}");
    let Some(AddressForm { ip, port }) = json::read(body).map_err(unreadable)? else {
        return Ok(None);
    };
    if ip.trim().is_empty() {
        return Err("the beat names no ip".to_owned());
    }
    let port = check_port(port.into()).map_err(|illegal| illegal.to_string())?;
    let form = json::read::<BeatInstanceForm>(body).map_err(unreadable);
    let instance =
        form.and_then(|form| form.unwrap_or_default().into_instance(&ip, port, max_bytes));
    Ok(Some(FullBeat { ip, port, instance }))
}

impl BeatInstanceForm {
    /// Builds the instance that a heartbeat registers if it is unknown, by default with weight 1 in
    /// the default cluster. Fails with a message for the client if it is not ephemeral, has an
    /// invalid field, or has more than `max_bytes` of metadata.
    fn into_instance(self, ip: &str, port: u16, max_bytes: usize) -> Result<Instance, String> {
        let illegal = |fault: ParamError| fault.to_string();
        check_param(ParamName::Ip, ip).map_err(illegal)?;
        check_param(ParamName::Cluster, &self.cluster).map_err(illegal)?;
        self.metadata.check_length(max_bytes).map_err(illegal)?;
        if self.ephemeral == Some(false) {
            return Err("only ephemeral instances beat".to_owned());
        }

        // Nacos defaults to weight 0 here, with which the instance would get no calls.
        let weight = self.weight.unwrap_or(1.0);
        if !limits::WEIGHTS.contains(&weight) {
            return Err("The weights range from 0.0 to 10000.0".to_owned());
        }

        let cluster = if self.cluster.trim().is_empty() {
            DEFAULT_CLUSTER.into()
        } else {
            self.cluster
        };
        let id = InstanceId::generated(&self.metadata).map_err(|unknown| unknown.to_string())?;
        let instance = Instance {
            ip: ip.into(),
            port,
            cluster,
            weight,
            healthy: true,
            enabled: true,
            metadata: self.metadata,
            id,
        };

        instance.check_legal().map_err(|fault| fault.to_string())?;
        Ok(instance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beat(body: &str) -> FullBeat {
        decode_beat(body.as_bytes(), 100)
            .expect("names an address")
            .expect("is an object")
    }

    #[test]
    fn beats_of_all_sdks_read() {
        let full = beat(
            r#"{"serviceName":"g@@s","ip":"10.1.2.3","port":8080,"cluster":"c1","weight":2.5,"ephemeral":true,
            "metadata":{"a":"1"},"scheduled":false,"period":5000,"stopped":false}"#,
        );
        let instance = full.instance.expect("legal");
        assert_eq!(
            (instance.address(), instance.weight),
            (("10.1.2.3", 8080, "c1"), 2.5)
        );
        for least in [
            r#"{"ip":"10.1.2.3","port":"8080"}"#,
            r#"{"ip":"10.1.2.3","port":8080,"ephemeral":null,"weight":null,"cluster":null,"metadata":null}"#,
        ] {
            let instance = beat(least).instance.expect("legal");
            assert_eq!(
                (instance.address(), instance.weight),
                (("10.1.2.3", 8080, "DEFAULT"), 1.0),
                "{least}"
            );
        }
        assert!(decode_beat(b"null", 100).expect("reads").is_none());
    }

    #[test]
    fn a_beat_that_describes_no_instance_still_names_its_address() {
        for rest in [
            r#""weight":10001"#,
            r#""weight":"heavy""#,
            r#""ephemeral":false"#,
            r#""ephemeral":"maybe""#,
            r#""cluster":"a b""#,
            r#""cluster":"a_b""#,
            r#""metadata":{"a":{"b":"c"}}"#,
            r#""metadata":{"preserved.heart.beat.interval":"60000"}"#,
        ] {
            let beat = beat(&format!(r#"{{"ip":"10.1.2.3","port":8080,{rest}}}"#));
            assert_eq!(
                (&*beat.ip, beat.port, beat.instance.is_err()),
                ("10.1.2.3", 8080, true),
                "{rest}"
            );
        }
    }

    #[test]
    fn a_beat_of_nobody_is_rejected() {
        for body in [
            r#"{"ip":"#,
            r#"{"port":1}"#,
            r#"{"ip":"a","port":70000}"#,
            r#"{"ip":" ","port":1}"#,
            "[]",
        ] {
            assert!(decode_beat(body.as_bytes(), 100).is_err(), "{body}");
        }
    }
}
