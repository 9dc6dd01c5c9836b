//! Lists the clients that this node knows, with what they publish and subscribe to.

use roster_engine::registry::ClientDetail;
use roster_model::{Attributes, ClientId, Instance, Millis, ServiceKey};
use roster_ops::reads::AllServices;
use serde_json::{Value, json};

use super::{
    param::{EPHEMERAL, GROUP, IP, NAMESPACE, PORT, SERVICE},
    prelude::*,
};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v2/ns/client/list", V2, &CLIENTS),
    Route::nacos(Get, "/v3/admin/ns/client/list", V3, &CLIENTS),
    Route::nacos(Get, "/v2/ns/client", V2, &CLIENT),
    Route::nacos(Get, "/v3/admin/ns/client", V3, &CLIENT),
    Route::nacos(Get, "/v2/ns/client/publish/list", V2, &PUBLISHED),
    Route::nacos(Get, "/v3/admin/ns/client/publish/list", V3, &PUBLISHED),
    Route::nacos(Get, "/v2/ns/client/subscribe/list", V2, &SUBSCRIBED),
    Route::nacos(Get, "/v3/admin/ns/client/subscribe/list", V3, &SUBSCRIBED),
    Route::nacos(Get, "/v2/ns/client/service/publisher/list", V2, &PUBLISHERS),
    Route::nacos(
        Get,
        "/v3/admin/ns/client/service/publisher/list",
        V3,
        &PUBLISHERS,
    ),
    Route::nacos(
        Get,
        "/v2/ns/client/service/subscriber/list",
        V2,
        &SUBSCRIBERS,
    ),
    Route::nacos(
        Get,
        "/v3/admin/ns/client/service/subscriber/list",
        V3,
        &SUBSCRIBERS,
    ),
    Route::nacos(Get, "/v1/ns/operator/distro/client", V1, &RESPONSIBLE),
    Route::nacos(Get, "/v1/ns/ops/distro/client", V1, &RESPONSIBLE),
    Route::nacos(Get, "/v2/ns/client/distro", V2, &RESPONSIBLE),
    Route::nacos(Get, "/v3/admin/ns/client/distro", V3, &RESPONSIBLE),
];

const CLIENT_ID: Param = Param::text(
    "clientId",
    "10.0.0.1:8080#true",
    "Id of the client, as in the list of clients.",
)
.required();
const ANY_IP: Param = Param {
    required: false,
    about: "Only this IP address.",
    ..IP
};
const ANY_PORT: Param = Param {
    required: false,
    about: "Only this port.",
    ..PORT
};

const CLIENTS: Operation = Operation::new(OperationId::ListClients, clients);

const CLIENT: Operation = Operation::new(OperationId::GetClient, client)
    .params(&[CLIENT_ID])
    .faults(&[404]);

const PUBLISHED: Operation = Operation::new(OperationId::ListPublishedByClient, published)
    .params(&[CLIENT_ID])
    .faults(&[404]);

const SUBSCRIBED: Operation = Operation::new(OperationId::ListSubscribedByClient, subscribed)
    .params(&[CLIENT_ID])
    .faults(&[404]);

const PUBLISHERS: Operation = Operation::new(OperationId::ListPublishers, publishers).params(&[
    SERVICE,
    NAMESPACE,
    GROUP,
    ANY_IP,
    ANY_PORT,
    EPHEMERAL.only(&[V2]),
]);

const SUBSCRIBERS: Operation = Operation::new(OperationId::ListSubscribingClients, subscribers)
    .params(&[SERVICE, NAMESPACE, GROUP, ANY_IP, ANY_PORT]);

const RESPONSIBLE: Operation =
    Operation::new(OperationId::GetResponsibleNode, responsible).params(&[IP, PORT]);

/// Answers with the ids of all clients that this node knows.
fn clients(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let all = call
        .api
        .reader(&call.authorize(AllServices(None))?)
        .complete()?
        .clients();
    let ids: Vec<String> = all.map(|client| client.id.to_string()).collect();
    Ok(NacosAnswer::json(&ids))
}

/// Looks up the client in `clientId`: its id, its details, and when it last changed. Fails if it is
/// unknown, or if the sender lacks the permission for all namespaces.
fn requested_client(call: &NacosCall<'_>) -> Result<(ClientId, ClientDetail, Millis), NacosError> {
    let id = ClientId::from(call.single(CLIENT_ID.name, "String")?);
    let now = call.api.connections.runtime().clock().now();
    match call
        .api
        .reader(&call.authorize(AllServices(None))?)
        .client(now, &id)?
    {
        Some((detail, updated)) => Ok((id, detail, updated)),
        None => Err(NacosError::not_found(format!(
            "clientId [ {id} ] not exist"
        ))),
    }
}

/// Answers with the details of the client in `clientId`: its kind, its address and, for a
/// connection, its SDK.
fn client(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let (id, detail, updated) = requested_client(call)?;
    let (ip, port) = id.host_port();
    let connected = !id.is_address();
    let mut shown = json!({
        "clientId": id.as_str(),
        "ephemeral": !id.is_persistent(),
        "lastUpdatedTime": updated,
        "clientType": if connected { "connection" } else { "ipPort" },
        "clientIp": ip,
        "clientPort": if call.version == V2 { port.to_string().into() } else { Value::from(port) },
    });

    if connected {
        shown["connectType"] = "GRPC".into();
        shown["appName"] = detail.attributes.app.as_str().into();
        shown["version"] = detail.attributes.agent.as_str().into();
    } else if call.version == V3 {
        for name in ["connectType", "appName", "version"] {
            shown[name] = Value::Null;
        }
    }
    Ok(NacosAnswer::json(&shown))
}

/// The JSON entry for one service of a client, with the instance that it has registered there
/// (`publisher`) or its subscription (`subscriber`). Before v3, the one that is null is left out.
fn service_json(
    call: &NacosCall<'_>,
    service: &ServiceKey,
    publisher: Value,
    subscriber: Value,
) -> Value {
    if call.version == V3 {
        return json!({
            "namespaceId": service.namespace,
            "groupName": service.group,
            "serviceName": service.name,
            "publisherInfo": publisher,
            "subscriberInfo": subscriber,
        });
    }

    let mut shown = json!({
        "namespace": service.namespace,
        "group": service.group,
        "serviceName": service.name,
    });
    if !publisher.is_null() {
        shown["registeredInstance"] = publisher;
    }
    if !subscriber.is_null() {
        shown["subscriberInfo"] = subscriber;
    }
    shown
}

/// Answers with the instances that the client in `clientId` has registered.
fn published(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let (_, detail, _) = requested_client(call)?;
    let instances = detail.publishes.iter().flat_map(|(service, content)| {
        content.instances().iter().map(move |instance| {
            service_json(call, service, address_json(call, instance), Value::Null)
        })
    });
    Ok(NacosAnswer::json(&instances.collect::<Vec<_>>()))
}

/// The IP, port and cluster of an instance, as JSON of the request's API version.
fn address_json(call: &NacosCall<'_>, instance: &Instance) -> Value {
    let Instance {
        ip, port, cluster, ..
    } = instance;
    if call.version == V3 {
        return json!({"clientId": null, "ip": ip, "port": port, "clusterName": cluster});
    }
    json!({"ip": ip, "port": port, "cluster": cluster})
}

/// Answers with the services that the client in `clientId` subscribes to.
fn subscribed(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let (id, ClientDetail { subscribes, .. }, _) = requested_client(call)?;
    let (ip, port) = id.host_port();
    let address = format!("{ip}:{port}");
    let subscriber = |of: &Attributes| match call.version {
        V3 => json!({"clientId": null, "appName": of.app, "agent": of.agent, "address": address}),
        _ => json!({"app": of.app, "agent": of.agent, "addr": address}),
    };
    let services = subscribes.iter().map(|(service, attributes)| {
        service_json(call, service, Value::Null, subscriber(attributes))
    });
    Ok(NacosAnswer::json(&services.collect::<Vec<_>>()))
}

/// Answers with the clients that have registered instances of a service, optionally filtered by IP
/// and port.
fn publishers(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.service()?;
    let (ip, port) = call.address_filter()?;
    // The v3 API returns both kinds of instances.
    let ephemeral = if call.version == V2 {
        Some(call.flag("ephemeral", true)?)
    } else {
        None
    };

    let mut entries = Vec::new();
    for published in call.publishers(&service)?.unwrap_or_default() {
        // A filter that the request does not give lets every instance pass.
        let is_wanted = ip.is_none_or(|ip| published.instance.ip == ip)
            && port.is_none_or(|port| published.instance.port == port)
            && ephemeral.is_none_or(|ephemeral| published.is_ephemeral() == ephemeral);
        if is_wanted {
            let mut entry = address_json(call, &published.instance);
            entry["clientId"] = published.client.as_str().into();
            entries.push(entry);
        }
    }
    Ok(NacosAnswer::json(&entries))
}

/// Answers with this node's clients that subscribe to a service, optionally filtered by IP and
/// port.
fn subscribers(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.service()?;
    let (wanted_ip, wanted_port) = call.address_filter()?;
    let Some((_, view)) = call.api.service(&call.authorize(&service)?)? else {
        return Ok(NacosAnswer::json(&json!([])));
    };

    let mut entries = Vec::new();
    for subscription in view.subscriptions() {
        let client = &subscription.client.id;
        let (ip, port) = client.host_port();
        // A filter that the request does not give lets every subscriber pass.
        let is_wanted = wanted_ip.is_none_or(|wanted| wanted == ip)
            && wanted_port.is_none_or(|wanted| wanted == port);
        if !is_wanted {
            continue;
        }

        if call.version == V3 {
            let attributes = subscription.attributes();
            entries.push(json!({
                "clientId": client.as_str(),
                "appName": attributes.app,
                "agent": attributes.agent,
                "address": format!("{ip}:{port}"),
            }));
        } else {
            entries.push(json!({"clientId": client.as_str(), "ip": ip, "port": port}));
        }
    }
    Ok(NacosAnswer::json(&entries))
}

/// Answers with the node that is responsible for the HTTP client at `ip` and `port`.
fn responsible(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    call.required_spring_param("ip", "String")?;
    call.required_spring_param("port", "String")?;
    let (ip, port) = call.address()?;
    let cluster = call.api.cluster();
    let peer = cluster.peer(cluster.responsible(&ClientId::address(ip, port)));
    let address = peer.map_or(&cluster.address, |peer| &peer.address);
    Ok(NacosAnswer::json(&json!({"responsibleServer": address})))
}
