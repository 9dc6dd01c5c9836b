//! TLS on the ports for clients, and renewed certificates for all ports. The same port takes
//! clients with and without TLS: the first byte of a client decides.

mod failures;
mod renewal;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use compact_str::CompactString;
use parking_lot::RwLock;
pub(super) use renewal::{CertificateWatch, load_for_nodes};
use roster_net::tls::{TlsCredentials, TlsError, roots};
use roster_runtime::{FairLimit, LogLimit, Runtime};
use roster_settings::{ServerSettings, TlsSettings};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::either::Either;

use crate::server::tls::{failures::Problem, renewal::Port};

/// The connection of a client, with or without TLS.
pub(super) type ClientStream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The first byte of each TLS connection. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;
/// Time limit for a handshake. It usually takes milliseconds.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit for handshakes in progress. Each may use 64 KiB.
const MAX_HANDSHAKES: usize = 16_384;
/// A rejected client has this long to read why.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// At most this much of a rejected request is read.
const REJECTED_BYTES: u64 = 64 * 1024;

/// What HTTP clients without TLS are told, if only TLS is accepted.
const USE_HTTPS: &str = "this port only accepts TLS; use https:// in front of the address\n";

/// Accepts clients with TLS, and those without it if the settings allow that.
pub(super) struct ClientTls {
    settings: TlsSettings,
    /// How long a client may send nothing.
    setup_timeout: Duration,
    /// For new connections. It is replaced when the certificate was renewed.
    current: RwLock<TlsAcceptor>,
    /// When the certificate of `current` expires, since 1970.
    expires: RwLock<Duration>,
    handshakes: FairLimit,
    /// The problems that were logged lately.
    failures: LogLimit,
}

impl ClientTls {
    /// Loads the certificate for clients, and returns the acceptor with the watcher that reloads
    /// its files. `None` if TLS is off. Warns if the certificate does not cover `address`, the main
    /// address of this node.
    pub(super) fn load(
        settings: &ServerSettings,
        runtime: &Arc<Runtime>,
        address: &CompactString,
    ) -> Result<Option<(Arc<Self>, CertificateWatch)>, TlsError> {
        let Some(tls_settings) = &settings.tls else {
            return Ok(None);
        };

        let (credentials, renewal) = tls_settings.files.load()?;
        let tls = Arc::new(Self {
            settings: tls_settings.clone(),
            setup_timeout: settings.connection.setup_deadline,
            current: RwLock::new(acceptor(tls_settings, &credentials)?),
            expires: RwLock::new(credentials.expires()),
            handshakes: FairLimit::new(MAX_HANDSHAKES),
            failures: LogLimit::default(),
        });

        let port = Port::Clients {
            tls: tls.clone(),
            address: address.clone(),
        };
        let watch = CertificateWatch::new(port, renewal, &credentials, runtime.clone());
        Ok(Some((tls, watch)))
    }

    /// Uses a renewed certificate for new connections, and leaves open connections alone. After an
    /// error the old certificate stays in use.
    fn renew(&self, credentials: &TlsCredentials) -> Result<(), TlsError> {
        *self.current.write() = acceptor(&self.settings, credentials)?;
        *self.expires.write() = credentials.expires();
        Ok(())
    }

    /// When the certificate for new connections expires, since 1970.
    pub(super) fn expires(&self) -> Duration {
        *self.expires.read()
    }

    /// Peeks at the first byte of a client, and does the handshake if it is TLS. Otherwise returns
    /// the plain stream. `None` if the client stays silent, the handshake fails, or it lacks TLS on
    /// a TLS-only port.
    pub(super) async fn accept(&self, stream: TcpStream, peer: SocketAddr) -> Option<ClientStream> {
        let mut first = [0];
        match timeout(self.setup_timeout, stream.peek(&mut first)).await {
            Ok(Ok(1)) => {}
            _ => return None,
        }
        if first[0] == TLS_HANDSHAKE {
            return Some(Either::Right(Box::pin(self.handshake(stream, peer)).await?));
        }
        if !self.settings.accepts_plain {
            // An error means that the client did not wait for the reason.
            let _ = timeout(REJECTION_TIMEOUT, self.reject_plain(stream, peer)).await;
            return None;
        }
        Some(Either::Left(stream))
    }

    /// Does the TLS handshake with a client. Returns `None` if it fails, times out, or is cancelled
    /// to make room for others. Failures that an operator can fix are logged with advice.
    async fn handshake(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
    ) -> Option<Box<TlsStream<TcpStream>>> {
        let acceptor = self.current.read().clone();
        let handshake = timeout(
            HANDSHAKE_TIMEOUT.min(self.setup_timeout),
            Box::pin(acceptor.accept(stream)),
        );

        match self.handshakes.run(peer.ip().into(), handshake).await {
            Some(Ok(Ok(stream))) => Some(Box::new(stream)),
            Some(Ok(Err(error))) => {
                self.log_failed_handshake(peer, &error);
                None
            }
            // It has timed out, or was cancelled to make room.
            Some(Err(_)) | None => None,
        }
    }

    /// Logs why a handshake failed, with advice if an operator can fix the problem.
    fn log_failed_handshake(&self, peer: SocketAddr, error: &io::Error) {
        let tls_error = error.get_ref().and_then(|cause| cause.downcast_ref());
        match tls_error.and_then(Problem::of) {
            Some(problem) => problem.report(&self.failures, peer, Some(error)),
            None => tracing::debug!(client = %peer, %error, "a TLS handshake failed"),
        }
    }

    /// Turns away a client without TLS on a TLS-only port. Logs the problem, and tells an HTTP/1.1
    /// client to use `https://`.
    async fn reject_plain(&self, mut stream: TcpStream, peer: SocketAddr) -> io::Result<()> {
        let mut start = [0; 4];
        stream.read_exact(&mut start).await?;
        if &start == b"PRI " {
            Problem::PlainGrpc.report(&self.failures, peer, None);
            return Ok(());
        }
        Problem::PlainHttp.report(&self.failures, peer, None);
        let head = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: \
                    close\r\nContent-Length: ";
        stream
            .write_all(format!("{head}{}\r\n\r\n{USE_HTTPS}", USE_HTTPS.len()).as_bytes())
            .await?;
        stream.shutdown().await?;
        // If a socket is closed before everything was read, the client gets an error instead of the
        // response.
        tokio::io::copy(&mut stream.take(REJECTED_BYTES), &mut tokio::io::sink()).await?;
        Ok(())
    }
}

/// Fails if a node could not use the certificates that `settings` name. Reads their files.
pub(super) fn check_certificates(settings: &ServerSettings) -> Result<(), TlsError> {
    if let Some(tls) = &settings.tls {
        let (credentials, _) = tls.files.load()?;
        acceptor(tls, &credentials)?;
    }
    if let Some(files) = &settings.cluster.tls {
        let (credentials, _) = files.load()?;
        renewal::peer_tls(files, &credentials)?;
    }
    if let Some(ca) = settings.oidc.as_ref().and_then(|oidc| oidc.ca.as_ref()) {
        roots(ca)?;
    }
    Ok(())
}

/// Builds the TLS acceptor for clients from a loaded certificate.
fn acceptor(settings: &TlsSettings, credentials: &TlsCredentials) -> Result<TlsAcceptor, TlsError> {
    let config = credentials.server(settings.requires_certificate);
    let unusable = |cause| TlsError::Unusable {
        path: settings.files.certificate.clone(),
        cause,
    };
    Ok(TlsAcceptor::from(Arc::new(config.map_err(unusable)?)))
}
