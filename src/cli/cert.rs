//! The command `roster cert create`: certificates for people who have no CA.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
    str::FromStr,
    time::{Duration, SystemTime},
};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use roster_net::tls::NODE_NAME;
use roster_platform::input::SMALL_FILE_BYTES;
use roster_process::terminal::print;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};

use crate::{
    new_file::{FileAccess, NewFile},
    read_if_exists,
};

const CA_CERTIFICATE: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Clocks may be wrong by this much.
const BACKDATED: Duration = DAY;
const CA_VALIDITY: Duration = DAY.saturating_mul(3_650);
/// Some clients reject certificates that are valid for more than 825 days.
const NODE_VALIDITY: Duration = DAY.saturating_mul(730);
/// Each certificate has these names, so that commands on the machine of a node can use TLS.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

#[derive(Subcommand)]
pub(super) enum CertCommand {
    /// Create node or client certificates, and a CA if needed.
    ///
    /// Each node needs ca.pem and its own certificate and key: `roster server --certificates DIR`
    /// uses them for clients and between nodes. Clients need only ca.pem.
    ///
    /// Keep ca.key away from the nodes. You need it to create more certificates. Existing files are
    /// never overwritten.
    Create(CertArgs),
}

#[derive(Args)]
pub(super) struct CertArgs {
    /// A node's comma-separated host names and IP addresses, as clients use them. Pass one argument
    /// per node.
    #[arg(required = true, value_name = "NAME,NAME,...")]
    nodes: Vec<NodeNames>,
    /// Create client certificates instead, one per name. They cannot be used to join the cluster.
    #[arg(long)]
    clients: bool,
    /// Directory for the files.
    #[arg(long, default_value = "roster-certs")]
    dir: PathBuf,
}

/// A node's comma-separated host names and IP addresses, as clients use them. Pass one argument per
/// node.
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
                    "`{name}` is not a host name or IP address; write it without a port"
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

impl PlannedFile {
    /// A private key, which only its owner may read.
    fn key(path: PathBuf, key: &KeyPair) -> Self {
        Self {
            path,
            content: key.serialize_pem(),
            readers: FileAccess::Owner,
        }
    }

    /// A certificate, which is public.
    fn certificate(path: PathBuf, certificate: &Certificate) -> Self {
        Self {
            path,
            content: certificate.pem(),
            readers: FileAccess::All,
        }
    }
}

/// Runs `roster cert create`: creates a key and a certificate for each node or client, and a CA if
/// needed. Writes nothing if any of the new files exists.
pub(super) async fn run(command: CertCommand) -> anyhow::Result<ExitCode> {
    let CertCommand::Create(args) = command;
    let files = plan_files(&args)?;

    // Check all paths before the first file is written.
    let mut seen = BTreeSet::new();
    for PlannedFile { path, .. } in &files {
        // Unlike `exists`, this also finds a symbolic link that leads nowhere.
        let is_on_disk = path.symlink_metadata().is_ok();
        let is_planned_twice = !seen.insert(path);
        if is_on_disk || is_planned_twice {
            bail!(
                "{} already exists; remove it, or choose another directory with --dir",
                path.display()
            );
        }
    }

    roster_platform::files::create_directory(&args.dir, 0o755)?;
    for planned in &files {
        let mut file = NewFile::create(&planned.path, planned.readers)?;
        file.write(planned.content.as_bytes()).await?;
        file.finish().await?;
        print(format_args!("created {}", planned.path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Generates all keys and certificates in memory.
fn plan_files(args: &CertArgs) -> anyhow::Result<Vec<PlannedFile>> {
    let mut files = Vec::new();
    let authority = match load_authority(&args.dir)? {
        Some(authority) => authority,
        None => generate_authority(&args.dir, &mut files)?,
    };

    for names in &args.nodes {
        let key = KeyPair::generate()?;
        let params = if args.clients {
            client_params(names)
        } else {
            node_params(names)?
        };
        let certificate = issue_certificate(params, &key, &authority)?;

        let key_path = args.dir.join(names.file_name() + ".key");
        let certificate_path = args.dir.join(names.file_name() + ".pem");
        files.push(PlannedFile::key(key_path, &key));
        files.push(PlannedFile::certificate(certificate_path, &certificate));
    }
    Ok(files)
}

/// Loads the CA from `dir`. `None` if neither of its two files is there.
fn load_authority(dir: &Path) -> anyhow::Result<Option<CertificateAuthority>> {
    let certificate_path = dir.join(CA_CERTIFICATE);
    let key_path = dir.join(CA_KEY);
    let certificate_pem = read_if_exists(&certificate_path, SMALL_FILE_BYTES)?;
    let key_pem = read_if_exists(&key_path, SMALL_FILE_BYTES)?;
    if certificate_pem.is_none() && key_pem.is_none() {
        return Ok(None);
    }

    let Some(key_pem) = key_pem else {
        bail!(
            "{} is missing, which is needed to create more certificates",
            key_path.display()
        );
    };
    let Some(certificate_pem) = certificate_pem else {
        bail!(
            "{} is missing, which belongs to {}",
            certificate_path.display(),
            key_path.display()
        );
    };

    let key = KeyPair::from_pem(&key_pem)
        .with_context(|| format!("{} has no usable key", key_path.display()))?;
    let certificate = CertificateDer::from_pem_slice(certificate_pem.as_bytes())
        .with_context(|| format!("{} has no certificate", certificate_path.display()))?;
    Ok(Some(CertificateAuthority {
        certificate,
        issuer: Issuer::new(ca_params(&key), key),
    }))
}

/// Generates a CA, and adds its files in `dir` to `files`.
fn generate_authority(
    dir: &Path,
    files: &mut Vec<PlannedFile>,
) -> anyhow::Result<CertificateAuthority> {
    let key = KeyPair::generate()?;
    let params = ca_params(&key);
    let certificate = params.self_signed(&key)?;

    files.push(PlannedFile::key(dir.join(CA_KEY), &key));
    files.push(PlannedFile::certificate(
        dir.join(CA_CERTIFICATE),
        &certificate,
    ));
    Ok(CertificateAuthority {
        certificate: certificate.der().clone(),
        issuer: Issuer::new(params, key),
    })
}

/// The parameters of the CA certificate for this key. Its name depends only on the key, so that
/// later runs sign with the same issuer name.
fn ca_params(key: &KeyPair) -> CertificateParams {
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
fn node_params(names: &NodeNames) -> anyhow::Result<CertificateParams> {
    let mut alt_names = BTreeSet::new();
    alt_names.extend(names.0.iter().cloned());
    alt_names.extend(LOCAL_NAMES.map(str::to_owned));
    alt_names.insert(NODE_NAME.to_owned());

    let mut node = valid_for(NODE_VALIDITY);
    node.subject_alt_names = CertificateParams::new(Vec::from_iter(alt_names))?.subject_alt_names;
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
fn client_params(names: &NodeNames) -> CertificateParams {
    let mut client = valid_for(NODE_VALIDITY);
    client
        .distinguished_name
        .push(DnType::CommonName, names.0[0].as_str());
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    client
}

/// Signs a certificate for `key` with the CA, and verifies that somebody who trusts the CA would
/// accept it.
fn issue_certificate(
    mut params: CertificateParams,
    key: &KeyPair,
    authority: &CertificateAuthority,
) -> anyhow::Result<Certificate> {
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let created = params.signed_by(key, &authority.issuer)?;
    check(&created, &authority.certificate).context(
        "the new certificate would be rejected; ca.pem must be created by this command and not \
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
