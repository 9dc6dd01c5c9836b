//! Divides the open files of the process, so that sockets leave enough for the store.

/// The fewest files that callers must leave to the node, unless that is more than half of all.
const OWN_FILES: usize = 256;
/// The highest share of probes, whatever the limit of the process.
const MAX_PROBES: usize = 16_384;
/// The highest share of the DNS server. Each connection needs up to 128 KiB.
const MAX_DNS_CONNECTIONS: usize = 1_000;
/// The highest share of handshakes on the cluster port.
const MAX_HANDSHAKES: usize = 1_024;

/// How many sockets each user of them may have open. What they leave is for the store, the other
/// files of the node, and the connections to other members.
#[derive(Clone, Copy, Debug)]
pub struct OpenFileShares {
    /// Probes that run at the same time.
    pub probes: usize,
    /// Connections to the DNS server over TCP.
    pub dns: usize,
    /// Connections to the cluster port whose callers are not authenticated yet.
    pub handshakes: usize,
    /// Connections of clients, including the share of a DNS server that does not run.
    clients_and_dns: usize,
}

impl OpenFileShares {
    /// The shares of the current soft limit of this process.
    pub fn of_process() -> Self {
        let limit = roster_platform::process::open_file_limit();
        Self::of_limit(limit.map_or(usize::MAX, |files| files as usize))
    }

    fn of_limit(files: usize) -> Self {
        let own = (files / 8).max(OWN_FILES).min(files / 2);
        let handshakes = MAX_HANDSHAKES.min(files / 16);
        Self {
            probes: MAX_PROBES.min(own / 2),
            dns: MAX_DNS_CONNECTIONS.min(files / 4),
            handshakes,
            clients_and_dns: files - own - handshakes,
        }
    }

    /// Connections of clients, on a node that has a DNS server or none.
    pub fn clients(&self, has_dns: bool) -> usize {
        self.clients_and_dns - if has_dns { self.dns } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_sockets_together_leave_files_for_the_store() {
        for files in [256, 1_024, 4_096, 20_000, 262_144, usize::MAX] {
            let shares = OpenFileShares::of_limit(files);
            let others = shares.probes + shares.handshakes;

            for sockets in [shares.clients(true) + shares.dns, shares.clients(false)] {
                assert!(files - sockets - others >= 64, "{files}: {shares:?}");
            }
            assert!(shares.clients(false) > files / 3, "{files}: {shares:?}");
        }
    }
}
