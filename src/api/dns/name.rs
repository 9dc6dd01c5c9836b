//! Parses the names in the zone.
//!
//! | Name, without the zone | Meaning |
//! |---|---|
//! | `orders.service`, `orders.any` | a service, whose name may have dots; `any`: one instance |
//! | `….HZ.cluster.pay.group.dev.ns` | may follow, each part is optional |
//! | `_orders._tcp`, `_orders._tcp.service` | the same as `orders.service` |
//! | `orders`, `orders.pay` | short forms: a service of the default group, or of the group `pay` |
//! | `10-0-0-1-8080.i` | one address and port |

use std::{
    fmt::Write as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    str,
};

/// Ends the name of a service. What follows selects its cluster, group and namespace.
const SERVICE: &str = "service";
/// Like [`SERVICE`], for one instance.
const ANY: &str = "any";
/// The parent of all names of instances.
pub(super) const INSTANCE: &str = "i";
const CLUSTER: &str = "cluster";
const GROUP: &str = "group";
const NAMESPACE: &str = "ns";
/// Protocols in names like `_orders._tcp`.
const PROTOCOLS: [&str; 4] = ["_tcp", "_udp", "_grpc", "_http"];
/// Between the group and the name of a service, as some Nacos clients write it.
const GROUP_SEPARATOR: &str = "@@";

/// What a name asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QueryTarget {
    /// The zone itself, or a name that only has other names below it.
    Parent,
    /// One address and port.
    Instance(SocketAddr),
    /// The instances of a service.
    Service(ServiceLookup),
    /// No name of this form can exist.
    Nothing,
}

/// Selects a service. All names may have any case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServiceLookup {
    pub(super) name: String,
    /// The default group if there is none.
    pub(super) group: Option<String>,
    /// The first namespace of the settings if there is none.
    pub(super) namespace: Option<String>,
    pub(super) cluster: Option<String>,
    /// Whether to answer with one instance instead of all.
    pub(super) wants_one_instance: bool,
    /// The name to look for in the default group if the group does not exist. Short names with dots
    /// are ambiguous.
    pub(super) fallback_name: Option<String>,
    /// Whether there are other names below this one. So it exists, even if there is no such
    /// service.
    pub(super) is_parent: bool,
}

impl QueryTarget {
    /// Parses what a name asks for. `labels` are the labels in front of the zone.
    pub(super) fn of(labels: &[&[u8]]) -> Self {
        let text: Option<Vec<&str>> = labels
            .iter()
            .map(|label| str::from_utf8(label).ok())
            .collect();
        match text {
            // A dot within a label would look like the end of the label.
            Some(text) if !text.iter().any(|label| label.contains('.')) => Self::of_text(&text),
            _ => Self::Nothing,
        }
    }

    /// Parses labels as the name of an instance, or else as the long or the short form of a service
    /// name.
    fn of_text(labels: &[&str]) -> Self {
        match labels {
            [] => Self::Parent,
            [name, parent] if *parent == INSTANCE => {
                instance(name).map_or(Self::Nothing, Self::Instance)
            }
            [.., _, parent] if *parent == INSTANCE => Self::Nothing,
            _ => long_form(labels).unwrap_or_else(|| short_form(labels)),
        }
    }
}

/// Splits the labels `VALUE.KEY` off the end of a name. Returns the rest and the value, or all
/// labels and `None` if they do not end with a value and `key`.
fn take_keyed_label<'a, 'b>(labels: &'b [&'a str], key: &str) -> (&'b [&'a str], Option<&'a str>) {
    match labels {
        [rest @ .., value, last] if *last == key => (rest, Some(value)),
        _ => (labels, None),
    }
}

/// Whether this label ends the name of a service.
fn ends_service(label: &str) -> bool {
    [SERVICE, ANY].contains(&label) || PROTOCOLS.contains(&label)
}

/// Splits `NAMESPACE.ns` off the end of a name, if it is there. The namespace may contain dots, and
/// its last label may be any word. `None` if no keyword shows where it begins.
fn take_namespace<'a, 'b>(labels: &'b [&'a str]) -> Option<(&'b [&'a str], Option<String>)> {
    let [before @ .., _, NAMESPACE] = labels else {
        return Some((labels, None));
    };
    let keyword = before
        .iter()
        .rposition(|label| ends_service(label) || [CLUSTER, GROUP].contains(label))?;
    let namespace = labels[keyword + 1..labels.len() - 1].join(".");
    Some((&labels[..=keyword], Some(namespace)))
}

/// Splits `GROUP.group` off the end of a name, if it is there. The group may contain dots. `None`
/// if no keyword shows where it begins.
fn take_group<'a, 'b>(labels: &'b [&'a str]) -> Option<(&'b [&'a str], Option<String>)> {
    let [before @ .., GROUP] = labels else {
        return Some((labels, None));
    };
    let keyword = before
        .iter()
        .rposition(|label| ends_service(label) || *label == CLUSTER)?;
    let (rest, group) = before.split_at(keyword + 1);
    let group = Some(group.join(".")).filter(|group| !group.is_empty());
    Some((rest, group))
}

/// Joins labels to the name of a service. `_orders._tcp` becomes `orders`.
fn service_name(labels: &[&str]) -> String {
    if let [first, middle @ .., protocol] = labels
        && PROTOCOLS.contains(protocol)
        && let Some(first) = first.strip_prefix('_')
    {
        return [&[first], middle].concat().join(".");
    }
    labels.join(".")
}

/// Parses a name with `service`, `any` or a protocol after the service, such as
/// `orders.service.pay.group`. `None` if the name does not have this form.
fn long_form(labels: &[&str]) -> Option<QueryTarget> {
    // The optional parts are taken from the end.
    let (rest, namespace) = take_namespace(labels)?;
    let (rest, group) = take_group(rest)?;
    let (rest, cluster) = take_keyed_label(rest, CLUSTER);

    // What is left is `orders.service`, `orders.any` or `_orders._tcp`.
    let name = match rest {
        [name @ .., SERVICE | ANY] => service_name(name),
        [.., protocol] if PROTOCOLS.contains(protocol) => service_name(rest),
        _ => return None,
    };

    // A name such as `service.dev.ns` or `_tcp.service` is only the parent of services' names.
    let lacks_service = name.is_empty() || PROTOCOLS.contains(&name.as_str());
    if lacks_service {
        // A keyword alone may be the short name of a service.
        if labels.len() == 1 {
            return None;
        }
        return Some(QueryTarget::Parent);
    }

    let (group, name) = split_group(group, name);
    let cluster = cluster.map(str::to_owned);
    Some(QueryTarget::Service(ServiceLookup {
        name,
        group,
        namespace,
        cluster,
        wants_one_instance: rest.last() == Some(&ANY),
        ..ServiceLookup::default()
    }))
}

/// Parses the short forms `orders`, `orders.pay` and `pay@@orders`, where `pay` is the group.
fn short_form(labels: &[&str]) -> QueryTarget {
    // A name that ends in a keyword has names of the long form, or of instances, below it.
    let is_parent = labels.last().is_some_and(|last| {
        ends_service(last) || [INSTANCE, NAMESPACE, GROUP, CLUSTER].contains(last)
    });
    let mut lookup = ServiceLookup {
        is_parent,
        ..ServiceLookup::default()
    };

    let whole_name = labels.join(".");
    if let [name @ .., group] = labels
        && !name.is_empty()
        && !whole_name.contains(GROUP_SEPARATOR)
    {
        // The last label may be a group, or a part of the service's name.
        lookup.name = name.join(".");
        lookup.group = Some((*group).to_owned());
        lookup.fallback_name = Some(whole_name);
    } else {
        (lookup.group, lookup.name) = split_group(None, whole_name);
    }
    QueryTarget::Service(lookup)
}

/// Returns the group and the service name. A `name` of the form `GROUP@@NAME` is split, and
/// overrides `group`.
fn split_group(group: Option<String>, name: String) -> (Option<String>, String) {
    match name.split_once(GROUP_SEPARATOR) {
        Some((group, name)) => (Some(group.to_owned()), name.to_owned()),
        None => (group, name),
    }
}

/// The label of an instance: `10-0-0-1-8080`, or 32 hexadecimal digits for the address in IPv6.
pub(super) fn instance_label(ip: IpAddr, port: u16) -> String {
    let mut label = String::with_capacity(40);
    let written = match ip {
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            write!(label, "{a}-{b}-{c}-{d}-{port}")
        }
        IpAddr::V6(ip) => write!(label, "{:032x}-{port}", ip.to_bits()),
    };
    written.expect("a string takes everything");
    label
}

/// Parses a label that [`instance_label`] wrote. Other spellings give `None`, so each instance has
/// only one name.
fn instance(label: &str) -> Option<SocketAddr> {
    let (ip, port) = label.rsplit_once('-')?;
    let ip: IpAddr = match u128::from_str_radix(ip, 16) {
        Ok(bits) if ip.len() == 32 => Ipv6Addr::from_bits(bits).into(),
        _ => ip.replace('-', ".").parse::<Ipv4Addr>().ok()?.into(),
    };
    let port = port.parse().ok()?;
    (instance_label(ip, port) == label).then_some(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(name: &str) -> QueryTarget {
        let labels: Vec<&[u8]> = name
            .split('.')
            .filter(|label| !label.is_empty())
            .map(str::as_bytes)
            .collect();
        QueryTarget::of(&labels)
    }

    /// The service that a name asks for: `name`, `group`, `namespace`, `cluster`. `-` stands for
    /// none.
    fn service(name: &str) -> String {
        let QueryTarget::Service(wanted) = asked(name) else {
            return format!("{:?}", asked(name));
        };
        let parts = [wanted.group, wanted.namespace, wanted.cluster]
            .map(|part| part.unwrap_or_else(|| "-".to_owned()));
        format!(
            "{} {}{}",
            wanted.name,
            parts.join(" "),
            if wanted.wants_one_instance {
                " one"
            } else {
                ""
            }
        )
    }

    #[test]
    fn names_with_service_are_never_ambiguous() {
        for (name, wanted) in [
            ("orders.service", "orders - - -"),
            ("com.example.orders.service", "com.example.orders - - -"),
            (
                "orders.service.hz.cluster.pay.group.dev.ns",
                "orders pay dev hz",
            ),
            ("orders.service.pay.group", "orders pay - -"),
            (
                "orders.service.com.example.pay.group.dev.ns",
                "orders com.example.pay dev -",
            ),
            (
                "orders.service.hz.cluster.com.pay.group",
                "orders com.pay - hz",
            ),
            ("orders.service.dev.ns", "orders - dev -"),
            ("a.service.b.service", "a.service.b - - -"),
            ("orders.any", "orders - - - one"),
            ("orders.any.pay.group.dev.ns", "orders pay dev - one"),
            ("default_group@@orders.service", "orders default_group - -"),
        ] {
            assert_eq!(service(name), wanted, "{name}");
        }
    }

    #[test]
    fn names_of_rfc_2782_mean_the_same() {
        for protocol in PROTOCOLS {
            assert_eq!(service(&format!("_orders.{protocol}")), "orders - - -");
            assert_eq!(
                service(&format!("_orders.{protocol}.service.pay.group")),
                "orders pay - -"
            );
        }
        assert_eq!(
            service("_com.example.orders._tcp.service"),
            "com.example.orders - - -"
        );
        assert_eq!(service("_orders._tcp.pay.group.dev.ns"), "orders pay dev -");
    }

    #[test]
    fn short_names_are_read_as_by_nacos() {
        assert_eq!(service("orders"), "orders - - -");
        assert_eq!(service("orders.pay"), "orders pay - -");
        assert_eq!(service("com.example.orders"), "com.example orders - -");
        let QueryTarget::Service(wanted) = asked("com.example.orders") else {
            panic!("a service")
        };
        assert_eq!(wanted.fallback_name.as_deref(), Some("com.example.orders"));
        assert_eq!(service("default_group@@orders"), "orders default_group - -");
        assert_eq!(
            service("default_group@@com.example.orders"),
            "com.example.orders default_group - -"
        );
    }

    #[test]
    fn parents_of_names_exist() {
        for name in [
            "",
            "_tcp.service",
            "service.dev.ns",
            "any.pay.group",
            "_tcp.service.pay.group",
        ] {
            assert_eq!(asked(name), QueryTarget::Parent, "{name}");
        }
        assert_eq!(
            service("service"),
            "service - - -",
            "also the short form of a service"
        );
    }

    #[test]
    fn an_instance_has_one_name() {
        for address in ["10.0.0.1:8080", "255.255.255.255:0", "[2001:db8::1]:65535"] {
            let address: SocketAddr = address.parse().expect("an address");
            let label = instance_label(address.ip(), address.port());
            assert_eq!(
                asked(&format!("{label}.i")),
                QueryTarget::Instance(address),
                "{label}"
            );
        }
        let wrong = [
            "10-0-0-1",
            "10-0-0-1-65536",
            "010-0-0-1-80",
            "10-0-0-1-080",
            "10-0-0-1-+80",
            "x-80",
            "-",
        ];
        for label in wrong {
            assert_eq!(
                asked(&format!("{label}.i")),
                QueryTarget::Nothing,
                "{label}"
            );
        }
        assert_eq!(asked("x.10-0-0-1-80.i"), QueryTarget::Nothing);
    }

    #[test]
    fn labels_that_are_no_text_ask_for_nothing() {
        assert_eq!(
            QueryTarget::of(&[b"or\xFFders", b"service"]),
            QueryTarget::Nothing
        );
        assert_eq!(
            QueryTarget::of(&[b"com.example", b"service"]),
            QueryTarget::Nothing
        );
    }
}
