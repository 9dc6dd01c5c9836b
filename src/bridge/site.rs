//! Follows another Roster cluster through its watch (`proto/watch.proto`).

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use prost::Message;
use roster_engine::{
    import::ImportedService,
    registry::{WatchScope, address},
};
use roster_model::{
    Address, Instance, InstanceId, Millis, ParamName, ServiceKey, SiteLink, Tick, check_param,
    limits,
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
fn parse_scope(link: &SiteLink) -> Result<WatchScope, BridgeError> {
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
    // Reject illegal patterns without asking the site.
    parse_scope(link)?;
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
        last_revision: revision.to_owned(),
    });
    if let Some(token) = server.token().await? {
        let token = token
            .parse()
            .map_err(|_| BridgeError::Login(server.url.root()))?;
        request.metadata_mut().insert("accesstoken", token);
    }

    let mut client = ServiceWatchClient::new(server.channel(&server.url).await?)
        .max_decoding_message_size(limits::MESSAGE_BYTES);
    let response = with_timeout(url, TIMEOUT, async { Ok(client.watch(request).await) }).await?;
    let events = response
        .map_err(|status| rejection(url, &status))?
        .into_inner();
    Ok((server, events))
}

/// Converts the gRPC status of a failed watch into an error for the operator.
fn rejection(url: &str, status: &Status) -> BridgeError {
    match status.code() {
        Code::Unauthenticated | Code::PermissionDenied => {
            BridgeError::Denied(format!("the watch at {url}"))
        }
        _ if status.message() == crate::remote::LOOP_MESSAGE => {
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
    /// The total cost of the events so far, in instances or KiB. It limits how much is buffered.
    cost: usize,
}

impl ServiceParts {
    /// Merges the next event of the service. A full list discards the parts before it.
    fn add(&mut self, part: ImportedService, cost: usize) {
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
                .map(|instance| (address(&instance), Some(instance))),
        );
        self.cost += cost;
    }

    /// Combines the collected parts into one update for the importer.
    fn join(self) -> ImportedService {
        let gone = self
            .instances
            .iter()
            .filter(|(_, instance)| instance.is_none())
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
    let scope = parse_scope(link)?;
    let is_single_service = scope.one().is_some();
    if is_single_service {
        // Never resume the watch of a single service. A site that has restarted empty would accept
        // the revision, and say that the service is gone.
        revision.clear();
    }
    let (server, mut events) = open(&task.origin.mark, link, url, revision).await?;
    let began = task.now();

    let mut partial: Option<ServiceParts> = None;
    loop {
        let message = next_message(&mut events, url).await?;
        let size = EventSize::of(&message);
        server.pacer.wait(size.cost as u32).await;
        task.record_contact();

        // After any message but a keep-alive, the watch cannot resume from the last revision.
        let is_keep_alive = message.event.is_none();
        if !is_keep_alive {
            revision.clear();
        }
        let update = message
            .event
            .as_ref()
            .and_then(decode)
            .filter(|update| scope.matches(&update.key));
        import_part(task, link, &mut partial, update, size).await;

        match message.event {
            Some(Event::Reset(_)) => task.begin_full_copy(),
            Some(Event::Revision(state)) => *revision = state,
            _ => {}
        }

        // At a revision the importer has exactly what the site has.
        if !revision.is_empty() {
            task.confirm_full_copy().await;
            note_if_empty(task, link);
            if needs_refetch(task, link, began) {
                // The error ends this watch, and without a revision the next one gets everything.
                revision.clear();
                return Err(BridgeError::Invalid(
                    "the link is below its instance limit again, so the site is resynchronized"
                        .into(),
                ));
            }
        }
    }
}

/// Waits for the next message of a watch. Fails if the watch ends, or is silent for too long.
async fn next_message(
    events: &mut Streaming<proto::WatchEvent>,
    url: &str,
) -> Result<proto::WatchEvent, BridgeError> {
    let timeout = Duration::from_millis(STALE_MILLIS);
    match with_timeout(url, timeout, async { Ok(events.message().await) }).await? {
        Ok(Some(message)) => Ok(message),
        Ok(None) => Err(BridgeError::Unreachable(format!(
            "{url} has ended the watch"
        ))),
        Err(status) => Err(rejection(url, &status)),
    }
}

/// How large a message of the watch is.
#[derive(Clone, Copy)]
struct EventSize {
    /// The number of changed and removed instances.
    instances: usize,
    /// The cost for the rate limit and the buffer: instances or KiB, whichever is more.
    cost: usize,
}

impl EventSize {
    fn of(message: &proto::WatchEvent) -> Self {
        let instances = match &message.event {
            Some(Event::Service(update)) => update.instances.len() + update.removed.len(),
            _ => 0,
        };
        let cost = 1 + instances.max(message.encoded_len() / 1024);
        Self { instances, cost }
    }
}

/// Collects the parts of a service in `partial`, and imports them when they are complete. `update`
/// is None for a message that is about no service of the link.
async fn import_part(
    task: &BridgeTask,
    link: &SiteLink,
    partial: &mut Option<ServiceParts>,
    update: Option<ImportedService>,
    size: EventSize,
) {
    // A message about anything else ends the service before it.
    let continues_service = match (&*partial, &update) {
        (Some(parts), Some(next)) => parts.key == next.key,
        _ => false,
    };
    if !continues_service && let Some(parts) = partial.take() {
        task.import(parts.join()).await;
    }
    let Some(update) = update else {
        return;
    };

    let mut parts = partial.take().unwrap_or_else(|| ServiceParts {
        key: update.key.clone(),
        ..ServiceParts::default()
    });
    parts.add(update, size.cost);

    // The service can continue in the next message only if this one is full.
    let is_complete = size.instances < limits::WATCHED_INSTANCES;
    // Buffer about four times the budget of the link at most, or a site that keeps sending full
    // messages would fill the memory.
    let is_too_large = parts.cost / 4 > link.budget;
    if is_complete || is_too_large {
        task.import(parts.join()).await;
    } else {
        *partial = Some(parts);
    }
}

/// Tells the operator if the site shows no instance at all, and otherwise clears that note.
fn note_if_empty(task: &BridgeTask, link: &SiteLink) {
    let counts = task.importer.lock().counts();
    let mut notes = Vec::new();
    if counts.instances + counts.rejected == 0 {
        notes.push(format!(
            "the site shows no instance in {}; check these names, and what the user may read there",
            link.services.join(":")
        ));
    }
    task.set_notes("services", notes);
}

/// Whether a new full copy is due, because instances were rejected and a tenth of the budget is
/// free again. The watch that `began` then would not repeat these instances.
fn needs_refetch(task: &BridgeTask, link: &SiteLink, began: Tick) -> bool {
    let counts = task.importer.lock().counts();
    let has_room = counts.weight <= link.budget - link.budget.div_ceil(10);
    counts.rejected > 0 && has_room && task.now().since(began) > REFETCH_MILLIS + link.hold
}

/// Converts a watch event into an update for the importer, without illegal instances. A deleted
/// service becomes an empty list. None if the event is not about a service, or the name is illegal.
///
/// An update whose `removed` is None is a full list, which replaces all instances of the service.
fn decode(event: &Event) -> Option<ImportedService> {
    match event {
        Event::Deleted(name) => Some(ImportedService {
            key: decode_name(name)?,
            instances: Vec::new(),
            removed: None,
        }),
        Event::Service(update) => {
            let key = decode_name(update.name.as_ref()?)?;
            let instances = update.instances.iter().filter_map(decode_instance);
            let removed = if update.replace {
                None
            } else {
                Some(update.removed.iter().filter_map(decode_address).collect())
            };
            Some(ImportedService {
                key,
                instances: instances.collect(),
                removed,
            })
        }
        Event::Reset(_) | Event::Revision(_) => None,
    }
}

/// Validates the name of a service that the site has sent. None if it is blank or illegal.
fn decode_name(name: &proto::ServiceName) -> Option<Arc<ServiceKey>> {
    if name.service.trim().is_empty() {
        return None;
    }
    let key = ServiceKey::new(&name.namespace, &name.group, &name.service).ok()?;
    Some(Arc::new(key))
}

/// Validates an address that the site has sent. None if its IP, port or cluster is illegal.
fn decode_address(proto::Address { ip, port, cluster }: &proto::Address) -> Option<Address> {
    check_param(ParamName::Ip, ip).ok()?;
    check_param(ParamName::Cluster, cluster).ok()?;
    if cluster.trim().is_empty() {
        return None;
    }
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
    if !instance.weight.is_finite() {
        return None;
    }

    let metadata = instance
        .metadata
        .iter()
        .map(|(key, value)| (key.into(), value.into()))
        .collect();
    Some(Instance {
        ip,
        port,
        cluster,
        weight: instance.weight,
        // A suspicion at the other site must cause no failover or protection here.
        healthy: instance.healthy || instance.suspected,
        enabled: instance.enabled,
        metadata,
        id: InstanceId::Derived,
    })
}
