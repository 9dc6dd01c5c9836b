//! Answers queries from the registry, without sockets.
//!
//! What a name means is looked up again after a second, and the instances of a service are read
//! again only when it has changed.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use compact_str::CompactString;
use domain::base::{Rtype, iana::Rcode};
use fastrand::Rng;
use parking_lot::Mutex;
use roster_engine::{
    node::{NodeError, Reader},
    registry::{CaseInsensitiveMatch, Service, ServiceView},
};
use roster_model::{DEFAULT_GROUP, HybridTime, ServiceKey, Tick};
use roster_runtime::Quoted;

use crate::dns::{
    DnsSettings,
    answer::{EncodedAnswer, Zone},
    cache::NameCache,
    endpoint::{DnsEndpoint, EndpointHost, endpoints},
    name::{QueryTarget, ServiceLookup},
    query::{DnsQuery, DnsTransport, Edns, LowercaseName},
};

/// Memory of the cached answers.
const CACHE_BYTES: usize = 32 * 1024 * 1024;
/// How long a name means the same service. Then another service may come first, if their names
/// differ only in case.
const MEANING_MILLIS: u64 = 1_000;
/// Services that are remembered so that a warning is logged once for each. When there are more, the
/// memory is cleared.
const MAX_WARNED: usize = 1_024;

/// The outcome of a query, as metrics name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryOutcome {
    /// It got records.
    Answered,
    /// The name exists, but has no records of this type.
    Empty,
    /// There is no such name.
    UnknownName,
    /// The node does not know the answer.
    Unavailable,
    /// The name is not in the zone.
    Refused,
    /// The query is invalid.
    Invalid,
}

/// The node at the time of a query.
#[derive(Clone, Copy)]
pub struct ResolveContext<'a> {
    /// What the node knows.
    pub reader: &'a Reader,
    /// The time.
    pub now: Tick,
}

/// Answers queries, and caches the answers.
pub struct Resolver {
    zone: Zone,
    /// The namespaces that may be asked for. The first is the default one.
    namespaces: Vec<CompactString>,
    cache: Mutex<NameCache<CachedService>>,
    /// Services for which a warning was logged.
    warned: Mutex<BTreeSet<Arc<ServiceKey>>>,
}

/// The service that a name resolves to.
#[derive(Debug)]
struct CachedService {
    service: Arc<Service>,
    revision: HybridTime,
    /// When the service was found by this name, in milliseconds.
    resolved_at: AtomicU64,
    /// Whether to answer with one random instance instead of all.
    wants_one_instance: bool,
    endpoints: Vec<DnsEndpoint>,
    answers: CachedAnswers,
}

/// The answer with all instances for each record type. Each is encoded at its first query.
#[derive(Debug, Default)]
struct CachedAnswers {
    a: OnceLock<EncodedAnswer>,
    aaaa: OnceLock<EncodedAnswer>,
    srv: OnceLock<EncodedAnswer>,
}

impl CachedService {
    /// Whether the service is still listed and has not changed since it was cached.
    fn is_current(&self, view: &ServiceView) -> bool {
        view.listed && view.revision == self.revision
    }

    /// An estimate of this entry's memory with all its encoded answers, for the budget of the
    /// cache.
    fn bytes(&self) -> usize {
        const EACH: usize = size_of::<DnsEndpoint>() + 128;
        size_of::<Self>() + self.endpoints.len() * EACH
    }

    /// Draws a random instance among those with a record of this type, in proportion to the
    /// weights.
    fn pick_weighted(&self, rtype: Rtype, rng: &mut Rng) -> Option<&DnsEndpoint> {
        let fits = |one: &&DnsEndpoint| match rtype {
            Rtype::A => matches!(one.host, EndpointHost::Ip(IpAddr::V4(_))),
            Rtype::AAAA => matches!(one.host, EndpointHost::Ip(IpAddr::V6(_))),
            _ => true,
        };
        let all = || self.endpoints.iter().filter(fits);
        let total: u64 = all().map(|one| u64::from(one.weight)).sum();
        if total == 0 {
            return None;
        }
        let mut left = rng.u64(..total);
        all().find(|one| {
            let is_drawn = left < one.weight.into();
            left = left.saturating_sub(one.weight.into());
            is_drawn
        })
    }
}

/// What a name resolves to.
enum Resolution {
    Service(Arc<CachedService>),
    /// A finished answer: an error, a negative answer, the SOA record, or the record of one
    /// instance.
    Answer(QueryOutcome, EncodedAnswer),
}

impl QueryOutcome {
    /// The outcome of a query for a name that exists.
    fn of(answer: &EncodedAnswer) -> Self {
        if answer.has_records() {
            Self::Answered
        } else {
            Self::Empty
        }
    }
}

/// Writes an answer into `out`. Returns its outcome, and whether records were cut.
fn write(
    query: &DnsQuery<'_>,
    outcome: QueryOutcome,
    answer: &EncodedAnswer,
    rng: &mut Rng,
    out: &mut Vec<u8>,
) -> (QueryOutcome, bool) {
    let is_cut = answer.write(query, rng, out) || answer.is_cut;
    tracing::debug!(
        name = %Quoted(&query.dotted_name()),
        rtype = %query.rtype,
        ?outcome,
        is_cut,
        "DNS query answered"
    );
    (outcome, is_cut)
}

/// Whether the node must not say that a service has no instances. Resolvers cache such an answer,
/// and ask no other node. `None` is a service that the node does not know.
fn distrusts_empty_lists(context: ResolveContext<'_>, service: Option<&Service>) -> bool {
    let view = service.map(Service::view);
    context
        .reader
        .policy()
        .check_empty_list(view.as_ref())
        .is_err()
}

impl Resolver {
    /// A resolver for the zone and the namespaces in the settings, with an empty cache.
    pub fn new(settings: &DnsSettings) -> Self {
        Self {
            zone: Zone {
                name: settings.zone.0.clone(),
                ttl: settings.ttl,
            },
            namespaces: settings.namespaces.clone(),
            cache: Mutex::new(NameCache::new(CACHE_BYTES)),
            warned: Mutex::default(),
        }
    }

    /// Writes the answer to a message into `out`. Returns the outcome, and whether records are
    /// missing because the answer would be too long. `None` if the message needs no answer.
    pub fn answer(
        &self,
        context: ResolveContext<'_>,
        message: &[u8],
        transport: DnsTransport,
        rng: &mut Rng,
        out: &mut Vec<u8>,
    ) -> Option<(QueryOutcome, bool)> {
        let query = &DnsQuery::read(message, transport)?;
        if let Some(fault) = query.fault {
            let outcome = if fault == Rcode::REFUSED {
                QueryOutcome::Refused
            } else {
                QueryOutcome::Invalid
            };
            let answer = EncodedAnswer::error(fault);
            return Some(write(query, outcome, &answer, rng, out));
        }
        if query.edns == Edns::Newer {
            // This version of EDNS is not supported. The error code for that, BADVERS, is in the
            // OPT record of the answer, so the header says NOERROR.
            let answer = EncodedAnswer::error(Rcode::NOERROR);
            return Some(write(query, QueryOutcome::Invalid, &answer, rng, out));
        }

        let name = LowercaseName::of(query);
        let resolution = match self.cached(context, &name) {
            Some(service) => Resolution::Service(service),
            None => self.resolve(context, query, &name),
        };
        Some(match resolution {
            Resolution::Service(service)
                if service.endpoints.is_empty()
                    && distrusts_empty_lists(context, Some(&service.service)) =>
            {
                let answer = EncodedAnswer::error(Rcode::SERVFAIL);
                write(query, QueryOutcome::Unavailable, &answer, rng, out)
            }
            Resolution::Service(service) => self.answer_cached(query, &service, rng, out),
            Resolution::Answer(outcome, answer) => write(query, outcome, &answer, rng, out),
        })
    }

    /// Writes the answer for a resolved service into `out`, reusing its encoded records unless one
    /// random instance is asked for. Returns the outcome, and whether records were cut.
    fn answer_cached(
        &self,
        query: &DnsQuery<'_>,
        service: &CachedService,
        rng: &mut Rng,
        out: &mut Vec<u8>,
    ) -> (QueryOutcome, bool) {
        let cached_answer = match query.rtype {
            Rtype::A => &service.answers.a,
            Rtype::AAAA => &service.answers.aaaa,
            Rtype::SRV => &service.answers.srv,
            // A service has no records of other types.
            _ => {
                let answer = EncodedAnswer::negative(query, &self.zone, Rcode::NOERROR);
                return write(query, QueryOutcome::of(&answer), &answer, rng, out);
            }
        };

        // Each query draws anew, so this answer cannot be cached.
        if service.wants_one_instance {
            let endpoints = match service.pick_weighted(query.rtype, rng) {
                Some(drawn) => std::slice::from_ref(drawn),
                None => &[],
            };
            let answer = EncodedAnswer::of(query, &self.zone, endpoints);
            return write(query, QueryOutcome::of(&answer), &answer, rng, out);
        }

        let answer =
            cached_answer.get_or_init(|| EncodedAnswer::of(query, &self.zone, &service.endpoints));
        write(query, QueryOutcome::of(answer), answer, rng, out)
    }

    /// When the TTL of an answer given now ends. A drain waits until then, because clients may
    /// cache the answer.
    fn expiry(&self, now: Tick) -> Tick {
        now + u64::from(self.zone.ttl) * 1_000
    }

    /// The cached service of a name. `None` if the name must be resolved again: the entry is
    /// missing or a second old, the service has changed, or the node's data is incomplete. Records
    /// the read, so that a drain waits for the TTL.
    fn cached(
        &self,
        context: ResolveContext<'_>,
        name: &LowercaseName,
    ) -> Option<Arc<CachedService>> {
        let entry = self
            .cache
            .lock()
            .get(name.as_bytes(), CachedService::bytes)?;
        entry.service.note_read(self.expiry(context.now));

        let view = entry.service.view();
        let is_certain = context.reader.check_certain(Some(&view)).is_ok();
        let resolved_at = entry.resolved_at.load(Ordering::Relaxed);
        let is_fresh = context.now.0.saturating_sub(resolved_at) < MEANING_MILLIS;
        (is_certain && is_fresh && entry.is_current(&view)).then_some(entry)
    }

    /// Resolves a name in the registry, and caches its service if it names one.
    fn resolve(
        &self,
        context: ResolveContext<'_>,
        query: &DnsQuery<'_>,
        name: &LowercaseName,
    ) -> Resolution {
        let Some(labels) = name.labels_in(self.zone.name.as_slice()) else {
            return Resolution::Answer(QueryOutcome::Refused, EncodedAnswer::error(Rcode::REFUSED));
        };

        let lookup = match QueryTarget::of(&labels) {
            QueryTarget::Service(lookup) => lookup,
            QueryTarget::Parent if labels.is_empty() && query.rtype == Rtype::SOA => {
                let answer = EncodedAnswer::soa(query, &self.zone);
                return Resolution::Answer(QueryOutcome::Answered, answer);
            }
            QueryTarget::Parent => return self.no_records(query),
            QueryTarget::Nothing => return self.no_such_name(query),
            QueryTarget::Instance(address) => {
                let answer = EncodedAnswer::of(query, &self.zone, &[DnsEndpoint::at(address)]);
                return Resolution::Answer(QueryOutcome::of(&answer), answer);
            }
        };

        match self.service(context.reader, &lookup) {
            Ok(Some(service)) => {
                Resolution::Service(self.cache_service(context.now, name, service, &lookup))
            }
            Ok(None) if lookup.is_parent => self.no_records(query),
            Ok(None) if !distrusts_empty_lists(context, None) => self.no_such_name(query),
            Ok(None) | Err(_) => Resolution::Answer(
                QueryOutcome::Unavailable,
                EncodedAnswer::error(Rcode::SERVFAIL),
            ),
        }
    }

    /// The answer for a name that exists, but has no records.
    fn no_records(&self, query: &DnsQuery<'_>) -> Resolution {
        let answer = EncodedAnswer::negative(query, &self.zone, Rcode::NOERROR);
        Resolution::Answer(QueryOutcome::Empty, answer)
    }

    /// The answer for a name that does not exist.
    fn no_such_name(&self, query: &DnsQuery<'_>) -> Resolution {
        let answer = EncodedAnswer::negative(query, &self.zone, Rcode::NXDOMAIN);
        Resolution::Answer(QueryOutcome::UnknownName, answer)
    }

    /// Looks up a service in the namespaces that DNS exposes, ignoring case. If the group of a
    /// short name does not exist, tries the whole name in the default group. `None` if there is no
    /// such service, and an error if the node's data is too incomplete to tell.
    fn service(
        &self,
        reader: &Reader,
        wanted: &ServiceLookup,
    ) -> Result<Option<Arc<Service>>, NodeError> {
        let namespace = match &wanted.namespace {
            None => self.namespaces.first(),
            Some(name) => self
                .namespaces
                .iter()
                .find(|namespace| namespace.eq_ignore_ascii_case(name)),
        };
        let Some(namespace) = namespace else {
            return Ok(None);
        };

        let group = wanted.group.as_deref().unwrap_or(DEFAULT_GROUP);
        let mut matched = reader.service_in_any_case(namespace, group, &wanted.name)?;
        if let CaseInsensitiveMatch::NoGroup = matched
            && let Some(whole_name) = &wanted.fallback_name
        {
            matched = reader.service_in_any_case(namespace, DEFAULT_GROUP, whole_name)?;
        }

        let CaseInsensitiveMatch::Service(service, hidden) = matched else {
            return Ok(None);
        };
        // `hidden` is a second match, whose name differs only in case. DNS cannot show it.
        if let Some(hidden) = hidden {
            self.warn_hidden(&service, &hidden);
        }
        Ok(Some(service))
    }

    /// Logs once that DNS cannot show `hidden`, because its name differs from that of `first` only
    /// in case.
    fn warn_hidden(&self, first: &Service, hidden: &Service) {
        let mut warned = self.warned.lock();
        if warned.len() >= MAX_WARNED {
            warned.clear();
        }
        if warned.insert(hidden.key.clone()) {
            tracing::warn!(
                shown = %first.key, hidden = %hidden.key,
                "two services differ only in case, and DNS shows the first"
            );
        }
    }

    /// Caches a service with its endpoints under a name, or renews the entry if the service has not
    /// changed. Records the read, so that a drain waits for the TTL.
    fn cache_service(
        &self,
        now: Tick,
        name: &LowercaseName,
        service: Arc<Service>,
        wanted: &ServiceLookup,
    ) -> Arc<CachedService> {
        service.note_read(self.expiry(now));
        let view = service.view();

        // An entry for the same, unchanged service is renewed, which keeps its encoded answers.
        if let Some(entry) = self.cache.lock().get(name.as_bytes(), CachedService::bytes)
            && Arc::ptr_eq(&entry.service, &service)
            && entry.is_current(&view)
        {
            entry.resolved_at.store(now.0, Ordering::Relaxed);
            return entry;
        }

        let entry = Arc::new(CachedService {
            revision: view.revision,
            resolved_at: AtomicU64::new(now.0),
            wants_one_instance: wanted.wants_one_instance,
            endpoints: endpoints(&view, wanted.cluster.as_deref()),
            answers: CachedAnswers::default(),
            service,
        });
        self.cache
            .lock()
            .insert(name.as_bytes().into(), entry.clone(), entry.bytes());
        entry
    }
}
