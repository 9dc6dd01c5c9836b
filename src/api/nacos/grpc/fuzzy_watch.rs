//! Requests to watch which services exist (Nacos fuzzy watch).

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    api::nacos::grpc::request::{UnaryService, refusal},
    auth::Principal,
    engine::node::{Input, NodeError},
    model::{NamePattern, RegistryError, ServiceKey, limits},
    runtime::{Runtime, connection::Connection},
    wire,
    wire::{Body, FuzzyWatchParams, FuzzyWatchRequest, RequestError},
};

/// The code of Nacos if too many services match a pattern.
const TOO_MANY_MATCHES: i32 = 50311;

/// The services in which a client differs from this node, and whether there are more than it may hear of.
type FuzzyWatchDiff = (Vec<Arc<ServiceKey>>, bool);

impl UnaryService {
    /// First watches and then compares, so that no change between the two is missed. Clients repeat their request every few
    /// minutes, with what they know.
    pub(crate) async fn fuzzy_watch(
        &self,
        FuzzyWatchRequest { pattern, watch }: FuzzyWatchRequest,
        connection: &Connection,
        principal: &Principal,
    ) -> Result<Body, RequestError> {
        let client = connection.id();
        let Some(FuzzyWatchParams { known, initial }) = watch else {
            self.handle(Input::CancelFuzzyWatch { client: client.clone(), pattern })?;
            return Ok(wire::done());
        };
        let watch = Input::FuzzyWatch {
            client: client.clone(),
            pattern: pattern.clone(),
            visibility: principal.visibility(),
            initial,
        };
        self.runtime().handle(watch).map_err(|rejection| match rejection {
            NodeError::Registry(RegistryError::TooManyPatterns) => {
                RequestError::typed(rejection.code(), RegistryError::TooManyPatterns.to_string())
            }
            _ => refusal(&rejection),
        })?;
        let known: BTreeSet<ServiceKey> = known.into_iter().collect();
        let compare = |runtime: &Runtime| self.differences(runtime, &pattern, &known, principal);
        let (differences, is_full) = self.read(compare).await.map_err(|rejection| refusal(&rejection))?;
        let mut rest = differences.chunks(limits::LISTENED_AT_ONCE).peekable();
        loop {
            let services = rest.next().map(<[_]>::to_vec).unwrap_or_default();
            let last = rest.peek().is_none();
            self.handle(Input::FuzzySync { client: client.clone(), pattern: pattern.clone(), services, last })?;
            if last {
                break;
            }
        }
        match is_full {
            true => Err(RequestError::typed(TOO_MANY_MATCHES, "fuzzy watch pattern matched count over limit")),
            false => Ok(wire::done()),
        }
    }

    fn differences(
        &self,
        runtime: &Runtime,
        pattern: &NamePattern,
        known: &BTreeSet<ServiceKey>,
        principal: &Principal,
    ) -> Result<FuzzyWatchDiff, NodeError> {
        let may_read = |service: &Arc<ServiceKey>| principal.may_read(service);
        let all = runtime.reader().complete()?.matching(pattern).filter(may_read).take(limits::MATCHES + 1);
        let mut all: BTreeSet<Arc<ServiceKey>> = all.collect();
        let is_full = all.len() > limits::MATCHES;
        if is_full {
            all.pop_last();
        }
        // Behind the last service nobody knows which ones are gone.
        let end = all.last().filter(|_| is_full).cloned();
        let is_gone =
            |service: &&ServiceKey| !all.contains(*service) && end.as_deref().is_none_or(|end| *service < end);
        let gone: Vec<_> = known.iter().filter(is_gone).take(limits::MATCHES).cloned().map(Arc::new).collect();
        Ok((all.into_iter().filter(|service| !known.contains(service)).chain(gone).collect(), is_full))
    }
}
