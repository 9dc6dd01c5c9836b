//! Loads renewed certificates, and warns when clients or other nodes will not accept a certificate.

use std::{path::PathBuf, sync::Arc, time::Duration};

use compact_str::CompactString;
use roster_cluster::peer::PeerTls;
use roster_model::HostPort;
use roster_net::tls::{Renewal, TlsCredentials, TlsError, TlsFiles};
use roster_ops::Ops;
use roster_runtime::{Runtime, metrics::names, propagate_panic};

use crate::server::tls::ClientTls;

/// Interval between checks for renewed files.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// In its last days a certificate causes a warning each day.
const LAST_DAYS: u64 = 14;

/// Where a certificate is used.
pub(super) enum Port {
    Clients {
        tls: Arc<ClientTls>,
        /// Main address of this node, as clients reach it.
        address: CompactString,
    },
    Nodes {
        tls: Arc<PeerTls>,
        /// The file with the certificate.
        path: PathBuf,
    },
}

impl Port {
    /// The label for this certificate in the log and in metrics, which names those who check it:
    /// `clients` or `nodes`.
    fn label(&self) -> &'static str {
        match self {
            Self::Clients { .. } => "clients",
            Self::Nodes { .. } => "nodes",
        }
    }

    /// Makes this port use a renewed certificate for new connections.
    fn renew(&self, credentials: &TlsCredentials) -> Result<(), TlsError> {
        match self {
            Self::Clients { tls, .. } => tls.renew(credentials),
            Self::Nodes { tls, path } => {
                tls.renew(credentials)
                    .map_err(|cause| TlsError::NotForNodes {
                        path: path.clone(),
                        cause,
                    })
            }
        }
    }
}

/// Loads the certificate for connections between nodes, and returns the TLS configuration with the
/// watcher that reloads its files. Fails if the files are unreadable, or not usable between nodes.
pub(crate) fn load_for_nodes(
    files: &TlsFiles,
    runtime: &Arc<Runtime>,
) -> Result<(Arc<PeerTls>, CertificateWatch), TlsError> {
    let (credentials, renewal) = files.load()?;
    let tls = Arc::new(peer_tls(files, &credentials)?);
    let port = Port::Nodes {
        tls: tls.clone(),
        path: files.certificate.clone(),
    };
    Ok((
        tls,
        CertificateWatch::new(port, renewal, &credentials, runtime.clone()),
    ))
}

/// Builds the TLS configuration for connections between nodes from the `credentials` in `files`.
pub(super) fn peer_tls(
    files: &TlsFiles,
    credentials: &TlsCredentials,
) -> Result<PeerTls, TlsError> {
    PeerTls::new(credentials).map_err(|cause| TlsError::NotForNodes {
        path: files.certificate.clone(),
        cause,
    })
}

/// Watches the files of a certificate.
pub(crate) struct CertificateWatch {
    port: Port,
    renewal: Renewal,
    runtime: Arc<Runtime>,
    /// When the certificate expires, since 1970.
    expires: Duration,
    /// The days that were left at the last warning.
    warned: Option<u64>,
}

impl CertificateWatch {
    /// Creates the watcher for a certificate that was just loaded. Logs the certificate, and
    /// exports its expiry as a metric.
    pub(super) fn new(
        port: Port,
        renewal: Renewal,
        credentials: &TlsCredentials,
        runtime: Arc<Runtime>,
    ) -> Self {
        let mut watch = Self {
            port,
            renewal,
            runtime,
            expires: Duration::ZERO,
            warned: None,
        };
        watch.announce(credentials);
        watch
    }

    /// Reloads the certificate whenever its files change, and warns before it expires. Unusable
    /// files are logged and recorded in `ops`, and the old certificate stays in use. Never
    /// completes.
    pub(crate) async fn run(mut self, ops: Arc<Ops>) {
        loop {
            self.warn_of_expiry();
            tokio::time::sleep(CHECK_INTERVAL).await;

            // Reading the files blocks, so another thread takes `renewal` and gives it back.
            let mut renewal = self.renewal;
            let checking = tokio::task::spawn_blocking(move || {
                let new_credentials = renewal.check();
                (renewal, new_credentials)
            });
            let (renewal, new_credentials) = match checking.await {
                Ok(checked) => checked,
                // The check has panicked, or was cancelled because tokio shuts down.
                Err(join_error) => return propagate_panic(Err(join_error)),
            };
            self.renewal = renewal;

            let installed = match new_credentials {
                Ok(None) => continue,
                Ok(Some(credentials)) => self.install(&credentials, &ops),
                Err(error) => Err(error),
            };
            if let Err(error) = installed {
                tracing::warn!("the certificate files have changed but are not used: {error}");
                ops.rejected_certificates
                    .lock()
                    .insert(self.port.label(), error.to_string());
            }
        }
    }

    /// Uses a renewed certificate for new connections, and clears an earlier rejection in `ops`.
    fn install(&mut self, credentials: &TlsCredentials, ops: &Ops) -> Result<(), TlsError> {
        self.port.renew(credentials)?;
        ops.rejected_certificates.lock().remove(self.port.label());
        self.announce(credentials);
        Ok(())
    }

    /// Logs a newly loaded certificate, and exports its expiry as a metric. Warns if a certificate
    /// for clients does not cover the node's address.
    fn announce(&mut self, credentials: &TlsCredentials) {
        self.expires = credentials.expires();
        self.warned = None;
        let listener = self.port.label();
        self.runtime
            .meter()
            .gauge(names::CERTIFICATE_EXPIRATION, &[("listener", listener)])
            .set(self.expires.as_secs_f64());
        tracing::info!(expires = %date(self.expires), "loaded the certificate for {listener}");
        let Port::Clients { address, .. } = &self.port else {
            return;
        };
        let Ok(HostPort { host, .. }) = address.parse() else {
            return;
        };
        if !credentials.covers(&host) {
            tracing::warn!(
                "the certificate has no subject alternative name {host}, so clients that connect \
                 to {host} reject it"
            );
        }
    }

    /// Logs a warning once a day during the last days before the certificate expires.
    fn warn_of_expiry(&mut self) {
        let now = Duration::from_millis(self.runtime.clock().now().wall);
        let days = self.expires.saturating_sub(now).as_secs() / DAY.as_secs();
        if days < LAST_DAYS && self.warned != Some(days) {
            self.warned = Some(days);
            let users = self.port.label();
            let expires = date(self.expires);
            tracing::warn!(
                "the certificate for {users} is only valid until {expires}; renew its files"
            );
        }
    }
}

/// Formats a time since 1970 as in RFC 3339, or as `never` if it is out of range.
fn date(time: Duration) -> String {
    let time = std::time::UNIX_EPOCH.checked_add(time);
    time.map_or_else(
        || "never".to_owned(),
        |time| humantime::format_rfc3339_seconds(time).to_string(),
    )
}
