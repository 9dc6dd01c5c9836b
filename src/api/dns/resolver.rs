//! Answers queries from the registry, without sockets.
//!
//! What a name means is looked up again after a second, and the instances of a service are read again only when it has changed.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use compact_str::CompactString;
use domain::base::{Rtype, iana::Rcode};
use fastrand::Rng;
use parking_lot::Mutex;

use crate::{
    api::dns::{
        DnsSettings,
        answer::{Answer, Zone},
        cache::Cache,
        endpoint::{Endpoint, Host, endpoints},
        name::{Asked, Wanted},
        query::{Edns, Folded, Query, Transport},
    },
    engine::{
        node::{NodeError, Reader},
        registry::{AnyCase, Service, ServiceView},
    },
    model::{DEFAULT_GROUP, HybridTime, ServiceKey, Tick},
    wire::peer::Phase,
};

/// Memory of the answers that are kept.
const CACHE_BYTES: usize = 32 * 1024 * 1024;
/// How long a name means the same service. Then another service may come first, if their names differ only in case.
const MEANING_MILLIS: u64 = 1_000;
/// Services that are remembered so that a warning is logged once for each. When there are more, the memory is cleared.
const TOLD: usize = 1_024;

/// What became of a query, as metrics name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It got records.
    Answered,
    /// The name exists, but has no records of this type.
    Empty,
    /// There is no such name.
    UnknownName,
    /// The node does not know the answer yet.
    Unavailable,
    /// The name is not in the zone.
    Refused,
    /// The query is invalid.
    Invalid,
}

/// The node at the time of a query.
#[derive(Clone, Copy)]
pub struct Moment<'a> {
    /// What the node knows.
    pub reader: &'a Reader,
    /// Whether the node is loading.
    pub phase: Phase,
    /// The time.
    pub now: Tick,
}

/// Answers queries, and keeps the answers.
pub struct Answers {
    zone: Zone,
    /// The namespaces that may be asked for. The first is the default one.
    namespaces: Vec<CompactString>,
    cache: Mutex<Cache<Known>>,
    /// Services for which a warning was logged.
    told: Mutex<BTreeSet<Arc<ServiceKey>>>,
}

/// A name that means a service.
#[derive(Debug)]
struct Known {
    service: Arc<Service>,
    revision: HybridTime,
    /// When the service was found by this name, in milliseconds.
    found: AtomicU64,
    /// Whether to answer with one instance.
    one: bool,
    endpoints: Vec<Endpoint>,
    /// For A, AAAA and SRV.
    answers: [OnceLock<Answer>; 3],
}

impl Known {
    /// Whether readers can still see the same instances.
    fn is_current(&self, view: &ServiceView) -> bool {
        view.listed && view.revision == self.revision
    }

    /// About the memory that it takes, with all answers.
    fn bytes(&self) -> usize {
        const EACH: usize = size_of::<Endpoint>() + 128;
        size_of::<Self>() + self.endpoints.len() * EACH
    }

    /// One of the instances that have a record of this type, by weight.
    fn draw(&self, rtype: Rtype, dice: &mut Rng) -> Option<&Endpoint> {
        let fits = |one: &&Endpoint| match rtype {
            Rtype::A => matches!(one.host, Host::V4(_)),
            Rtype::AAAA => matches!(one.host, Host::V6(_)),
            _ => true,
        };
        let all = || self.endpoints.iter().filter(fits);
        let total: u64 = all().map(|one| u64::from(one.weight)).sum();
        let mut left = dice.u64(..total);
        all().find(|one| {
            let is_drawn = left < one.weight.into();
            left = left.saturating_sub(one.weight.into());
            is_drawn
        })
    }
}

impl Answers {
    /// Answers for these settings.
    pub fn new(settings: &DnsSettings) -> Self {
        Self {
            zone: Zone { name: settings.zone.0.clone(), ttl: settings.ttl },
            namespaces: settings.namespaces.clone(),
            cache: Mutex::new(Cache::new(CACHE_BYTES)),
            told: Mutex::default(),
        }
    }

    /// Writes the answer to a message into `out`. Returns what became of it, and whether records are missing because the answer
    /// would be too long. `None` if the message needs no answer.
    pub fn answer(
        &self,
        moment: Moment<'_>,
        message: &[u8],
        transport: Transport,
        dice: &mut Rng,
        out: &mut Vec<u8>,
    ) -> Option<(Outcome, bool)> {
        let query = &Query::read(message, transport)?;
        let mut write = |outcome, answer: &Answer| {
            let is_cut = answer.write(query, dice, out) || answer.is_cut;
            Some((outcome, is_cut))
        };
        if let Some(fault) = query.fault {
            let outcome = if fault == Rcode::REFUSED { Outcome::Refused } else { Outcome::Invalid };
            return write(outcome, &Answer::error(fault));
        }
        if query.edns == Edns::Newer {
            return write(Outcome::Invalid, &Answer::error(Rcode::NOERROR));
        }
        let name = Folded::of(query);
        let known = match self.remembered(moment, &name) {
            Some(known) => known,
            None => match self.find(moment, query, &name) {
                Ok(known) => known,
                Err((outcome, answer)) => return write(outcome, &answer),
            },
        };
        self.answer_known(query, &known, dice, out)
    }

    fn answer_known(
        &self,
        query: &Query<'_>,
        known: &Known,
        dice: &mut Rng,
        out: &mut Vec<u8>,
    ) -> Option<(Outcome, bool)> {
        let kind = [Rtype::A, Rtype::AAAA, Rtype::SRV].into_iter().position(|rtype| rtype == query.rtype);
        let made;
        let answer = match kind {
            Some(kind) if !known.one => {
                known.answers[kind].get_or_init(|| Answer::of(query, &self.zone, &known.endpoints))
            }
            Some(_) => {
                let drawn = known.draw(query.rtype, dice);
                made = Answer::of(query, &self.zone, drawn.map_or(&[], std::slice::from_ref));
                &made
            }
            None => {
                made = Answer::negative(query, &self.zone, Rcode::NOERROR);
                &made
            }
        };
        let outcome = if answer.has_records() { Outcome::Answered } else { Outcome::Empty };
        Some((outcome, answer.write(query, dice, out) || answer.is_cut))
    }

    /// Until when an answer may be used.
    fn end_of(&self, now: Tick) -> Tick {
        now + u64::from(self.zone.ttl) * 1_000
    }

    /// What is kept of a name, if it is still right.
    fn remembered(&self, moment: Moment<'_>, name: &Folded) -> Option<Arc<Known>> {
        if moment.phase == Phase::Loading {
            return None;
        }
        let known = self.cache.lock().get(name.as_bytes(), Known::bytes)?;
        known.service.note_read(self.end_of(moment.now));
        let view = known.service.view();
        let is_certain = view.ephemeral || moment.reader.complete().is_ok();
        let age = moment.now.0.saturating_sub(known.found.load(Ordering::Relaxed));
        (is_certain && age < MEANING_MILLIS && known.is_current(&view)).then_some(known)
    }

    /// Finds the service of a name. If the name means none, returns the answer.
    fn find(&self, moment: Moment<'_>, query: &Query<'_>, name: &Folded) -> Result<Arc<Known>, (Outcome, Answer)> {
        let none = |outcome, rcode| (outcome, Answer::negative(query, &self.zone, rcode));
        let Some(labels) = name.labels_in(self.zone.name.as_slice()) else {
            return Err((Outcome::Refused, Answer::error(Rcode::REFUSED)));
        };
        let wanted = match Asked::of(&labels) {
            Asked::Parent if labels.is_empty() && query.rtype == Rtype::SOA => {
                return Err((Outcome::Answered, Answer::soa(query, &self.zone)));
            }
            Asked::Parent => return Err(none(Outcome::Empty, Rcode::NOERROR)),
            Asked::Nothing => return Err(none(Outcome::UnknownName, Rcode::NXDOMAIN)),
            Asked::Instance(address) => {
                let answer = Answer::of(query, &self.zone, &[Endpoint::at(address)]);
                return Err((if answer.has_records() { Outcome::Answered } else { Outcome::Empty }, answer));
            }
            Asked::Service(wanted) => wanted,
        };
        let found = match moment.phase {
            Phase::Loading => Err(NodeError::Recovering),
            Phase::Serving | Phase::Leaving => self.service(moment.reader, &wanted),
        };
        match found {
            Ok(Some(service)) => Ok(self.learn(moment.now, name, service, &wanted)),
            Ok(None) if wanted.is_parent => Err(none(Outcome::Empty, Rcode::NOERROR)),
            Ok(None) => Err(none(Outcome::UnknownName, Rcode::NXDOMAIN)),
            Err(_) => Err((Outcome::Unavailable, Answer::error(Rcode::SERVFAIL))),
        }
    }

    fn service(&self, reader: &Reader, wanted: &Wanted) -> Result<Option<Arc<Service>>, NodeError> {
        let namespace = match &wanted.namespace {
            None => self.namespaces.first(),
            Some(name) => self.namespaces.iter().find(|namespace| namespace.eq_ignore_ascii_case(name)),
        };
        let Some(namespace) = namespace else { return Ok(None) };
        let group = wanted.group.as_deref().unwrap_or(DEFAULT_GROUP);
        let mut found = reader.service_in_any_case(namespace, group, &wanted.name)?;
        if let (AnyCase::NoGroup, Some(name)) = (&found, &wanted.otherwise) {
            found = reader.service_in_any_case(namespace, DEFAULT_GROUP, name)?;
        }
        let AnyCase::Service(service, other) = found else { return Ok(None) };
        if let Some(other) = other {
            self.tell(&service, &other);
        }
        Ok(Some(service))
    }

    /// Logs once that a service has no name in DNS.
    fn tell(&self, first: &Service, hidden: &Service) {
        let mut told = self.told.lock();
        if told.len() >= TOLD {
            told.clear();
        }
        if told.insert(hidden.key.clone()) {
            tracing::warn!(shown = %first.key, hidden = %hidden.key, "two services differ only in case, and DNS shows the first");
        }
    }

    /// Keeps what a name means. Reads the instances unless they are known.
    fn learn(&self, now: Tick, name: &Folded, service: Arc<Service>, wanted: &Wanted) -> Arc<Known> {
        service.note_read(self.end_of(now));
        let view = service.view();
        if let Some(known) = self.cache.lock().get(name.as_bytes(), Known::bytes)
            && Arc::ptr_eq(&known.service, &service)
            && known.is_current(&view)
        {
            known.found.store(now.0, Ordering::Relaxed);
            return known;
        }
        let known = Arc::new(Known {
            revision: view.revision,
            found: AtomicU64::new(now.0),
            one: wanted.one,
            endpoints: endpoints(&view, wanted.cluster.as_deref()),
            answers: Default::default(),
            service,
        });
        self.cache.lock().insert(name.as_bytes().into(), known.clone(), known.bytes());
        known
    }
}
