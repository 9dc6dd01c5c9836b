//! Certificates that `roster cert create` creates.

use std::{
    fs,
    path::{Path, PathBuf},
};

use roster_net::tls::{self, TlsFiles};
use roster_settings::RawSettings;
use tempfile::TempDir;
use tokio_rustls::{TlsConnector, rustls::ClientConfig};

/// A CA, and a certificate for each of the given names.
pub struct Certificates(TempDir);

impl Certificates {
    pub fn create(names: &[&str]) -> Self {
        let created = Self(tempfile::tempdir().expect("a directory"));
        created.add(names);
        created
    }

    /// Creates more certificates with the same CA.
    pub fn add(&self, names: &[&str]) {
        let mut command = super::roster();
        let output = command
            .args(["cert", "create"])
            .args(names)
            .arg("--dir")
            .arg(self.0.path())
            .output()
            .expect("runs");
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    /// Replaces the file `to` by `from`.
    pub fn replace(&self, to: &str, from: &Path) {
        fs::copy(from, self.path(to)).expect("copied");
    }

    /// Settings of a node that uses the certificate for `name`.
    pub fn give(&self, name: &str, mode: &str, settings: &mut RawSettings) {
        let path = |extension: &str| {
            self.path(&format!("{name}.{extension}"))
                .to_string_lossy()
                .parse()
                .ok()
        };
        settings.tls_certificate_file = path("pem");
        settings.tls_key_file = path("key");
        settings.tls = Some(mode.parse().expect("a mode"));
    }

    /// A client that trusts the CA. `own` names its certificate.
    pub fn client(&self, own: Option<&str>, protocols: &[&str]) -> TlsConnector {
        let own = own.map(|name| {
            let [certificate, key] =
                ["pem", "key"].map(|extension| self.path(&format!("{name}.{extension}")));
            TlsFiles {
                certificate,
                key,
                client_ca: None,
            }
            .load()
            .expect("a certificate")
            .0
        });
        let roots = tls::roots(&self.path("ca.pem")).expect("a CA");
        let mut config: ClientConfig = tls::client(roots, own.as_ref()).expect("settings");
        config.alpn_protocols = protocols
            .iter()
            .map(|name| name.as_bytes().to_vec())
            .collect();
        TlsConnector::from(std::sync::Arc::new(config))
    }
}
