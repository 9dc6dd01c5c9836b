//! Resolves the host names of other nodes, and falls back to their last known addresses.
//!
//! A new leader opens new connections. Without the fallback, failover would depend on DNS.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::timeout};

/// How long a connection waits for a lookup if there are earlier addresses. An election waits for
/// it too. A later answer is kept for the next connection.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(100);

/// The last known addresses of host names. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Resolver(Arc<Mutex<BTreeMap<CompactString, KnownHost>>>);

struct KnownHost {
    addresses: Vec<SocketAddr>,
    /// Whether a lookup is under way. Each one blocks a thread for as long as DNS is silent.
    is_refreshing: bool,
}

impl Resolver {
    /// The addresses of `host`, with port 0. Fails only if no lookup of that name has succeeded yet.
    pub(super) async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        let lookup = |host: &str| Ok((host, 0).to_socket_addrs()?.collect());
        self.resolve_with(host, lookup).await
    }

    /// Forgets the hosts for which `is_kept` is false.
    pub(super) fn retain(&self, is_kept: impl Fn(&str) -> bool) {
        self.0.lock().retain(|host, _| is_kept(host));
    }

    async fn resolve_with(
        &self,
        host: &str,
        lookup: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let last_known = match self.0.lock().get_mut(host) {
            Some(known) if known.is_refreshing => return Ok(known.addresses.clone()),
            Some(known) => {
                known.is_refreshing = true;
                Some(known.addresses.clone())
            }
            None => None,
        };

        let (resolver, host) = (self.clone(), CompactString::from(host));
        let refresh = spawn_blocking(move || {
            let result = lookup(&host);
            resolver.record(host, &result);
            result
        });

        let Some(last_known) = last_known else {
            return refresh.await?;
        };
        match timeout(LOOKUP_TIMEOUT, refresh).await {
            Ok(Ok(Ok(addresses))) => Ok(addresses),
            _ => Ok(last_known),
        }
    }

    /// Records the end of a lookup.
    fn record(&self, host: CompactString, result: &io::Result<Vec<SocketAddr>>) {
        let mut hosts = self.0.lock();
        if let Ok(addresses) = result {
            let known = KnownHost {
                addresses: addresses.clone(),
                is_refreshing: false,
            };
            hosts.insert(host, known);
        } else if let Some(known) = hosts.get_mut(&host) {
            known.is_refreshing = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn addresses(host: u8) -> Vec<SocketAddr> {
        vec![([127, 0, 0, host], 0).into()]
    }

    /// The paused clock stands while a lookup runs, so no lookup times out here.
    #[tokio::test(start_paused = true)]
    async fn a_failed_lookup_returns_the_newest_known_addresses() {
        let resolver = Resolver::default();
        let resolve = async |answer: Option<u8>| {
            let lookup = move |_: &str| answer.map(addresses).ok_or(io::ErrorKind::Other.into());
            resolver.resolve_with("n1", lookup).await.ok()
        };

        assert_eq!(resolve(None).await, None);
        assert_eq!(resolve(Some(1)).await, Some(addresses(1)));
        assert_eq!(resolve(None).await, Some(addresses(1)));
        assert_eq!(resolve(Some(2)).await, Some(addresses(2)));
        assert_eq!(resolve(None).await, Some(addresses(2)));
    }

    #[tokio::test]
    async fn a_lookup_that_hangs_is_neither_awaited_nor_repeated() {
        let resolver = Resolver::default();
        resolver.record("n1".into(), &Ok(addresses(1)));

        let (_release, released) = mpsc::sync_channel::<()>(0);
        let hanging = move |_: &str| Err(io::Error::other(released.recv().unwrap_err()));
        let first = resolver.resolve_with("n1", hanging).await;
        let second = resolver.resolve_with("n1", |_| Ok(addresses(2))).await;

        assert_eq!(first.unwrap(), addresses(1));
        assert_eq!(second.unwrap(), addresses(1));
    }
}
