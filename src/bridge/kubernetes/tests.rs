//! From Services and EndpointSlices to instances, and back.

use std::sync::Arc;

use roster_model::{Instance, ServiceKey};
use serde_json::{from_value, json};

use super::{
    export::slices,
    objects::{KubernetesObjects, ObjectChange, SERVICE_NAME},
};

fn orders(namespace: &str) -> Arc<ServiceKey> {
    Arc::new(ServiceKey::new(namespace, "", "orders").expect("legal"))
}

/// The Service `shop/orders` with this `roster/namespace`, and its pods: a serving, a starting and
/// a terminating one.
fn objects(annotation: &str) -> KubernetesObjects {
    let service = json!({
        "metadata": {
            "namespace": "shop",
            "name": "orders",
            "annotations": {"roster/namespace": annotation},
        },
        "spec": {
            "selector": {"app": "orders"},
            "clusterIPs": ["10.96.0.1"],
            "ports": [{"name": "http", "port": 80}],
        },
    });
    let slice = json!({
        "metadata": {"namespace": "shop", "name": "orders-1", "labels": {SERVICE_NAME: "orders"}},
        "addressType": "IPv4",
        "ports": [{"name": "rpc", "port": 20880}, {"name": "http", "port": 8080}],
        "endpoints": [
            {"addresses": ["10.0.0.1"]},
            {"addresses": ["10.0.0.2"], "conditions": {"ready": true, "serving": false}},
            {"addresses": ["10.0.0.3"], "conditions": {"terminating": true}},
        ],
    });

    let mut objects = KubernetesObjects::new("shop=prod+test".parse().expect("valid"));
    objects.apply(ObjectChange::Slice(
        from_value(slice).expect("a slice"),
        true,
    ));
    objects.apply(ObjectChange::Service(
        from_value(service).expect("a Service"),
        true,
    ));
    objects
}

#[test]
fn pods_become_instances_in_a_mapped_namespace() {
    for (annotation, namespace) in [("", "prod"), ("test", "test")] {
        let instances = objects(annotation).imported(orders(namespace)).instances;
        let states: Vec<_> = instances
            .iter()
            .map(|one| (one.port, one.healthy, one.enabled))
            .collect();
        assert_eq!(
            states,
            [(8080, true, true), (8080, false, true), (8080, true, false)]
        );
    }
}

#[test]
fn a_service_cannot_name_another_namespace() {
    let mut objects = objects("public");
    assert!(
        objects.imported(orders("public")).instances.is_empty()
            && objects.terminating().next().is_none()
    );
    assert!(
        objects
            .take_changed()
            .1
            .values()
            .flatten()
            .any(|fault| fault.contains("does not map shop"))
    );
}

#[test]
fn a_terminating_pod_drains_all_its_ports_but_only_in_mapped_namespaces() {
    let objects = objects("");
    let drained = |namespace| {
        objects
            .terminating()
            .filter(|(_, is_mapped)| is_mapped(&orders(namespace)))
            .count()
    };
    assert_eq!(
        ["prod", "test", "public", "shop"].map(drained),
        [2, 2, 0, 0]
    );
}

#[test]
fn slices_have_one_port_and_family_and_no_address_that_kubernetes_rejects() {
    let objects = objects("");
    let (name, service) = objects.services.first_key_value().expect("a Service");
    let addresses = [
        ("10.1.0.1", 1),
        ("10.1.0.2", 1),
        ("10.1.0.3", 2),
        ("[fd00::1]", 1),
        ("127.0.0.1", 1),
        ("db", 1),
        ("10.96.0.1", 1),
    ];
    let instances = addresses.map(|(ip, port)| Instance {
        ip: ip.into(),
        port,

        ..Instance::default()
    });
    let (all, faults) = slices(
        name,
        service.binding.as_ref().expect("bound"),
        "roster-1",
        instances.iter(),
        &objects.cluster_ips,
    );
    let shapes: Vec<_> = all
        .values()
        .map(|slice| (slice.address_type.as_str(), slice.endpoints.len()))
        .collect();
    assert_eq!(
        (shapes, faults.len()),
        (vec![("IPv4", 2), ("IPv4", 1), ("IPv6", 1)], 3)
    );
}
