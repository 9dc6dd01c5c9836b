//! Requests to watch which services or configs exist (Nacos fuzzy watch).

use std::{collections::BTreeSet, sync::Arc};

use roster_auth::Principal;
use roster_engine::{
    acl::OperationId,
    node::{Input, NodeError},
};
use roster_model::{ClientId, NamePattern, RegistryError, ResourceKind, WatchedName, limits};
use roster_runtime::{Runtime, connection::Connection};
use roster_wire as wire;
use roster_wire::{Body, FuzzyWatchParams, FuzzyWatchRequest, RequestError};

use crate::nacos::grpc::request::{UnaryService, engine_error};

/// The code of Nacos if too many names match a pattern.
const TOO_MANY_MATCHES: i32 = 50311;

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
        // A request without parameters cancels the watch.
        let Some(FuzzyWatchParams { known, initial }) = watch else {
            self.handle(Input::CancelFuzzyWatch {
                client: client.clone(),
                pattern,
            })?;
            return Ok(wire::done());
        };

        connection.login().watches_names = true;
        let input = Input::FuzzyWatch {
            client: client.clone(),
            pattern: pattern.clone(),
            visibility: principal.visibility(),
            initial,
        };
        self.runtime()
            .handle(input)
            .map_err(|rejection| watch_rejection(&rejection))?;

        let mut matches = self
            .read_when_ready(|runtime| find_matches(runtime, &pattern, principal))
            .await
            .map_err(|rejection| engine_error(&rejection))?;
        // `find_matches` returns one name beyond the limit, to show that there are more.
        let is_truncated = matches.len() > limits::MATCHES;
        if is_truncated {
            matches.pop_last();
        }
        let differences = find_differences(&matches, known, is_truncated);
        self.push_differences(client, &pattern, &differences)?;

        if is_truncated {
            return Err(RequestError::for_caller(
                TOO_MANY_MATCHES,
                "fuzzy watch pattern matched count over limit",
            ));
        }
        Ok(wire::done())
    }

    /// Gives the engine the names to push, in batches. Even without names there is one batch,
    /// because the last batch ends the synchronization.
    fn push_differences(
        &self,
        client: &ClientId,
        pattern: &Arc<NamePattern>,
        mut names: &[WatchedName],
    ) -> Result<(), RequestError> {
        loop {
            let (batch, rest) = names.split_at(names.len().min(limits::LISTENED_AT_ONCE));
            self.handle(Input::FuzzySync {
                client: client.clone(),
                pattern: pattern.clone(),
                names: batch.to_vec(),
                last: rest.is_empty(),
            })?;
            if rest.is_empty() {
                return Ok(());
            }
            names = rest;
        }
    }
}

/// The response to a watch that the engine has rejected.
fn watch_rejection(rejection: &NodeError) -> RequestError {
    match rejection {
        NodeError::Registry(error @ RegistryError::TooManyPatterns) => {
            RequestError::for_caller(rejection.code(), error.to_string())
        }
        _ => engine_error(rejection),
    }
}

/// The first readable names that match the pattern: at most one more than the limit.
fn find_matches(
    runtime: &Runtime,
    pattern: &NamePattern,
    principal: &Principal,
) -> Result<BTreeSet<WatchedName>, NodeError> {
    match pattern.kind {
        ResourceKind::Services => {
            let views = runtime.reader().complete()?;
            Ok(first_readable(&mut views.matching(pattern), principal))
        }
        ResourceKind::Configs => {
            let configs = runtime.reader().committed_configs()?;
            let mut names = configs
                .of_namespace(&pattern.namespace)
                .filter(|config| pattern.matches_parts(&config.key.group, &config.key.id))
                .map(|config| config.key.clone().into());
            Ok(first_readable(&mut names, principal))
        }
    }
}

/// Takes the names that the user may read, until there is one more than the limit.
fn first_readable(
    names: &mut dyn Iterator<Item = WatchedName>,
    principal: &Principal,
) -> BTreeSet<WatchedName> {
    let readable = names.filter(|name| principal.filter(OperationId::Subscribe, name).is_some());
    let mut first = BTreeSet::new();
    first.extend(readable.take(limits::MATCHES + 1));
    first
}

/// The `matches` that the client lacks, followed by the names that it has and that are gone.
fn find_differences(
    matches: &BTreeSet<WatchedName>,
    client_names: Vec<WatchedName>,
    is_truncated: bool,
) -> Vec<WatchedName> {
    let mut client_has = BTreeSet::new();
    client_has.extend(client_names);

    let mut differences: Vec<_> = matches.difference(&client_has).cloned().collect();
    for gone in client_has.difference(matches).take(limits::MATCHES) {
        // Behind the end of a truncated list, nobody knows which names are gone.
        if is_truncated && matches.last().is_some_and(|last| gone > last) {
            break;
        }
        differences.push(gone.clone());
    }
    differences
}
