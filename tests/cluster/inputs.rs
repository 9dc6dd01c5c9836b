//! Files and secrets as people really save them: each reader gives the result of a clean file, or
//! an error that names the cause.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{Cursor, Write},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Arc, Mutex},
};

use axum::{
    Router,
    http::{HeaderMap, Method, StatusCode, Uri, header::AUTHORIZATION},
};
use flate2::{Compression, write::GzEncoder};
use roster_process::{NodeLauncher, free_ports};
use tempfile::TempDir;
use tokio::net::TcpListener;
use zip::{ZipWriter, write::SimpleFileOptions};

use crate::{
    TIMERS,
    support::{
        DEADLINE, NodeProcess, call_within, certificates, config, eventually, publish_with_retries,
        roster,
    },
};

const NOT_TEXT: &str = "save it as UTF-8";
const TOO_LARGE: &str = "larger than the limit of";

/// How a text is saved.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Clean,
    FinalLineBreak,
    Crlf,
    Mark,
    Utf16Le,
    Utf16Be,
    Utf16WithoutMark,
    Gbk,
    Oversized,
}

impl Form {
    const ALL: [Self; 9] = [
        Self::Clean,
        Self::FinalLineBreak,
        Self::Crlf,
        Self::Mark,
        Self::Utf16Le,
        Self::Utf16Be,
        Self::Utf16WithoutMark,
        Self::Gbk,
        Self::Oversized,
    ];

    fn encode(self, text: &str) -> Vec<u8> {
        let crlf = format!("{text}\n").replace('\n', "\r\n");
        let marked = format!("\u{feff}{crlf}");
        match self {
            Self::Clean | Self::Oversized => text.into(),
            Self::FinalLineBreak => format!("{text}\n").into(),
            Self::Crlf => crlf.into(),
            Self::Mark => marked.into(),
            Self::Utf16Le => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Self::Utf16Be => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            Self::Utf16WithoutMark => crlf.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Self::Gbk => [text.as_bytes(), b"\n# \xc9\xcc\xb5\xea"].concat(),
        }
    }

    /// What a reader must say about this form. `None` if it must accept it.
    fn error(self) -> Option<&'static str> {
        match self {
            Self::Utf16WithoutMark | Self::Gbk => Some(NOT_TEXT),
            Self::Oversized => Some(TOO_LARGE),
            _ => None,
        }
    }
}

/// Where a command gets its input.
#[derive(Clone, Copy, Debug)]
enum Source {
    File(&'static str),
    /// The file `dump.sql.gz`.
    Gzip,
    /// A file in `export.zip`, beside the config `g/a`.
    InZip(&'static str),
    Stdin,
    Variable(&'static str),
}

impl Source {
    /// What an error must name.
    fn name(self) -> &'static str {
        match self {
            Self::File(name) | Self::InZip(name) | Self::Variable(name) => name,
            Self::Gzip => "dump.sql.gz",
            Self::Stdin => "standard input",
        }
    }

    /// The file that has the input.
    fn file(self) -> &'static str {
        match self {
            Self::InZip(_) => "export.zip",
            _ => self.name(),
        }
    }

    /// Whether the input can have this form. A variable cannot contain a NUL.
    fn allows(self, form: Form) -> bool {
        let is_impossible = matches!(
            form,
            Form::Utf16Le | Form::Utf16Be | Form::Utf16WithoutMark | Form::Oversized
        );
        !(matches!(self, Self::Variable(_)) && is_impossible)
    }

    fn pack(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Gzip => {
                let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
                gzip.write_all(bytes).expect("written");
                gzip.finish().expect("written")
            }
            Self::InZip(name) => zipped(&[(name, bytes), ("g/a", b"1")]),
            _ => bytes.into(),
        }
    }
}

fn zipped(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, bytes) in files {
        zip.start_file(name, SimpleFileOptions::default())
            .expect("written");
        zip.write_all(bytes).expect("written");
    }
    zip.finish().expect("written").into_inner()
}

fn write(dir: &Path, name: &str, bytes: &[u8]) -> PathBuf {
    let file = dir.join(name);
    fs::create_dir_all(file.parent().expect("a directory")).expect("created");
    fs::write(&file, bytes).expect("written");
    file
}

/// `roster` with these words, in `dir`.
fn command(dir: &Path, server: &str, words: &str) -> tokio::process::Command {
    let mut command = tokio::process::Command::from(roster());
    command
        .args(words.split(' '))
        .env("ROSTER_SERVER", server)
        .current_dir(dir)
        .stdin(Stdio::null());
    command
}

/// Whether a command succeeds, and all that it prints.
async fn outcome(command: &mut tokio::process::Command) -> (bool, String) {
    let output = command.output().await.expect("starts");
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    (output.status.success(), printed)
}

/// A proxy that records the credentials and the bodies of requests. It rejects all but reads.
struct Recorder {
    address: String,
    requests: Arc<Mutex<String>>,
}

impl Recorder {
    async fn before(node: &NodeProcess) -> Self {
        let requests = Arc::new(Mutex::new(String::new()));
        let (log, node) = (requests.clone(), node.address.clone());
        let handler = move |method: Method, uri: Uri, headers: HeaderMap, body: String| async move {
            let request = format!("\n{uri} {:?} {body}", headers.get(AUTHORIZATION));
            log.lock().expect("not poisoned").push_str(&request);
            if method != Method::GET {
                return (StatusCode::BAD_REQUEST, String::new());
            }

            let target = uri.to_string();
            let response = call_within(DEADLINE, &node, "GET", &target, "").await;
            let (status, body) = response.expect("the node responds");
            (StatusCode::from_u16(status).expect("a status"), body)
        };

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        tokio::spawn(async move {
            let router = Router::new().fallback(handler);
            while let Ok((stream, _)) = listener.accept().await {
                let service = hyper_util::service::TowerToHyperService::new(router.clone());
                let stream = hyper_util::rt::TokioIo::new(stream);
                let server = hyper::server::conn::http1::Builder::new();
                tokio::spawn(server.serve_connection(stream, service));
            }
        });
        Self { address, requests }
    }

    fn take(&self) -> String {
        std::mem::take(&mut self.requests.lock().expect("not poisoned"))
    }
}

/// A node, and a working directory for commands.
struct Desk {
    node: NodeProcess,
    dir: TempDir,
}

impl Desk {
    async fn open() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let node = NodeProcess::start_single(dir.path().join("data"), &[]).await;
        Self { node, dir }
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        write(self.dir.path(), name, content.as_ref())
    }

    /// Runs a command, and checks whether it succeeds and that it prints `text`.
    async fn run(&self, words: &str, succeeds: bool, text: &str) {
        let mut command = command(self.dir.path(), &self.node.address, words);
        let (has_succeeded, printed) = outcome(&mut command).await;
        assert!(
            has_succeeded == succeeds && printed.contains(text),
            "{words}:\n{printed}"
        );
    }

    async fn content(&self, name: &str) -> String {
        config(&self.node, name).await.1
    }
}

/// Each reader: its source, a clean input, a command, and a text that the command prints or sends
/// if it has understood the input. An empty text means that the command succeeds.
#[rustfmt::skip]
fn readers(pem: impl Fn(&str) -> String) -> Vec<(Source, String, String, &'static str)> {
    use Source::{File, Gzip, InZip, Stdin, Variable};

    let index = "metadata:\n- {group: g, dataId: a, type: json}";
    let dump = "INSERT INTO config_info (data_id, group_id, content) VALUES ('商店', 'g', 'x');";
    let key = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
    let tls = "server --check --tls-certificate-file n1.pem --tls-key-file n1.key \
               --tls-client-ca-file ca.pem";
    let (apply, import) = ("config apply repo", "config import export.zip");
    let migrate = "migrate start http://127.0.0.1:1";
    let (content, password) = (r#""content":"title=商店"#, r#""password":"open sesame ""#);
    // `nacos:pw` in Base64.
    let login = "\"Basic bmFjb3M6cHc=\"";

    [
        (File("draft"), "title=商店", "config set a.properties draft", content),
        (Stdin, "title=商店", "config set a.properties -", content),
        (File("repo/g/a"), "title=商店", apply, content),
        (File("repo/.namespace"), "public", apply, r#""namespaceDeclared":true"#),
        (File("repo/.metadata.yml"), &*index.replace("json", "html"), apply, r#""format":"html""#),
        (File("repo/.attributes.json"), "{}", apply, r#""publish":[{"#),
        (File("dump.sql"), dump, "config import dump.sql", "configs/import"),
        (Gzip, dump, "config import dump.sql.gz", "configs/import"),
        (InZip(".metadata.yml"), index, import, "configs/import"),
        (InZip(".meta.yml"), "g.a.app=shop", import, "configs/import"),
        (InZip(".attributes.json"), "{}", import, "configs/import"),
        (File("roster.toml"), "auth = true", "server --check --config roster.toml", ""),
        (File("keys"), key, "server --check --encryption-key-file keys", ""),
        (File("keys"), key, "encryption add-key keys", ""),
        (File("n1.pem"), &*pem("n1.pem"), tls, ""),
        (File("n1.key"), &*pem("n1.key"), tls, ""),
        (File("ca.pem"), &*pem("ca.pem"), tls, ""),
        (File("ca.pem"), &*pem("ca.pem"), "cert create n2 --dir .", ""),
        (File("ca.key"), &*pem("ca.key"), "cert create n2 --dir .", ""),
        (File("ca.pem"), &*pem("ca.pem"), &*format!("{migrate} --source-ca ca.pem"), r#""ca":"---"#),
        (Stdin, "open sesame ", "user create ann --password-stdin", password),
        (Stdin, "open sesame ", "login --user ann", password),
        (Stdin, key, "user rotate-token-key --key-stdin", "AAA=\""),
        (Variable("ROSTER_LOGIN"), "nacos:pw", "config list", login),
        (Variable("ROSTER_ADMIN_PASSWORD"), "pw", "config list", login),
        (Variable("ROSTER_SOURCE_LOGIN"), "ann:open sesame ", migrate, password),
        (Variable("ROSTER_CHECK_PASSWORD"), "open sesame ",
            "service check db --mysql --user ann --replace", password),
        (Variable("ROSTER_PEER_SECRET"), "only 15 letters", "server --check --host 0.0.0.0",
            "at least 16 characters"),
        (Variable("ROSTER_AUTH"), "true", "server --check --anonymous-namespaces dev", ""),
    ]
    .map(|(source, clean, words, proof)| (source, clean.to_owned(), words.to_owned(), proof))
    .into()
}

#[tokio::test]
async fn each_reader_takes_each_form_or_names_the_cause() {
    let desk = Desk::open().await;
    let recorder = Recorder::before(&desk.node).await;
    let issued = desk.dir.path().join("issued");
    certificates::create(&issued, &["n1"]);
    let pem = |name: &str| fs::read_to_string(issued.join(name)).expect("created");

    let mut failures = Vec::new();
    for (source, clean, words, proof) in readers(pem) {
        for form in Form::ALL.into_iter().filter(|form| source.allows(*form)) {
            // The files that the commands need besides the input.
            let scratch = tempfile::tempdir().expect("a directory");
            let dir = scratch.path();
            for name in ["ca.pem", "ca.key", "n1.pem", "n1.key"] {
                write(dir, name, pem(name).as_bytes());
            }
            write(dir, "repo/g/a", b"1");
            write(dir, "repo/.metadata.yml", b"metadata: []");

            let bytes = source.pack(&form.encode(&clean));
            let file = write(dir, source.file(), &bytes);
            if form == Form::Oversized {
                // The file is sparse. A reader that read it would run out of memory.
                let file = File::options().write(true).open(&file).expect("opens");
                file.set_len(1 << 40).expect("grown");
            }

            let mut command = command(dir, &recorder.address, &words);
            match source {
                Source::Stdin => command.stdin(File::open(file).expect("opens")),
                Source::Variable(name) => command.env(name, OsStr::from_bytes(&bytes)),
                _ => &mut command,
            };
            let (has_succeeded, printed) = outcome(&mut command).await;
            let transcript = printed + &recorder.take();

            let is_right = match form.error() {
                Some(cause) => {
                    let name = if cause == TOO_LARGE {
                        source.file()
                    } else {
                        source.name()
                    };
                    !has_succeeded && transcript.contains(cause) && transcript.contains(name)
                }
                None if proof.is_empty() => has_succeeded,
                None => transcript.contains(proof),
            };
            if !is_right {
                failures.push(format!("{source:?} as {form:?} in `{words}`: {transcript}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[tokio::test]
async fn the_admin_password_does_not_include_its_line_break() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(1).expect("a free port")[0];
    let mut launcher = NodeLauncher::new(roster(), port, &dir.path().join("data"))
        .log_to(&dir.path().join("log"))
        .expect("a file");
    launcher
        .command
        .envs(TIMERS.variables())
        .env("ROSTER_AUTH", "true")
        .env("ROSTER_ADMIN_PASSWORD", "not-a-real-password\n");
    let _node = launcher.start().expect("starts");

    let address = format!("127.0.0.1:{port}");
    let form = "username=nacos&password=not-a-real-password";
    eventually("the admin can log in", async || {
        let login = call_within(DEADLINE, &address, "POST", "/nacos/v1/auth/login", form).await;
        login.is_ok_and(|(status, _)| status == 200)
    })
    .await;
}

#[tokio::test]
async fn a_stored_mark_stays_until_the_file_changes() {
    let desk = Desk::open().await;
    let (name, marked) = ("a.properties", "\u{feff}a=1");
    let set = "config set a.properties repo/g/a.properties --group g";
    publish_with_retries(&desk.node, name, "%EF%BB%BFa%3D1").await;

    desk.write("repo/g/a.properties", marked);
    desk.run("config diff repo", true, "no differences").await;
    desk.run("config apply repo", true, "nothing to do").await;
    desk.run(set, true, "keeps its byte order mark").await;
    assert_eq!(desk.content(name).await, marked);

    // The file is still as it was applied, so a hotfix is drift, and not a conflict.
    publish_with_retries(&desk.node, name, "hotfix").await;
    desk.run("config apply repo", true, "drift").await;
    publish_with_retries(&desk.node, name, "%EF%BB%BFa%3D1").await;

    desk.write("repo/g/a.properties", "a=1");
    let diff = "config diff repo --show-content";
    desk.run(diff, false, "byte order mark removed").await;
    desk.run("config apply repo", true, "changed").await;
    assert_eq!(desk.content(name).await, "a=1");

    desk.write("repo/g/a.properties", marked);
    desk.run("config diff repo", true, "no differences").await;
}

#[tokio::test]
async fn a_diff_names_changed_line_endings_even_without_content() {
    let desk = Desk::open().await;
    desk.write("repo/g/a", "a\nb\n");
    desk.run("config apply repo", true, "created").await;

    desk.write("repo/g/a", "a\r\nb\r\n");
    desk.run("config diff repo", false, "CRLF in the file, LF in")
        .await;
}

#[tokio::test]
async fn a_misplaced_file_stops_an_apply_or_an_import() {
    let desk = Desk::open().await;
    desk.write("repo/g/a", "1");

    let declaration = "declaration of the namespace";
    for (name, cause) in [
        ("repo/g/.namespace", declaration),
        ("repo/.namespace.txt", declaration),
        ("repo/.namespace.yaml", declaration),
        ("repo/namespace", declaration),
        (".namespace", declaration),
        ("repo/stray.yaml", "has no group"),
        ("repo/g/.hidden.yaml", "hidden files are not read"),
        ("repo/g/.metadata.yml", "one level too high"),
        ("repo/g/deeper/b.yaml", "\"deeper\" is extra"),
    ] {
        let file = desk.write(name, "prod");
        desk.run("config apply repo", false, cause).await;
        fs::remove_file(file).expect("removed");
    }

    let index = b"metadata: [{group: g, dataId: a}]";
    let zip = zipped(&[(".metadata.yml", index), ("g/a", b"1"), ("g/b", b"2")]);
    desk.write("added.zip", zip);
    desk.run("config import added.zip", false, "g/b").await;

    desk.write(
        "deep.zip",
        zipped(&[("g/a", b"1"), ("g/.namespace", b"prod")]),
    );
    desk.run("config import deep.zip", false, declaration).await;
    assert_eq!(config(&desk.node, "a").await.0, 404);

    // The files of tools are no configs, and stop nothing.
    desk.write(
        "checkout.zip",
        zipped(&[
            ("g/a", b"1"),
            (".git/config", b"token"),
            ("g/Thumbs.db", b"x"),
        ]),
    );
    desk.run("config import checkout.zip", true, "imported 1 config")
        .await;
    for name in [
        "tidy/g/b",
        "tidy/pom.xml",
        "tidy/__MACOSX/g/._a",
        "tidy/g/Thumbs.db",
    ] {
        desk.write(name, "x");
    }
    desk.run("config apply tidy", true, "").await;
    assert_eq!(config(&desk.node, "Thumbs.db").await.0, 404);
}
