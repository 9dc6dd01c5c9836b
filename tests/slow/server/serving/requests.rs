//! A new request of each protocol, and what its answer means to the client.

use domain::{
    base::{Message, Rtype, iana::Rcode},
    rdata::Srv,
};
use roster_model::md5_of;
use serde_json::{Value, json};
use strum::VariantArray;

use super::{
    states::{Fixture, NEW, Name, OLD, State},
    streams::{Watcher, Xds, ports_of_hosts},
};
use crate::server::support::{
    BiStream, ENDPOINTS, EmbeddedNode, HttpAnswer, HttpRequest, JAVA, Node, RawClient, Session,
    Subscriber, dns, encoded, instance, named, parsed,
    xds::{self, CLUSTER},
};

/// The header of a program that is no SDK.
const SCRIPT: (&str, &str) = ("User-Agent", "curl/8.0");

#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum Request {
    Readiness,
    GrpcServerCheck,
    GrpcConnect,
    GrpcRegister,
    GrpcQuery,
    GrpcSubscribe,
    GrpcNames,
    GrpcConfig,
    /// The listener has the old content.
    GrpcListen,
    /// The client knows the name already if the node does not.
    FuzzyWatch,
    SdkRegister,
    SdkBeat,
    SdkList,
    /// A list with a port for pushes over UDP.
    SdkSubscribe,
    SdkNames,
    ScriptRegister,
    ScriptBeat,
    ScriptList,
    ScriptListV3,
    AdminList,
    CatalogList,
    ScriptNames,
    HttpConfig,
    /// The listener has the old content.
    LongPoll,
    NativeList,
    Prometheus,
    Dns,
    XdsEndpoints,
    XdsClusters,
    GrpcWatch,
    HttpWatch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The newest data of the node, or an acknowledgement.
    Right,
    /// "Nothing": the client throws away what it has.
    Empty,
    /// The client keeps what it has, and tries again or elsewhere.
    Error,
    /// The request succeeds, but says nothing of the name. So the client keeps what it has.
    Held,
    /// Other data, or an error that blames the client.
    Wrong,
}

impl Answer {
    fn of_ports(ports: &[u64]) -> Self {
        match ports {
            [] => Self::Empty,
            NEW => Self::Right,
            _ => Self::Wrong,
        }
    }

    fn of_names(names: &Value, name: &str) -> Self {
        let names = names.as_array().expect("names");
        if names.contains(&name.into()) {
            Self::Right
        } else {
            Self::Empty
        }
    }

    /// What a listener makes of the response that names its config, or does not.
    fn of_changes(changes: &str, name: &str) -> Self {
        if !changes.contains(name) {
            Self::Held
        } else if name == Name::Persistent.text() {
            Self::Right
        } else {
            Self::Empty
        }
    }
}

/// Sends requests. Those of an SDK over gRPC use a connection from before the state.
pub struct Caller<'a> {
    node: &'a EmbeddedNode,
    client: RawClient,
    /// None at a node that has never served.
    stream: Option<BiStream>,
}

impl<'a> Caller<'a> {
    pub async fn connect(fixture: &'a Fixture) -> Self {
        let node = &fixture.node;
        let (client, stream) = if fixture.state == State::Loading {
            (RawClient::open(node.grpc_port()).await, None)
        } else {
            let session = Session::connect(node).await;
            (session.client, Some(session.stream))
        };
        Self {
            node,
            client,
            stream,
        }
    }

    pub async fn wait_until_closed(&self) {
        let stream = self.stream.as_ref().expect("a stream");
        stream.wait_end().await.expect("the node ends the stream");
    }

    pub async fn ask(&self, request: Request, name: &str) -> Answer {
        self.send(request, name).await.unwrap_or_else(|other| other)
    }

    /// The error is the answer of a request that did not succeed.
    async fn send(&self, request: Request, name: &str) -> Result<Answer, Answer> {
        let list = format!("/nacos/v1/ns/instance/list?serviceName={name}");
        match request {
            Request::Readiness => {
                let readiness = HttpRequest::new("GET", "/v3/console/health/readiness");
                http(self.node, readiness).await.map(|_| Answer::Right)
            }
            Request::GrpcServerCheck => {
                let client = RawClient::open(self.node.grpc_port()).await;
                let checked = grpc(&client, "ServerCheckRequest", "{}".into()).await;
                checked.map(|_| Answer::Right)
            }
            Request::GrpcConnect => {
                let client = RawClient::open(self.node.grpc_port()).await;
                let opened = client.try_stream().await;
                opened.map(|()| Answer::Right).or(Err(Answer::Error))
            }
            Request::GrpcRegister => {
                let body = json!({"type": "registerInstance", "instance": instance(1)});
                let registered = grpc(&self.client, "InstanceRequest", named("new", body)).await;
                registered.map(|_| Answer::Right)
            }
            Request::GrpcQuery => self.grpc_list("ServiceQueryRequest", name).await,
            Request::GrpcSubscribe => self.grpc_list("SubscribeServiceRequest", name).await,
            Request::GrpcNames => self.grpc_names(name).await,
            Request::GrpcConfig => Ok(Answer::of_ports(&grpc_config(&self.client, name).await?)),
            Request::GrpcListen => {
                let changes = grpc_listen(&self.client, name, OLD).await?;
                Ok(Answer::of_changes(&changes, name))
            }
            Request::FuzzyWatch => self.fuzzy_watch(name).await,
            Request::SdkRegister => self.register(JAVA, 11).await,
            Request::ScriptRegister => self.register(SCRIPT, 12).await,
            Request::SdkBeat => match self.beat(JAVA, 13).await {
                // A node that moves its clients sends an SDK away, but never twice in a row.
                Err(Answer::Error) => self.beat(JAVA, 13).await,
                answer => answer,
            },
            Request::ScriptBeat => self.beat(SCRIPT, 14).await,
            Request::SdkList => self.list(JAVA, &list, "hosts").await,
            Request::SdkSubscribe => {
                let subscriber = Subscriber::new().await;
                let target = format!("{list}&clientIP=127.0.0.1&udpPort={}", subscriber.port());
                self.list(JAVA, &target, "hosts").await
            }
            Request::ScriptList => self.list(SCRIPT, &list, "hosts").await,
            Request::ScriptListV3 => {
                let target = list.replace("/v1/", "/v3/client/");
                self.list(SCRIPT, &target, "data").await
            }
            Request::AdminList => {
                let target = list.replace("/v1/", "/v3/admin/");
                self.list(SCRIPT, &target, "data").await
            }
            Request::CatalogList => {
                let target = format!(
                    "/nacos/v1/ns/catalog/instances?serviceName={name}&clusterName=DEFAULT\
                     &pageNo=1&pageSize=99"
                );
                self.list(SCRIPT, &target, "list").await
            }
            Request::NativeList => {
                let target = format!("/roster/v1/instances?service={name}");
                self.list(SCRIPT, &target, "instances").await
            }
            Request::SdkNames => self.names(JAVA, name).await,
            Request::ScriptNames => self.names(SCRIPT, name).await,
            Request::HttpConfig => {
                let ports = http_config(self.node.http_port(), name).await?;
                Ok(Answer::of_ports(&ports))
            }
            Request::LongPoll => {
                let changes = long_poll(self.node.http_port(), name, OLD, 50).await?;
                Ok(Answer::of_changes(&changes, name))
            }
            Request::Prometheus => self.prometheus(name).await,
            Request::Dns => Ok(self.dns(name).await),
            Request::XdsEndpoints => self.xds(ENDPOINTS, name).await,
            Request::XdsClusters => self.xds(CLUSTER, name).await,
            Request::GrpcWatch => snapshot(Watcher::over_grpc(self.node, name).await?).await,
            Request::HttpWatch => snapshot(Watcher::over_http(self.node, name).await?).await,
        }
    }

    async fn grpc_list(&self, kind: &str, name: &str) -> Result<Answer, Answer> {
        let body = grpc(&self.client, kind, named(name, json!({"subscribe": true}))).await?;
        let ports = ports_of_hosts(&body["serviceInfo"]["hosts"]);
        Ok(Answer::of_ports(&ports))
    }

    async fn grpc_names(&self, name: &str) -> Result<Answer, Answer> {
        let page = named("", json!({"pageNo": 1, "pageSize": 100}));
        let body = grpc(&self.client, "ServiceListRequest", page).await?;
        Ok(Answer::of_names(&body["serviceNames"], name))
    }

    async fn fuzzy_watch(&self, name: &str) -> Result<Answer, Answer> {
        let is_at_node = [Name::Ephemeral, Name::Persistent]
            .map(Name::text)
            .contains(&name);
        let key = format!("public@@DEFAULT_GROUP@@{name}");
        let known = Vec::from_iter((!is_at_node).then_some(&key));
        let pattern = format!("public>>DEFAULT_GROUP>>{name}*");
        let watch = json!({
            "watchType": "WATCH",
            "initializing": true,
            "groupKeyPattern": pattern,
            "receivedGroupKeys": known,
        });
        grpc(&self.client, "NamingFuzzyWatchRequest", watch.to_string()).await?;

        let stream = self.stream.as_ref().expect("a stream");
        let finished = stream.wait(|messages| {
            let pushes = messages
                .iter()
                .filter(|it| it.kind.starts_with("NamingFuzzyWatch"));
            let bodies = pushes.map(|push| push.body.to_string());
            let text: String = bodies.filter(|body| body.contains(name)).collect();
            text.contains("FINISH").then_some(text)
        });
        let pushed = finished.await.ok_or(Answer::Wrong)?;

        Ok(if pushed.contains("DELETE_SERVICE") {
            Answer::Empty
        } else if pushed.contains("ADD_SERVICE") {
            Answer::Right
        } else {
            Answer::Held
        })
    }

    async fn register(&self, agent: (&str, &str), port: u16) -> Result<Answer, Answer> {
        let target = format!("/nacos/v1/ns/instance?serviceName=new&ip=10.0.0.2&port={port}");
        let request = HttpRequest::new("POST", &target).headers(&[agent]);
        http(self.node, request).await.map(|_| Answer::Right)
    }

    async fn beat(&self, agent: (&str, &str), port: u16) -> Result<Answer, Answer> {
        let beat = json!({"ip": "10.0.0.2", "port": port}).to_string();
        let query = encoded(&[("serviceName", "DEFAULT_GROUP@@new"), ("beat", &beat)]);
        let target = format!("/nacos/v1/ns/instance/beat?{query}");

        let request = HttpRequest::new("PUT", &target).headers(&[agent]);
        let is_acknowledged = parsed(&http(self.node, request).await?)["code"] == 10_200;
        is_acknowledged
            .then_some(Answer::Right)
            .ok_or(Answer::Wrong)
    }

    async fn get(&self, agent: (&str, &str), target: &str) -> Result<Value, Answer> {
        let request = HttpRequest::new("GET", target).headers(&[agent]);
        Ok(parsed(&http(self.node, request).await?))
    }

    /// Asks for a list that has its instances in this `member`.
    async fn list(
        &self,
        agent: (&str, &str),
        target: &str,
        member: &str,
    ) -> Result<Answer, Answer> {
        let list = self.get(agent, target).await?;
        Ok(Answer::of_ports(&ports_of_hosts(&list[member])))
    }

    async fn names(&self, agent: (&str, &str), name: &str) -> Result<Answer, Answer> {
        let target = "/nacos/v1/ns/service/list?pageNo=1&pageSize=100";
        Ok(Answer::of_names(
            &self.get(agent, target).await?["doms"],
            name,
        ))
    }

    async fn prometheus(&self, name: &str) -> Result<Answer, Answer> {
        let target = format!("/nacos/prometheus/namespaceId/public/service/{name}");
        let groups = self.get(SCRIPT, &target).await?;

        let port = |group: &Value| {
            group["targets"][0]
                .as_str()?
                .split_once(':')?
                .1
                .parse()
                .ok()
        };
        let groups = groups.as_array().expect("a list");
        let mut ports = Vec::from_iter(groups.iter().map(|group| port(group).expect("a target")));
        ports.sort_unstable();
        Ok(Answer::of_ports(&ports))
    }

    async fn dns(&self, name: &str) -> Answer {
        let address = self.node.server().dns_address().expect("DNS is on");
        let name = format!("{name}.service.nacos");
        let Some(answer) = dns::udp_unless_closed(address, &name, Rtype::SRV).await else {
            return Answer::Error;
        };
        let message = Message::from_octets(answer).expect("a header");

        let records = message.answer().expect("records").limit_to::<Srv<_>>();
        let ports = records.map(|record| record.expect("valid").data().port().into());
        let mut ports: Vec<u64> = ports.collect();
        ports.sort_unstable();

        match message.header().rcode() {
            Rcode::NOERROR | Rcode::NXDOMAIN => Answer::of_ports(&ports),
            Rcode::SERVFAIL => Answer::Error,
            _ => Answer::Wrong,
        }
    }

    async fn xds(&self, kind: &'static str, name: &str) -> Result<Answer, Answer> {
        let mut stream = Xds::open(self.node, kind, name).await?;

        // Listeners are always answered. A node sends all that is due before it waits for the next
        // request, so an answer that has not come before the second listener is withheld.
        for listener in ["first", "second"] {
            stream.ask_for_listener(listener);
            let response = stream.next().await.ok_or(Answer::Error)?;
            if response.type_url != xds::LISTENER {
                return Ok(Answer::of_ports(&stream.ports(&response)));
            }
        }
        Ok(Answer::Held)
    }
}

async fn snapshot(mut watcher: Watcher) -> Result<Answer, Answer> {
    let ports = watcher.next().await.ok_or(Answer::Error)?;
    Ok(Answer::of_ports(&ports))
}

/// The body of the response, if the request succeeds.
async fn grpc(client: &RawClient, kind: &str, body: String) -> Result<Value, Answer> {
    const CONFIG_NOT_FOUND: u64 = 300;

    let body = client.call(kind, body).await.or(Err(Answer::Error))?.body;
    if body["resultCode"] == 200 {
        Ok(body)
    } else if kind == "ConfigQueryRequest" && body["errorCode"] == CONFIG_NOT_FOUND {
        Err(Answer::Empty)
    } else {
        Err(Answer::Error)
    }
}

/// The body of the response, if the request succeeds.
async fn http(node: &Node, request: HttpRequest) -> Result<String, Answer> {
    body_of(&request.to(node).await)
}

fn body_of(response: &HttpAnswer) -> Result<String, Answer> {
    match response.status {
        200 => Ok(response.text()),
        status => Err(of_status(status)),
    }
}

/// What an HTTP status other than 200 means.
pub fn of_status(status: u16) -> Answer {
    match status {
        404 => Answer::Empty,
        500.. => Answer::Error,
        _ => Answer::Wrong,
    }
}

fn ports_of_config(content: &str) -> Vec<u64> {
    serde_json::from_str(content).expect("a list of ports")
}

pub async fn grpc_config(client: &RawClient, name: &str) -> Result<Vec<u64>, Answer> {
    let query = json!({"dataId": name, "group": "DEFAULT_GROUP"});
    let body = grpc(client, "ConfigQueryRequest", query.to_string()).await?;
    Ok(ports_of_config(body["content"].as_str().expect("a text")))
}

/// Listens to a config of which the client has the content `known`. Returns the changed configs.
pub async fn grpc_listen(client: &RawClient, name: &str, known: &[u64]) -> Result<String, Answer> {
    let md5 = md5_of(&format!("{known:?}"));
    let context = json!({"dataId": name, "group": "DEFAULT_GROUP", "md5": md5});
    let request = json!({"listen": true, "configListenContexts": [context]});

    let body = grpc(client, "ConfigBatchListenRequest", request.to_string()).await?;
    Ok(body["changedConfigs"].to_string())
}

pub async fn http_config(port: u16, name: &str) -> Result<Vec<u64>, Answer> {
    let target = format!("/nacos/v1/cs/configs?dataId={name}&group=DEFAULT_GROUP");
    let request = HttpRequest::new("GET", &target).headers(&[JAVA]);
    let response = request.send(port).await.expect("answered");
    Ok(ports_of_config(&body_of(&response)?))
}

/// Like [`grpc_listen`], but waits for a change for so many milliseconds.
pub async fn long_poll(
    port: u16,
    name: &str,
    known: &[u64],
    millis: u64,
) -> Result<String, Answer> {
    let md5 = md5_of(&format!("{known:?}"));
    let listening = format!("{name}\u{2}DEFAULT_GROUP\u{2}{md5}\u{1}");
    let request = HttpRequest::new("POST", "/nacos/v1/cs/configs/listener")
        .headers(&[JAVA, ("Long-Pulling-Timeout", &millis.to_string())])
        .form(&encoded(&[("Listening-Configs", &listening)]));
    body_of(&request.send(port).await.expect("answered"))
}
