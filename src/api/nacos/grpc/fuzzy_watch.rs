//! Requests to watch which services or configs exist (Nacos fuzzy watch).

use std::collections::BTreeSet;

use roster_auth::Principal;
use roster_engine::{
    acl::OperationId,
    node::{Input, NodeError},
};
use roster_model::{NamePattern, RegistryError, ResourceKind, WatchedName, limits};
use roster_runtime::{Runtime, connection::Connection};
use roster_wire as wire;
use roster_wire::{Body, FuzzyWatchParams, FuzzyWatchRequest, RequestError};

use crate::nacos::grpc::request::{UnaryService, refusal};

/// The code of Nacos if too many names match a pattern.
const TOO_MANY_MATCHES: i32 = 50311;

/// The names in which a client differs from this node, and whether there are more than it may hear
/// of.
type FuzzyWatchDiff = (Vec<WatchedName>, bool);

impl UnaryService {
    /// Starts or cancels a watch of the names that match a pattern, and has the differences from
    /// the client's known names pushed. It watches before it compares, so that no change in between
    /// is missed. Clients repeat the request every few minutes. If too many names match, the result
    /// is an error, but the watch stays and the first names are pushed.
    pub(crate) async fn fuzzy_watch(
        &self,
        FuzzyWatchRequest { pattern, watch }: FuzzyWatchRequest,
        connection: &Connection,
        principal: &Principal,
    ) -> Result<Body, RequestError> {
        let client = connection.id();
        let Some(FuzzyWatchParams { known, initial }) = watch else {
            self.handle(Input::CancelFuzzyWatch {
                client: client.clone(),
                pattern,
            })?;
            return Ok(wire::done());
        };
        let watch = Input::FuzzyWatch {
            client: client.clone(),
            pattern: pattern.clone(),
            visibility: principal.visibility(),
            initial,
        };
        self.runtime()
            .handle(watch)
            .map_err(|rejection| match rejection {
                NodeError::Registry(RegistryError::TooManyPatterns) => RequestError::typed(
                    rejection.code(),
                    RegistryError::TooManyPatterns.to_string(),
                ),
                _ => refusal(&rejection),
            })?;
        let known: BTreeSet<WatchedName> = known.into_iter().collect();
        let compare = |runtime: &Runtime| self.differences(runtime, &pattern, &known, principal);
        let (differences, is_full) = self
            .read(compare)
            .await
            .map_err(|rejection| refusal(&rejection))?;
        let mut rest = differences.chunks(limits::LISTENED_AT_ONCE).peekable();
        loop {
            let names = rest.next().map(<[_]>::to_vec).unwrap_or_default();
            let last = rest.peek().is_none();
            self.handle(Input::FuzzySync {
                client: client.clone(),
                pattern: pattern.clone(),
                names,
                last,
            })?;
            if last {
                break;
            }
        }
        if is_full {
            Err(RequestError::typed(
                TOO_MANY_MATCHES,
                "fuzzy watch pattern matched count over limit",
            ))
        } else {
            Ok(wire::done())
        }
    }

    /// Finds the readable names that match the pattern but that the client lacks, and the `known`
    /// names that are gone. Also returns whether more names match than the limit allows.
    fn differences(
        &self,
        runtime: &Runtime,
        pattern: &NamePattern,
        known: &BTreeSet<WatchedName>,
        principal: &Principal,
    ) -> Result<FuzzyWatchDiff, NodeError> {
        let may_read =
            |name: &WatchedName| principal.filter(OperationId::Subscribe, name).is_some();
        let first = |all: &mut dyn Iterator<Item = WatchedName>| {
            all.filter(may_read).take(limits::MATCHES + 1).collect()
        };
        let mut all: BTreeSet<WatchedName> = match pattern.kind {
            ResourceKind::Services => first(&mut runtime.reader().complete()?.matching(pattern)),
            ResourceKind::Configs => {
                let configs = runtime.reader().committed_configs()?;
                let keys = configs
                    .of_namespace(&pattern.namespace)
                    .map(|config| &config.key);
                first(
                    &mut keys
                        .filter(|key| pattern.matches_parts(&key.group, &key.id))
                        .map(|key| key.clone().into()),
                )
            }
        };
        let is_full = all.len() > limits::MATCHES;
        if is_full {
            all.pop_last();
        }
        // Behind the last name nobody knows which ones are gone.
        let end = all.last().filter(|_| is_full).cloned();
        let is_gone = |name: &&WatchedName| {
            !all.contains(*name) && end.as_ref().is_none_or(|end| *name < end)
        };
        let gone: Vec<_> = known
            .iter()
            .filter(is_gone)
            .take(limits::MATCHES)
            .cloned()
            .collect();
        Ok((
            all.into_iter()
                .filter(|name| !known.contains(name))
                .chain(gone)
                .collect(),
            is_full,
        ))
    }
}
