//! The command `roster cert`: certificates for people who have no CA.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
    str::FromStr,
    time::{Duration, SystemTime},
};

use anyhow::{Context, bail};
use clap::Args;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use roster_net::tls::NODE_NAME;
use roster_process::terminal::print;
use roster_runtime::durable;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};

use crate::new_file::{FileAccess, NewFile};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Clocks may be wrong by this much.
const BACKDATED: Duration = DAY;
const CA_VALIDITY: Duration = DAY.saturating_mul(3_650);
/// Some clients refuse certificates that are valid for more than 825 days.
const NODE_VALIDITY: Duration = DAY.saturating_mul(730);
/// Each certificate has these names, so that commands on the machine of a node can use TLS.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Create certificates for nodes, and first a CA if the directory has none.
///
/// Nodes need ca.pem and their own two files: `roster server --certificates DIR` uses them for
/// clients and between nodes. Clients need only ca.pem. Keep ca.key, which is needed to create more
/// certificates, away from the nodes. No file is ever overwritten.
#[derive(Args)]
pub(super) struct CertArgs {
    /// The host names and IP addresses of a node, as clients use them, separated by commas. One
    /// argument for each node.
    #[arg(required = true, value_name = "NAME,NAME,...")]
    nodes: Vec<NodeNames>,
    /// Create certificates for clients instead. Nobody can join the cluster with them. One name for
    /// each client.
    #[arg(long)]
    clients: bool,
    /// Directory for the files.
    #[arg(long, default_value = "roster-certs")]
    dir: PathBuf,
}

/// The host names and IP addresses of a node. At least one.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NodeNames(Vec<String>);

impl FromStr for NodeNames {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let names: Vec<String> = text
            .split(',')
            .map(|name| name.trim().to_ascii_lowercase())
            .collect();
        for name in &names {
            if ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_err() {
                return Err(format!(
                    "`{name}` is no host name and no IP address; write it without a port"
                ));
            }
        }
        Ok(Self(names))
    }
}

impl NodeNames {
    /// The name of the key file and the certificate file, without their extension. It is the first
    /// of the names, without a wildcard and with `_` for `:`.
    fn file_name(&self) -> String {
        self.0[0].replace("*.", "").replace(':', "_")
    }
}

/// A CA that can create certificates.
struct CertificateAuthority {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

/// A file that is to be created.
struct PlannedFile {
    path: PathBuf,
    content: String,
    readers: FileAccess,
}

/// Runs `roster cert`: creates a key and a certificate for each node or client, and a CA if needed.
/// Writes nothing if any of the new files exists.
pub(super) async fn run(args: CertArgs) -> anyhow::Result<ExitCode> {
    let mut files = Vec::new();
    let authority = authority(&args.dir, &mut files)?;
    for names in &args.nodes {
        let key = KeyPair::generate()?;
        let params = if args.clients {
            client(names)
        } else {
            node(names)?
        };
        let certificate = certificate(params, &key, &authority)?;
        let path = |extension| args.dir.join(format!("{}.{extension}", names.file_name()));
        files.push(PlannedFile {
            path: path("key"),
            content: key.serialize_pem(),
            readers: FileAccess::Owner,
        });
        files.push(PlannedFile {
            path: path("pem"),
            content: certificate.pem(),
            readers: FileAccess::All,
        });
    }
    let mut seen = BTreeSet::new();
    for PlannedFile { path, .. } in &files {
        if path.symlink_metadata().is_ok() || !seen.insert(path) {
            bail!(
                "{} exists already; remove it, or choose another directory with --dir",
                path.display()
            );
        }
    }
    roster_platform::files::create_directory(&args.dir, 0o755)?;
    for PlannedFile {
        path,
        content,
        readers,
    } in &files
    {
        let mut file = NewFile::create(path, *readers)?;
        file.write(content.as_bytes()).await?;
        file.finish().await?;
        print(format_args!("created {}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Loads the CA from `dir`. If there is none, generates a CA and adds its files to `files`.
fn authority(dir: &Path, files: &mut Vec<PlannedFile>) -> anyhow::Result<CertificateAuthority> {
    let [certificate, key] = ["ca.pem", "ca.key"].map(|name| dir.join(name));
    let read = |path: &Path| {
        durable::read(path).with_context(|| format!("cannot read {}", path.display()))
    };
    match (read(&certificate)?, read(&key)?) {
        (Some(pem), Some(secret)) => {
            let secret = KeyPair::from_pem(&String::from_utf8_lossy(&secret))
                .with_context(|| format!("{} has no usable key", key.display()))?;
            let pem = CertificateDer::from_pem_slice(&pem)
                .with_context(|| format!("{} has no certificate", certificate.display()))?;
            Ok(CertificateAuthority {
                certificate: pem,
                issuer: Issuer::new(ca(&secret), secret),
            })
        }
        (None, None) => {
            let secret = KeyPair::generate()?;
            let ca = ca(&secret);
            let created = ca.self_signed(&secret)?;
            files.push(PlannedFile {
                path: key,
                content: secret.serialize_pem(),
                readers: FileAccess::Owner,
            });
            files.push(PlannedFile {
                path: certificate,
                content: created.pem(),
                readers: FileAccess::All,
            });
            Ok(CertificateAuthority {
                certificate: created.der().clone(),
                issuer: Issuer::new(ca, secret),
            })
        }
        (Some(_), None) => bail!(
            "{} is missing, which is needed to create more certificates",
            key.display()
        ),
        (None, Some(_)) => bail!(
            "{} is missing, which belongs to {}",
            certificate.display(),
            key.display()
        ),
    }
}

/// The parameters of the CA certificate for this key. Its name depends only on the key, so that
/// later runs sign with the same issuer name.
fn ca(key: &KeyPair) -> CertificateParams {
    let mut ca = valid_for(CA_VALIDITY);
    let id: String = ca
        .key_identifier(key)
        .iter()
        .take(4)
        .map(|byte| format!("{byte:02x}"))
        .collect();
    ca.distinguished_name
        .push(DnType::CommonName, format!("Roster CA {id}"));
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    ca
}

/// The parameters of a node's certificate, which it uses as a server for clients, and on both ends
/// of connections between nodes. Besides `names` it covers localhost, and the name that all nodes
/// share.
fn node(names: &NodeNames) -> anyhow::Result<CertificateParams> {
    let all: BTreeSet<&str> = names
        .0
        .iter()
        .map(String::as_str)
        .chain(LOCAL_NAMES)
        .chain([NODE_NAME])
        .collect();
    let all: Vec<String> = all.into_iter().map(str::to_owned).collect();
    let mut node = valid_for(NODE_VALIDITY);
    node.subject_alt_names = CertificateParams::new(all)?.subject_alt_names;
    node.distinguished_name
        .push(DnType::CommonName, "Roster node");
    node.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    Ok(node)
}

/// The parameters of a client's certificate, named after the first of `names`. The certificate has
/// no alternative names, so nobody can use it to act as a server or to join the cluster.
fn client(names: &NodeNames) -> CertificateParams {
    let mut client = valid_for(NODE_VALIDITY);
    client
        .distinguished_name
        .push(DnType::CommonName, names.0[0].as_str());
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    client
}

/// Signs a certificate for `key` with the CA, and verifies that somebody who trusts the CA would
/// accept it.
fn certificate(
    mut params: CertificateParams,
    key: &KeyPair,
    authority: &CertificateAuthority,
) -> anyhow::Result<Certificate> {
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let created = params.signed_by(key, &authority.issuer)?;
    check(&created, &authority.certificate).context(
        "the new certificate would be refused; ca.pem must be created by this command and not \
         expired",
    )?;
    Ok(created)
}

/// Verifies that `created` is signed by `ca`, is valid now, and may authenticate a TLS client. Its
/// names are not checked.
fn check(created: &Certificate, ca: &CertificateDer<'_>) -> Result<(), webpki::Error> {
    let anchors = [webpki::anchor_from_trusted_cert(ca)?];
    let created = webpki::EndEntityCert::try_from(created.der())?;
    let all = webpki::ALL_VERIFICATION_ALGS;
    let usage = webpki::KeyUsage::client_auth();
    created
        .verify_for_usage(all, &anchors, &[], UnixTime::now(), usage, None, None)
        .map(|_| ())
}

/// Parameters of a certificate without a name that expires after `validity`. It is backdated to
/// allow for wrong clocks.
fn valid_for(validity: Duration) -> CertificateParams {
    #[expect(
        clippy::disallowed_methods,
        reason = "there is no node, so there is no clock of a node"
    )]
    let now = SystemTime::now();
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_before = (now - BACKDATED).into();
    params.not_after = (now + validity).into();
    params
}
