//! The flags with which a command connects to a node over TLS.

use std::path::PathBuf;

use tokio_rustls::rustls::ClientConfig;

use super::{RootCertStore, TlsError, TlsFiles, ca_file_in, client, roots, system_roots};

/// The CA that a command trusts, and the certificate that it presents.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct ClientTlsArgs {
    /// PEM file with the nodes' CA, or their certificate directory; enables TLS [default: the system CAs]
    #[arg(long, env = "ROSTER_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// PEM file with a client certificate, if the node requires one; enables TLS.
    #[arg(
        long,
        env = "ROSTER_CLIENT_CERTIFICATE",
        value_name = "FILE",
        requires = "client_key"
    )]
    client_certificate: Option<PathBuf>,
    /// PEM file with the private key of --client-certificate.
    #[arg(
        long,
        env = "ROSTER_CLIENT_KEY",
        value_name = "FILE",
        requires = "client_certificate"
    )]
    client_key: Option<PathBuf>,
}

impl ClientTlsArgs {
    /// The scheme of an address that names none: `https` if any of these options is given.
    pub fn default_scheme(&self) -> &'static str {
        if self.is_given() { "https" } else { "http" }
    }

    fn is_given(&self) -> bool {
        self.ca.is_some() || self.client_certificate.is_some()
    }

    /// Builds the TLS configuration for the node at `address`, such as `https://n1:8848`. It trusts
    /// `--ca`, or else the CAs of the system. Fails if a file cannot be used, if the address
    /// needs TLS and there is no CA, or if it rules out the TLS that these options ask for.
    pub fn config_for(&self, address: &str) -> Result<ClientConfig, TlsError> {
        if self.is_given() && address.starts_with("http://") {
            return Err(TlsError::PlainAddress);
        }

        let roots = match &self.ca {
            Some(dir) if dir.is_dir() => roots(&ca_file_in(dir))?,
            Some(file) => roots(file)?,
            None if address.starts_with("https://") => {
                system_roots().ok_or(TlsError::NoTrustedCa)?
            }
            None => RootCertStore::empty(),
        };

        let mut identity = None;
        if let Some(certificate) = &self.client_certificate
            && let Some(key) = &self.client_key
        {
            let files = TlsFiles {
                certificate: certificate.clone(),
                key: key.clone(),
                client_ca: None,
            };
            let (credentials, _renewal) = files.load()?;
            identity = Some(credentials);
        }

        client(roots, identity.as_ref()).map_err(|cause| TlsError::Unusable {
            path: self.client_certificate.clone().unwrap_or_default(),
            cause,
        })
    }
}
