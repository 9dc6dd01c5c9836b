//! Names of services in xDS.
//!
//! The canonical name is `NAMESPACE~GROUP~SERVICE`. Names with `/` break calls to Rust servers, and
//! those with `@@` break the Java client, but some people write them.

use roster_model::{ParamError, ServiceKey};

/// The beginning of names with an authority. The authority stands for the namespace.
const WITH_AUTHORITY: &str = "xdstp://";

/// Parses an xDS resource name, such as `public~DEFAULT_GROUP~orders`, into the key of a service,
/// which need not exist. In an `xdstp://` name the authority is the namespace.
pub(super) fn service(name: &str) -> Result<ServiceKey, ParamError> {
    if let Some((namespace, rest)) = name
        .strip_prefix(WITH_AUTHORITY)
        .and_then(|rest| rest.split_once('/'))
    {
        // The first part of the path is the type of the resource.
        let name = rest.split_once('/').map_or(rest, |(_, name)| name);
        return Ok(ServiceKey {
            namespace: ServiceKey::new(namespace, "", "")?.namespace,
            ..plain_service(name)?
        });
    }
    plain_service(name)
}

/// Parses `GROUP@@SERVICE` or `[[NAMESPACE~]GROUP~]SERVICE`, also with `/` for `~`. Missing parts
/// get their defaults.
fn plain_service(name: &str) -> Result<ServiceKey, ParamError> {
    if let Some((group, name)) = name.split_once("@@") {
        return ServiceKey::new("", group, name);
    }
    let separator = if name.contains('~') { '~' } else { '/' };
    let mut parts = name.rsplitn(3, separator);
    let name = parts.next().unwrap_or_default();
    let group = parts.next().unwrap_or_default();
    let namespace = parts.next().unwrap_or_default();
    ServiceKey::new(namespace, group, name)
}

/// The canonical xDS name of a service: `NAMESPACE~GROUP~SERVICE`.
pub(super) fn of(service: &ServiceKey) -> String {
    format!("{}~{}~{}", service.namespace, service.group, service.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_mean_a_service() {
        for (name, expected) in [
            ("orders", "public~DEFAULT_GROUP~orders"),
            ("pay~orders", "public~pay~orders"),
            ("dev~pay~orders", "dev~pay~orders"),
            ("pay@@orders", "public~pay~orders"),
            ("dev/pay/orders", "dev~pay~orders"),
            (
                "com.example.Orders:1.0:g",
                "public~DEFAULT_GROUP~com.example.Orders:1.0:g",
            ),
            (
                "xdstp://dev/envoy.config.listener.v3.Listener/orders",
                "dev~DEFAULT_GROUP~orders",
            ),
        ] {
            let service = service(name).expect("legal");
            assert_eq!(of(&service), expected);
            assert_eq!(super::service(expected).expect("legal"), service);
        }
        assert!(
            service("xdstp://a/b/xdstp://c/d/orders").is_err(),
            "authorities do not nest"
        );
        assert!(service("a b~c").is_err() && service("a b/c/d").is_err());
    }
}
