//! The gRPC port of the scripted Nacos.

use std::collections::BTreeSet;

use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    service::TowerToHyperService,
};
use roster_net::grpc::{
    bi_request_stream_server::{BiRequestStream, BiRequestStreamServer},
    request_server::{Request as RequestService, RequestServer},
};
use roster_wire::{
    envelope::{open, payload},
    proto::Payload,
};
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, service::Routes};

use super::{Connection, Key, Shared, State, TOKEN, merged, text};

/// The members of a response, or its `errorCode` and message.
type Answer = Result<Value, (u16, &'static str)>;

#[derive(Clone)]
struct Socket {
    member: u16,
    id: String,
    state: Shared,
}

pub(super) async fn serve(listener: TcpListener, member: u16, state: Shared) {
    while let Ok((stream, from)) = listener.accept().await {
        stream.set_nodelay(true).expect("a socket");
        let socket = Socket {
            member,
            id: format!("{}_127.0.0.1_{}", state.lock().requests.len(), from.port()),
            state: state.clone(),
        };
        let routes = Routes::new(RequestServer::new(socket.clone()))
            .add_service(BiRequestStreamServer::new(socket));
        let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes));
        tokio::spawn(
            state
                .lock()
                .sockets
                .clone()
                .run_until_cancelled_owned(serving),
        );
    }
}

#[tonic::async_trait]
impl BiRequestStream for Socket {
    type requestBiStreamStream = ReceiverStream<Result<Payload, Status>>;

    async fn request_bi_stream(
        &self,
        request: Request<Streaming<Payload>>,
    ) -> Result<Response<Self::requestBiStreamStream>, Status> {
        let (Self { member, id, state }, mut incoming, (pushes, outgoing)) =
            (self.clone(), request.into_inner(), mpsc::channel(4_096));
        tokio::spawn(async move {
            while let Ok(Some((kind, body))) =
                incoming.message().await.map(|message| message.map(open))
            {
                if kind == "ConnectionSetupRequest" {
                    let (setup, pushes) =
                        (serde_json::from_slice(&body).expect("JSON"), pushes.clone());
                    let connection = Connection {
                        member,
                        setup,
                        pushes,
                        services: BTreeSet::new(),
                        configs: BTreeSet::new(),
                    };
                    state.lock().connections.insert(id.clone(), connection);
                }
            }
            let mut state = state.lock();
            if state.connections.remove(&id).is_none() {
                return;
            }
            state
                .services
                .values_mut()
                .for_each(|service| service.is_changed |= service.owners.remove(&id).is_some());
            state.refresh();
        });
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }
}

#[tonic::async_trait]
impl RequestService for Socket {
    async fn request(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let token = request
            .get_ref()
            .metadata
            .as_ref()
            .and_then(|metadata| metadata.headers.get("accessToken"));
        let is_admin = token == Some(&format!("{TOKEN}nacos"));
        let (kind, body) = open(request.into_inner());
        let answer = self.state.lock().call(
            &self.id,
            &kind,
            &serde_json::from_slice(&body).expect("JSON"),
            is_admin,
        );
        let kind = match (&*kind, &answer) {
            (_, Err((_, message))) if *message != NO_CONFIG => "ErrorResponse".to_owned(),
            ("ServiceQueryRequest", _) => "QueryServiceResponse".to_owned(),
            ("ConfigBatchListenRequest", _) => "ConfigChangeBatchListenResponse".to_owned(),
            _ => kind.replace("Request", "Response"),
        };
        let body = match answer {
            Ok(members) => merged(
                json!({"resultCode": 200, "errorCode": 0, "success": true}),
                &members,
            ),
            Err((code, message)) => {
                json!({"resultCode": 500, "errorCode": code, "message": message, "success": false})
            }
        };
        Ok(Response::new(payload(&kind, body.to_string())))
    }
}

const NO_CONFIG: &str = "config data not exist";

fn set_member(set: &mut BTreeSet<Key>, key: Key, is_member: &Value) {
    set.remove(&key);
    set.extend((is_member == true).then_some(key));
}

impl State {
    fn call(&mut self, id: &str, kind: &str, body: &Value, is_admin: bool) -> Answer {
        let fault = self.receive(kind);
        if self.is_starting {
            return Err((300, "Server is starting,please try later."));
        } else if kind == "ServerCheckRequest" {
            fault.map_or(Ok(()), Err)?;
            return Ok(json!({"connectionId": id, "supportAbilityNegotiation": true}));
        }
        // An empty namespace is another place than `public`.
        let service: Key =
            ["namespace", "groupName", "serviceName"].map(|name| text(&body[name]).into());
        let config = |of: &Value| -> Key {
            ["tenant", "group", "dataId"].map(|name| text(&of[name]).into())
        };
        let connection = self
            .connections
            .get_mut(id)
            .ok_or((301, "Connection is unregistered."))?;
        fault.map_or(Ok(()), Err)?;
        match kind {
            "HealthCheckRequest" => return Ok(Value::Null),
            _ if self.clients_log_in && !is_admin => return Err((403, "user not found!")),
            "SubscribeServiceRequest" => {
                set_member(
                    &mut connection.services,
                    service.clone(),
                    &body["subscribe"],
                );
                return Ok(json!({"serviceInfo": self.service_info(&service)}));
            }
            "ServiceQueryRequest" => {
                return Ok(json!({"serviceInfo": self.service_info(&service)}));
            }
            // The MD5 of `trial`, the content of all gray releases by tag.
            "ConfigQueryRequest" if body["tag"].is_string() => {
                return Ok(json!({"md5": "58723627fcebc230ab0d53ddf5f16e34"}));
            }
            "ConfigQueryRequest" => {
                return self
                    .cached_configs
                    .get(&config(body))
                    .cloned()
                    .ok_or((300, NO_CONFIG));
            }
            "ConfigBatchListenRequest" => {
                for one in body["configListenContexts"].as_array().expect("a list") {
                    set_member(&mut connection.configs, config(one), &body["listen"]);
                }
                return Ok(json!({"changedConfigs": []}));
            }
            "InstanceRequest" | "BatchInstanceRequest" => {
                self.write_instances(id, &service.join("/"), body)?;
            }
            "ConfigPublishRequest" => {
                self.publish(
                    &config(body).join("/"),
                    text(&body["content"]),
                    &body["additionMap"],
                );
            }
            "ConfigRemoveRequest" => self.remove(&config(body).join("/")),
            _ => {
                self.unknown.push(kind.to_owned());
                return Err((302, "RequestHandler Not Found"));
            }
        }
        self.writes += 1;
        Ok(json!({"type": body["type"]}))
    }

    /// Each write replaces all that the connection has in the service. After a rejection that
    /// stays.
    fn write_instances(
        &mut self,
        id: &str,
        name: &str,
        body: &Value,
    ) -> Result<(), (u16, &'static str)> {
        let instances = match text(&body["type"]) {
            "batchRegisterInstance" => body["instances"].as_array().expect("a list").clone(),
            "registerInstance" => vec![body["instance"].clone()],
            "deregisterInstance" => Vec::new(),
            _ => return Err((400, "Unsupported request type")),
        };
        for one in &instances {
            let metadata = one["metadata"].as_object().into_iter().flatten();
            if metadata
                .map(|(key, value)| key.len() + text(value).len())
                .sum::<usize>()
                > 1_024
            {
                return Err((
                    400,
                    "Param 'Metadata' is illegal, the param length should not exceed 1024.",
                ));
            } else if body["instances"].is_array() && text(&one["serviceName"]).contains("@@") {
                return Err((
                    400,
                    "Param 'serviceName' is illegal, illegal characters should not appear in the \
                     param.",
                ));
            }
        }
        if self.service(name).is_persistent {
            return Err((
                400,
                "Current service is persistent service, can't batch register ephemeral instance. ",
            ));
        }
        self.service(name).owners.insert(id.to_owned(), instances);
        Ok(())
    }
}
