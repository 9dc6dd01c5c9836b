//! Settings for certificates: a directory with the files of this node, and the files for
//! connections between nodes.

use std::{
    fs,
    path::{Path, PathBuf},
};

use roster_net::tls::{TlsFiles, ca_file_in};

use crate::tls::RawTlsFiles;

/// The files for this node that `roster cert create` or cert-manager created.
pub(crate) struct NodeFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) ca: PathBuf,
}

impl NodeFiles {
    /// Finds the only `NAME.key` in `dir` other than `ca.key`, and derives the paths of its
    /// certificate (`NAME.pem` or `NAME.crt`) and of the CA, which need not exist. Fails with a
    /// message for the operator if there is no such key, or several.
    pub(crate) fn find(dir: &Path) -> Result<Self, String> {
        let unreadable = |cause| format!("cannot read {}: {cause}", dir.display());
        let mut keys = Vec::new();
        for entry in fs::read_dir(dir).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            if path.extension().is_some_and(|extension| extension == "key")
                && path != dir.join("ca.key")
            {
                keys.push(path);
            }
        }

        match keys.as_slice() {
            [key] => {
                let [pem, crt] = ["pem", "crt"].map(|extension| key.with_extension(extension));
                Ok(Self {
                    certificate: if crt.exists() && !pem.exists() {
                        crt
                    } else {
                        pem
                    },
                    key: key.clone(),
                    ca: ca_file_in(dir),
                })
            }
            [] => Err(format!(
                "{} has no key of a node; `roster cert create` creates NAME.key, NAME.pem and \
                 ca.pem, which belong there",
                dir.display()
            )),
            _ => Err(format!(
                "{} has the keys of several nodes; leave only the files of this node and ca.pem \
                 there",
                dir.display()
            )),
        }
    }
}

/// Combines `peer_certificate_file`, `peer_key_file` and `peer_ca_file`. `None` if none is set. If
/// only some are, the error has the name of one that is set, and says which is missing.
pub(crate) fn peer_files(files: RawTlsFiles) -> Result<Option<TlsFiles>, (&'static str, String)> {
    let (setting, missing) = match (files.certificate, files.key, files.client_ca) {
        (None, None, None) => return Ok(None),
        (Some(certificate), Some(key), Some(ca)) => {
            return Ok(Some(TlsFiles {
                certificate,
                key,
                client_ca: Some(ca),
            }));
        }
        (Some(_), None, _) => (
            "peer_certificate_file",
            "peer_key_file, the file with its private key",
        ),
        (Some(_), _, None) => (
            "peer_certificate_file",
            "peer_ca_file, the file with the CA of all nodes",
        ),
        (None, Some(_), _) => (
            "peer_key_file",
            "peer_certificate_file, the file with the certificate",
        ),
        (None, None, Some(_)) => (
            "peer_ca_file",
            "peer_certificate_file and peer_key_file, the certificate of this node",
        ),
    };

    let problem = format!("needs {missing}; `roster cert create` creates all files");
    Err((setting, problem))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RawSettings, ServerSettings, SettingsError};

    #[test]
    fn a_directory_has_the_files_of_one_node() {
        let dir = tempfile::tempdir().expect("a directory");
        let create = |name: &str| fs::write(dir.path().join(name), "").expect("written");
        let problem = || {
            NodeFiles::find(dir.path())
                .map(|_| ())
                .expect_err("unusable")
        };
        ["ca.pem", "ca.key", "n1.pem"].into_iter().for_each(create);
        assert!(problem().contains("has no key of a node"), "{}", problem());
        create("n1.key");
        let files = NodeFiles::find(dir.path()).expect("complete");
        let expected = ["n1.pem", "n1.key", "ca.pem"].map(|name| dir.path().join(name));
        assert_eq!([files.certificate, files.key, files.ca], expected);
        create("n2.key");
        assert!(
            problem().contains("the keys of several nodes"),
            "{}",
            problem()
        );
        let missing = NodeFiles::find(&dir.path().join("missing"))
            .map(|_| ())
            .expect_err("unusable");
        assert!(missing.contains("cannot read"), "{missing}");
    }

    #[test]
    fn a_directory_may_be_a_tls_secret_of_kubernetes() {
        let dir = tempfile::tempdir().expect("a directory");
        let expected = ["tls.crt", "tls.key", "ca.crt"].map(|name| dir.path().join(name));

        // A missing CA is then reported under the name that the Secret should have.
        for file in &expected[..2] {
            fs::write(file, "").expect("written");
        }

        let files = NodeFiles::find(dir.path()).expect("has a key");
        assert_eq!([files.certificate, files.key, files.ca], expected);
    }

    #[test]
    fn nodes_on_different_machines_need_a_secret_or_certificates() {
        let load = |host: &str,
                    peers: &str,
                    join: &str,
                    secret: &str|
         -> Result<ServerSettings, SettingsError> {
            let (host, peers, join) = (host.parse().ok(), peers.parse().ok(), join.parse().ok());
            RawSettings {
                host,
                peers,
                join,
                peer_secret: secret.parse().ok(),
                ..RawSettings::default()
            }
            .load(None)
        };
        for (peers, join) in [("n1:1,n2:1", ""), ("", "n1:1")] {
            let error = load("0.0.0.0", peers, join, "")
                .expect_err("open")
                .to_string();
            assert!(
                error.contains("setting `host` from the flag --host")
                    && error.contains("roster cert create"),
                "{error}"
            );
            assert!(
                load("0.0.0.0", peers, join, "sixteen-letters!").is_ok()
                    && load("127.0.0.1", peers, join, "").is_ok()
            );
        }
        assert!(load("0.0.0.0", "", "", "").is_ok(), "a single node");

        // Others can join a single node that has a secret.
        let error = load("0.0.0.0", "", "", "fifteen-letters").expect_err("too short");
        assert!(
            error.to_string().contains("at least 16 characters"),
            "{error}"
        );
        assert!(load("127.0.0.1", "n1:1,n2:1", "", "a").is_ok());
    }

    #[test]
    fn a_directory_replaces_the_other_settings() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("n1.key"), "").expect("written");
        let path = |file: &Path| file.to_string_lossy().parse().ok();
        let given = RawSettings {
            certificates: path(dir.path()),
            host: "0.0.0.0".parse().ok(),
            join: "n1:1".parse().ok(),
            ..RawSettings::default()
        };
        let settings = given.clone().load(None).expect("protected");
        let (certificate, key) = (dir.path().join("n1.pem"), dir.path().join("n1.key"));
        let ca = dir.path().join("ca.pem");
        let files = |client_ca| TlsFiles {
            certificate: certificate.clone(),
            key: key.clone(),
            client_ca,
        };
        assert_eq!(settings.tls.expect("for clients").files, files(None));
        assert_eq!(settings.cluster.tls, Some(files(Some(ca))));

        let other = RawSettings {
            tls_certificate_file: path(Path::new("a")),
            tls_key_file: path(Path::new("b")),
            ..given
        };
        let settings = other.load(None).expect("protected");
        assert_eq!(settings.tls.expect("for clients").files.key, Path::new("b"));
        assert_eq!(settings.cluster.tls.expect("for nodes").key, key);
    }

    #[test]
    fn nodes_need_all_three_files_or_none() {
        let wrong = |given: &str| {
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
            peer_files(files)
                .map(|files| files.is_some())
                .map_err(|(setting, _)| setting)
        };
        assert_eq!(
            (wrong(""), wrong("certificate key ca")),
            (Ok(false), Ok(true))
        );
        for given in ["certificate", "certificate key", "certificate ca"] {
            assert_eq!(wrong(given), Err("peer_certificate_file"));
        }
        assert_eq!(
            (wrong("key"), wrong("key ca"), wrong("ca")),
            (
                Err("peer_key_file"),
                Err("peer_key_file"),
                Err("peer_ca_file")
            )
        );
    }
}
