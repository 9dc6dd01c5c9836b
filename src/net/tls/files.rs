//! The PEM files with certificates and keys.

use std::{
    io,
    path::{Path, PathBuf},
};

use roster_platform::input;
use thiserror::Error;
use tokio_rustls::rustls::{
    self, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

use crate::tls::{NodeCertificateError, TlsCredentials, advice::SUPPORTED_KEYS, provider};

/// The PEM files of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate of the node, followed by those of its issuers.
    pub certificate: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
    /// The CAs that issue certificates for clients, or for other nodes.
    pub client_ca: Option<PathBuf>,
}

/// Why certificates or keys cannot be used.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}: {cause}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// A file is binary, or has a legacy encoding.
    #[error("cannot read {path}: {cause}. It must be a PEM file, not DER or PKCS #12")]
    NotText {
        /// The file.
        path: PathBuf,
        /// Where it is not text.
        cause: io::Error,
    },
    /// A command has no CA to check the node's certificate with.
    #[error("this machine trusts no CA; pass the node's CA certificate with --ca")]
    NoTrustedCa,
    /// A command has options for TLS, but the address of its node rules TLS out.
    #[error(
        "--ca and --client-certificate need TLS, but --server begins with http://; write \
         https://, or omit these options and their variables"
    )]
    PlainAddress,
    /// A file has no certificate.
    #[error(
        "{0} has no certificate; it must be a PEM file with a line -----BEGIN CERTIFICATE-----"
    )]
    NoCertificate(PathBuf),
    /// A file has no private key.
    #[error(
        "{0} has no private key; it must be a PEM file with a line -----BEGIN PRIVATE KEY-----, \
         without a password"
    )]
    NoKey(PathBuf),
    /// rustls cannot sign with this kind of key.
    #[error("the private key in {0} is not supported; it must be {SUPPORTED_KEYS}")]
    UnsupportedKey(PathBuf),
    /// The key belongs to another certificate.
    #[error("the private key in {key} does not belong to the certificate in {certificate}")]
    Mismatch {
        /// The file with the certificate.
        certificate: PathBuf,
        /// The file with the key.
        key: PathBuf,
    },
    /// The certificate, the key or a CA has a wrong format.
    #[error("cannot use {path}: {cause}")]
    Unusable {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        cause: rustls::Error,
    },
    /// Other nodes would reject the certificate.
    #[error("other nodes would reject the certificate in {path}: {cause}")]
    NotForNodes {
        /// The file with the certificate.
        path: PathBuf,
        /// Why they would reject it.
        cause: NodeCertificateError,
    },
}

/// The bytes of all [`TlsFiles`].
#[derive(PartialEq, Eq)]
struct Content {
    certificate: Vec<u8>,
    key: Vec<u8>,
    client_ca: Option<Vec<u8>>,
}

impl TlsFiles {
    /// Reads the certificate, the key and the CAs, and checks that the key belongs to the
    /// certificate. Also returns the [`Renewal`] that detects later changes of the files.
    pub fn load(&self) -> Result<(TlsCredentials, Renewal), TlsError> {
        let content = self.read()?;
        let credentials = self.parse(&content)?;
        Ok((
            credentials,
            Renewal {
                files: self.clone(),
                used: content,
                failure: String::new(),
                failed_checks: 0,
            },
        ))
    }

    /// Reads the bytes of all files, without parsing them.
    fn read(&self) -> Result<Content, TlsError> {
        let client_ca = self.client_ca.as_deref().map(read).transpose()?;
        Ok(Content {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            client_ca,
        })
    }

    /// Parses the PEM `content` of these files, and checks that the key belongs to the certificate.
    /// Errors name the file at fault.
    fn parse(&self, content: &Content) -> Result<TlsCredentials, TlsError> {
        let chain = certificates(&self.certificate, &content.certificate)?;
        let key = PrivateKeyDer::from_pem_slice(&content.key)
            .map_err(|_| TlsError::NoKey(self.key.clone()))?;
        if provider()
            .key_provider
            .load_private_key(key.clone_key())
            .is_err()
        {
            return Err(TlsError::UnsupportedKey(self.key.clone()));
        }
        let client_ca = match (&self.client_ca, &content.client_ca) {
            (Some(path), Some(pem)) => Some(roots_in(path, pem)?),
            _ => None,
        };
        TlsCredentials::new(chain, key, client_ca).map_err(|cause| match cause {
            rustls::Error::InconsistentKeys(_) => TlsError::Mismatch {
                certificate: self.certificate.clone(),
                key: self.key.clone(),
            },
            cause => TlsError::Unusable {
                path: self.certificate.clone(),
                cause,
            },
        })
    }
}

/// Reads the CA certificates to trust from a PEM file. Fails if the file is unreadable, malformed,
/// or has no certificate.
pub fn roots(path: &Path) -> Result<RootCertStore, TlsError> {
    roots_in(path, &read(path)?)
}

/// The file with the CA in a directory of certificates: `ca.pem`, as `roster cert create` names it,
/// or `ca.crt` if the directory is a Kubernetes TLS Secret. The file need not exist.
pub fn ca_file_in(dir: &Path) -> PathBuf {
    let of_kubernetes = dir.join("ca.crt");
    let own = dir.join("ca.pem");
    let is_kubernetes = of_kubernetes.exists() || dir.join("tls.crt").exists();
    if is_kubernetes && !own.exists() {
        of_kubernetes
    } else {
        own
    }
}

/// The CAs that this machine trusts. `None` if it trusts none.
pub fn system_roots() -> Option<RootCertStore> {
    let mut roots = RootCertStore::empty();
    let (added, _) =
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    (added > 0).then_some(roots)
}

/// Parses the CA certificates to trust from a PEM text. Fails if the text is malformed or has no
/// certificate. `path` only names the text in errors.
pub fn roots_in(path: &Path, pem: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path, pem)? {
        roots.add(certificate).map_err(|cause| TlsError::Unusable {
            path: path.to_owned(),
            cause,
        })?;
    }
    Ok(roots)
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let path = path.to_owned();
    match input::read_small_file(&path) {
        // Files that were joined have further marks, each of which would hide a certificate.
        Ok(text) => Ok(text.replace(input::BYTE_ORDER_MARK, "").into_bytes()),
        Err(cause) if cause.kind() == io::ErrorKind::InvalidData => {
            Err(TlsError::NotText { path, cause })
        }
        Err(cause) => Err(TlsError::Read { path, cause }),
    }
}

/// Parses the certificates in `pem`. Fails if there is none, or any part is malformed. `path` is
/// only for the error.
fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .unwrap_or_default();
    if all.is_empty() {
        Err(TlsError::NoCertificate(path.to_owned()))
    } else {
        Ok(all)
    }
}

/// Notices when the files change.
pub struct Renewal {
    files: TlsFiles,
    /// What the files contained when they were last used.
    used: Content,
    /// Why the files could not be used at the last failed check.
    failure: String,
    /// How many checks in a row have failed with `failure`.
    failed_checks: u32,
}

impl Renewal {
    /// The new credentials, if the files have changed and fit together. It reads the files, so do
    /// not call it in an async task.
    ///
    /// Often one file is replaced after the other. So an error is only returned when two checks in
    /// a row find it, and only once.
    pub fn check(&mut self) -> Result<Option<TlsCredentials>, TlsError> {
        let error = match self.reload() {
            Ok(renewed) => {
                self.failed_checks = 0;
                return Ok(renewed);
            }
            Err(error) => error,
        };

        // Count how many checks in a row have found this same error. Only the second reports it.
        let text = error.to_string();
        if self.failure != text {
            self.failure = text;
            self.failed_checks = 0;
        }
        self.failed_checks = self.failed_checks.saturating_add(1);
        if self.failed_checks == 2 {
            Err(error)
        } else {
            Ok(None)
        }
    }

    /// Reads the files, and returns their credentials unless they are in use already.
    fn reload(&mut self) -> Result<Option<TlsCredentials>, TlsError> {
        let content = self.files.read()?;
        // After a reported error, the former files count as a renewal, so that the caller learns of
        // the repair.
        if content == self.used && self.failed_checks < 2 {
            return Ok(None);
        }

        let credentials = self.files.parse(&content)?;
        self.used = content;
        Ok(Some(credentials))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
    use tempfile::TempDir;

    use super::*;

    fn files(dir: &TempDir) -> TlsFiles {
        let [certificate, key] = ["node.pem", "node.key"].map(|name| dir.path().join(name));
        TlsFiles {
            certificate,
            key,
            client_ca: None,
        }
    }

    fn created(name: &str) -> CertifiedKey<KeyPair> {
        generate_simple_self_signed([name.to_owned()]).expect("created")
    }

    fn write(files: &TlsFiles, made: &CertifiedKey<KeyPair>) {
        fs::write(&files.certificate, made.cert.pem()).expect("written");
        fs::write(&files.key, made.signing_key.serialize_pem()).expect("written");
    }

    #[test]
    fn renewed_files_are_used_when_they_fit_together() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = files(&dir);
        write(&files, &created("old.example"));
        let (old, mut renewal) = files.load().expect("usable");
        assert!(old.covers("old.example") && !old.covers("new.example"));
        assert!(
            renewal.check().expect("usable").is_none(),
            "nothing has changed"
        );

        let new = created("new.example");
        fs::write(&files.certificate, new.cert.pem()).expect("written");
        assert!(renewal.check().expect("maybe the key follows").is_none());
        let error = renewal
            .check()
            .expect_err("the key did not follow")
            .to_string();
        assert!(
            error.contains("node.key does not belong to the certificate"),
            "{error}"
        );
        assert!(renewal.check().expect("said only once").is_none());

        fs::remove_file(&files.key).expect("removed");
        assert!(renewal.check().expect("maybe it comes back").is_none());
        assert!(
            renewal
                .check()
                .expect_err("it is gone")
                .to_string()
                .contains("cannot read")
        );

        write(&files, &new);
        assert!(
            renewal
                .check()
                .expect("usable")
                .expect("changed")
                .covers("new.example")
        );
        assert!(
            renewal.check().expect("usable").is_none(),
            "nothing has changed"
        );
    }

    #[test]
    fn errors_say_which_file_is_wrong() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = files(&dir);
        let error = || files.load().map(|_| ()).expect_err("unusable").to_string();
        assert!(
            error().contains("cannot read") && error().contains("node.pem"),
            "{}",
            error()
        );
        write(&files, &created("a.example"));
        fs::write(
            &files.key,
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
        )
        .expect("written");
        assert!(
            error().contains("node.key has no private key"),
            "{}",
            error()
        );
        fs::write(&files.certificate, "").expect("written");
        assert!(
            error().contains("node.pem has no certificate"),
            "{}",
            error()
        );
    }
}
