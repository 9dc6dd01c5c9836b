//! Settings for TLS on the ports for clients.

use std::{path::PathBuf, str::FromStr};

use roster_net::tls::TlsFiles;
use thiserror::Error;

use crate::sources::reject_if;

/// TLS on the ports for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// The files with the certificate, its key, and the CAs for certificates of clients.
    pub files: TlsFiles,
    /// Clients without TLS are accepted, too.
    pub accepts_plain: bool,
    /// Each client needs a certificate.
    pub requires_certificate: bool,
}

/// Which clients are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// Only clients without TLS.
    Off,
    /// Clients with and without TLS.
    Both,
    /// Only clients with TLS.
    Only,
}

/// The text is no [`TlsMode`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is neither off, both nor only")]
pub struct TlsModeError(String);

impl FromStr for TlsMode {
    type Err = TlsModeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            // YAML 1.1 turns an unquoted `off` into `false`. `true` could mean either other mode.
            "off" | "false" => Ok(Self::Off),
            "both" => Ok(Self::Both),
            "only" => Ok(Self::Only),
            _ => Err(TlsModeError(text.to_owned())),
        }
    }
}

/// The files that were given.
#[derive(Default)]
pub(crate) struct RawTlsFiles {
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) client_ca: Option<PathBuf>,
}

impl TlsSettings {
    /// Checks that the TLS settings for clients fit together, and combines them, without reading
    /// the files. `None` if TLS is off. Without a `mode`, a certificate means that clients with and
    /// without TLS are accepted. An error names the wrong setting and what is wrong with it.
    pub(crate) fn new(
        files: RawTlsFiles,
        mode: Option<TlsMode>,
        requires_certificate: bool,
    ) -> Result<Option<Self>, (&'static str, String)> {
        if requires_certificate {
            check_client_certificates(&files, mode)?;
        }
        check_complete(&files, mode)?;

        let (Some(certificate), Some(key)) = (files.certificate, files.key) else {
            return Ok(None);
        };

        let mode = mode.unwrap_or(TlsMode::Both);
        if mode == TlsMode::Off {
            return Ok(None);
        }
        Ok(Some(Self {
            files: TlsFiles {
                certificate,
                key,
                client_ca: files.client_ca,
            },
            accepts_plain: mode == TlsMode::Both,
            requires_certificate,
        }))
    }
}

/// Checks that the other settings let the node demand a certificate from each client.
fn check_client_certificates(
    files: &RawTlsFiles,
    mode: Option<TlsMode>,
) -> Result<(), (&'static str, String)> {
    reject_if(
        files.client_ca.is_none(),
        "tls_client_certificate_required",
        "needs tls_client_ca_file, the CAs for certificates of clients",
    )?;
    reject_if(
        mode != Some(TlsMode::Only),
        "tls_client_certificate_required",
        "needs tls = \"only\"; otherwise clients without TLS are accepted, and they have \
         no certificate",
    )
}

/// Checks that the certificate and its key come together, and are there if a setting needs them.
fn check_complete(
    files: &RawTlsFiles,
    mode: Option<TlsMode>,
) -> Result<(), (&'static str, String)> {
    let has_certificate = files.certificate.is_some();
    let has_key = files.key.is_some();
    reject_if(
        has_certificate && !has_key,
        "tls_certificate_file",
        "needs tls_key_file, the file with its private key",
    )?;
    reject_if(
        has_key && !has_certificate,
        "tls_key_file",
        "needs tls_certificate_file, the file with the certificate",
    )?;

    reject_if(
        files.client_ca.is_some() && !has_certificate,
        "tls_client_ca_file",
        "needs tls_certificate_file and tls_key_file, because it is for TLS",
    )?;
    reject_if(
        matches!(mode, Some(TlsMode::Both | TlsMode::Only)) && !has_certificate,
        "tls",
        "needs tls_certificate_file and tls_key_file; `roster cert create` creates both files",
    )
}

#[cfg(test)]
mod tests {
    use self::ClientCertificate::{Optional, Required};
    use super::*;

    #[derive(Clone, Copy, PartialEq, Eq)]
    enum ClientCertificate {
        Optional,
        Required,
    }

    fn new(
        given: &str,
        mode: Option<&str>,
        client: ClientCertificate,
    ) -> Result<Option<TlsSettings>, &'static str> {
        let file = |name: &str| {
            given
                .split(' ')
                .any(|given| given == name)
                .then(|| PathBuf::from(name))
        };
        let files = RawTlsFiles {
            certificate: file("certificate"),
            key: file("key"),
            client_ca: file("ca"),
        };
        let mode = mode.map(|mode| mode.parse().expect("a mode"));
        TlsSettings::new(files, mode, client == Required).map_err(|(setting, _)| setting)
    }

    #[test]
    fn a_certificate_turns_tls_on_and_plain_text_not_off() {
        assert_eq!(new("", None, Optional), Ok(None));
        assert_eq!(new("", Some("off"), Optional), Ok(None));
        assert_eq!(new("certificate key", Some("off"), Optional), Ok(None));
        for (mode, accepts_plain) in [(None, true), (Some("both"), true), (Some("only"), false)] {
            let tls = new("certificate key", mode, Optional)
                .expect("legal")
                .expect("on");
            assert_eq!(
                (tls.accepts_plain, tls.requires_certificate),
                (accepts_plain, false)
            );
        }
        assert!(
            new("certificate key ca", Some("only"), Required)
                .expect("legal")
                .expect("on")
                .requires_certificate
        );
        assert!(matches!("False".parse(), Ok(TlsMode::Off)));
        assert!("true".parse::<TlsMode>().is_err());
    }

    #[test]
    fn settings_that_protect_nothing_are_rejected() {
        assert_eq!(
            new("certificate", None, Optional),
            Err("tls_certificate_file")
        );
        assert_eq!(new("key", None, Optional), Err("tls_key_file"));
        assert_eq!(new("ca", None, Optional), Err("tls_client_ca_file"));
        assert_eq!(new("", Some("only"), Optional), Err("tls"));
        assert_eq!(
            new("certificate key", Some("only"), Required),
            Err("tls_client_certificate_required")
        );
        assert_eq!(
            new("certificate key ca", None, Required),
            Err("tls_client_certificate_required")
        );
    }
}
