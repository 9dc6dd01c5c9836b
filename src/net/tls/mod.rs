//! Certificates for TLS: reads them from PEM files, checks them, and notices renewed files.
//!
//! This module has no sockets. So every port of a node can use the same certificate.

mod advice;
mod anonymous;
mod args;
mod credentials;
mod files;

use std::sync::Arc;

pub use anonymous::{ChannelBinding, anonymous, channel_binding, unverified_client};
pub use args::ClientTlsArgs;
pub use credentials::{
    NODE_NAME, NodeCertificateError, TlsCredentials, chain_expiry, client, is_node,
};
pub use files::{Renewal, TlsError, TlsFiles, ca_file_in, roots, roots_in, system_roots};
pub use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

/// The cryptography for all TLS connections. rustls also has a provider for the whole process, but
/// two parts of a process could disagree about that one.
#[expect(
    deprecated,
    reason = "ring has no post-quantum algorithms, but aws-lc is slow to build"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
