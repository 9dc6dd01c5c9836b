//! Follows another Roster cluster through its watch (`proto/watch.proto`).

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use prost::Message;
use roster_engine::{
    import::ImportedService,
    registry::{WatchScope, address},
};
use roster_model::{
    Address, Instance, Millis, ParamName, ServiceKey, SiteLink, check_param, limits,
};
use roster_net::grpc::service_watch_client::ServiceWatchClient;
use roster_wire::proto::{watch as proto, watch::watch_event::Event};
use tonic::{Code, Request, Status, Streaming};

use crate::{
    remote::{BridgeError, RemoteServer, TIMEOUT, with_timeout},
    task::{BridgeTask, STALE_MILLIS},
};

/// The most changes of instances per second that are taken from one site. The watch merges what has
/// to wait.
const CHANGES_PER_SECOND: u32 = 50_000;
/// The shortest time between two full copies that fetch what the budget had no room for.
const REFETCH_MILLIS: Millis = 60_000;

/// Tests a link by opening a watch at the site's nodes until one accepts. If none does, returns the
/// last error.
pub fn verify<'a>(mark: &'a str, link: &'a SiteLink) -> BoxFuture<'a, Result<(), BridgeError>> {
    Box::pin(async move {
        let mut result = Ok(());
        for url in &link.remote.urls {
            result = open(mark, link, url, "now").await.map(drop);
            if result.is_ok() {
                break;
            }
        }
        result
    })
}

/// Imports a site's instances from one of its nodes, and moves on to the next after each failure,
/// resuming at the last revision. Never completes, unless the link has no URL.
pub(super) async fn run(task: &BridgeTask, link: &SiteLink) {
    let mut revision = String::new();
    for url in link.remote.urls.iter().cycle() {
        let Err(error) = follow(task, link, url, &mut revision).await;
        task.back_off(error).await;
    }
}

/// Parses the patterns that select the services of a link.
fn scope(link: &SiteLink) -> Result<WatchScope, BridgeError> {
    let [namespace, group, service] = &link.services;
    WatchScope::parse(namespace, group, service)
        .map_err(|error| BridgeError::Invalid(error.to_string()))
}

/// Logs in at one node of the site, and opens a watch that resumes at `revision`. An empty revision
/// asks for a full copy.
async fn open(
    mark: &str,
    link: &SiteLink,
    url: &str,
    revision: &str,
) -> Result<(RemoteServer, Streaming<proto::WatchEvent>), BridgeError> {
    scope(link)?;
    let server = RemoteServer::new(
        mark,
        &link.remote,
        url,
        "/v3/auth/user/login",
        CHANGES_PER_SECOND,
    )?;
    let [namespace, group, service] = link.services.clone();
    let mut request = Request::new(proto::WatchRequest {
        namespace,
        group,
        service,
        revision: revision.to_owned(),
    });
    if let Some(token) = server.token().await? {
        request.metadata_mut().insert(
            "accesstoken",
            token
                .parse()
                .map_err(|_| BridgeError::Login(server.url.root()))?,
        );
    }
    let mut client = ServiceWatchClient::new(server.channel(&server.url).await?)
        .max_decoding_message_size(limits::MESSAGE_BYTES);
    let response = with_timeout(url, TIMEOUT, async { Ok(client.watch(request).await) }).await?;
    let events = response
        .map_err(|status| refusal(url, &status))?
        .into_inner();
    Ok((server, events))
}

/// Converts the gRPC status of a failed watch into an error for the operator.
fn refusal(url: &str, status: &Status) -> BridgeError {
    match status.code() {
        Code::Unauthenticated | Code::PermissionDenied => {
            BridgeError::Denied(format!("the watch at {url}"))
        }
        _ if status.message() == crate::remote::LOOP => {
            BridgeError::Invalid(format!("{url}: {}", status.message()))
        }
        _ => BridgeError::Unreachable(format!("the watch at {url} fails: {}", status.message())),
    }
}

/// A large change of a service comes in several events. It is imported as a whole, so that the list
/// is never short.
#[derive(Default)]
struct ServiceParts {
    key: Arc<ServiceKey>,
    /// True if `instances` is the whole list of the service, false if it has only changes.
    replaces: bool,
    /// The instances by address. None stands for a removal.
    instances: BTreeMap<Address, Option<Instance>>,
    /// The total weight of the events so far, in instances or KiB. It limits how much is buffered.
    weight: usize,
}

impl ServiceParts {
    /// Merges the next event of the service. A full list discards the parts before it.
    fn add(&mut self, part: ImportedService, weight: usize) {
        match part.removed {
            None => {
                self.replaces = true;
                self.instances.clear();
            }
            Some(removed) => self
                .instances
                .extend(removed.into_iter().map(|address| (address, None))),
        }
        self.instances.extend(
            part.instances
                .into_iter()
                .map(|one| (address(&one), Some(one))),
        );
        self.weight += weight;
    }

    /// Combines the collected parts into one update for the importer.
    fn join(self) -> ImportedService {
        let gone = self
            .instances
            .iter()
            .filter(|(_, one)| one.is_none())
            .map(|(address, _)| address.clone());
        let removed = (!self.replaces).then(|| gone.collect());
        ImportedService {
            key: self.key,
            instances: self.instances.into_values().flatten().collect(),
            removed,
        }
    }
}

/// Imports the watch events of one node of the site, until an error.
///
/// `revision` is kept at the state of the site that the importer has exactly, so that the next
/// connection can resume there. It is empty while the importer is between two revisions.
async fn follow(
    task: &BridgeTask,
    link: &SiteLink,
    url: &str,
    revision: &mut String,
) -> Result<Infallible, BridgeError> {
    let scope = scope(link)?;
    if scope.one().is_some() {
        // Such a watch would also resume at a site that has restarted empty, and say that the
        // service is gone.
        revision.clear();
    }
    let (server, mut events) = open(&task.origin.mark, link, url, revision).await?;
    let began = task.now();
    let mut partial: Option<ServiceParts> = None;
    loop {
        let message = with_timeout(url, Duration::from_millis(STALE_MILLIS), async {
            Ok(events.message().await)
        })
        .await?;
        let ended = || BridgeError::Unreachable(format!("{url} has ended the watch"));
        let message = message
            .map_err(|status| refusal(url, &status))?
            .ok_or_else(ended)?;
        let bytes = message.encoded_len();
        let event = message.event;
        let update = event
            .as_ref()
            .and_then(decode)
            .filter(|update| scope.matches(&update.key));
        let size = if let Some(Event::Service(one)) = &event {
            one.instances.len() + one.removed.len()
        } else {
            0
        };
        let weight = 1 + size.max(bytes / 1024);
        server.pacer.wait(weight as u32).await;
        task.record_contact();
        if event.is_some() {
            revision.clear();
        }
        if let Some(whole) =
            partial.take_if(|parts| update.as_ref().is_none_or(|next| next.key != parts.key))
        {
            task.import(whole.join()).await;
        }
        if let Some(update) = update {
            partial
                .get_or_insert_with(|| ServiceParts {
                    key: update.key.clone(),
                    ..ServiceParts::default()
                })
                .add(update, weight);
        }
        if let Some(whole) = partial
            .take_if(|parts| size < limits::WATCHED_INSTANCES || parts.weight / 4 > link.budget)
        {
            task.import(whole.join()).await;
        }
        match event {
            Some(Event::Reset(_)) => task.reset(),
            Some(Event::Revision(state)) => *revision = state,
            _ => {}
        }
        if !revision.is_empty() {
            task.confirm().await;
            let counts = task.importer.lock().counts();
            let advice = || {
                format!(
                    "the site shows no instance in {}; check these names, and what the user may \
                     read there",
                    link.services.join(":")
                )
            };
            task.note(
                "services",
                (counts.instances + counts.refused == 0)
                    .then(advice)
                    .into_iter()
                    .collect(),
            );
            if counts.refused > 0
                && counts.weight <= link.budget - link.budget.div_ceil(10)
                && task.now().since(began) > REFETCH_MILLIS + link.hold
            {
                revision.clear();
                return Err(BridgeError::Invalid(
                    "the budget has room again, so the site is copied anew".into(),
                ));
            }
        }
    }
}

/// Converts a watch event into an update for the importer, without illegal instances. A deleted
/// service becomes an empty list. None if the event is not about a service, or the name is illegal.
fn decode(event: &Event) -> Option<ImportedService> {
    let key = |proto::ServiceName {
                   namespace,
                   group,
                   name,
               }: &proto::ServiceName| {
        ServiceKey::new(namespace, group, name)
            .ok()
            .filter(|_| !name.trim().is_empty())
            .map(Arc::new)
    };
    match event {
        Event::Gone(name) => Some(ImportedService {
            key: key(name)?,
            instances: Vec::new(),
            removed: None,
        }),
        Event::Service(update) => Some(ImportedService {
            key: key(update.service.as_ref()?)?,
            instances: update
                .instances
                .iter()
                .filter_map(decode_instance)
                .collect(),
            removed: (!update.replace)
                .then(|| update.removed.iter().filter_map(decode_address).collect()),
        }),
        Event::Reset(_) | Event::Revision(_) => None,
    }
}

/// Validates an address that the site has sent. None if its IP, port or cluster is illegal.
fn decode_address(proto::Address { ip, port, cluster }: &proto::Address) -> Option<Address> {
    check_param(ParamName::Ip, ip)
        .and(check_param(ParamName::Cluster, cluster))
        .ok()
        .filter(|()| !cluster.trim().is_empty())?;
    Some(Address {
        ip: ip.into(),
        port: (*port).try_into().ok()?,
        cluster: cluster.into(),
    })
}

/// Converts an instance that the site has sent. None if its address is illegal or its weight is not
/// finite.
fn decode_instance(instance: &proto::Instance) -> Option<Instance> {
    let Address { ip, port, cluster } = decode_address(instance.address.as_ref()?)?;
    let proto::Instance {
        weight,
        healthy,
        enabled,
        ..
    } = *instance;
    let metadata = instance
        .metadata
        .iter()
        .map(|(key, value)| (key.into(), value.into()))
        .collect();
    weight.is_finite().then(|| Instance {
        ip,
        port,
        cluster,
        weight,
        healthy,
        enabled,
        metadata,
        ..Instance::default()
    })
}
