//! Starts the two servers as child processes, and waits until they accept connections. They are killed when dropped.

use std::{
    net::{SocketAddr, TcpStream},
    path::Path,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use roster::{
    chaos::{ChildProcess, free_ports},
    server::settings::GRPC_OFFSET,
};
use tempfile::TempDir;

const START_DEADLINE: Duration = Duration::from_secs(15);
const ADMIN_PASSWORD: &str = "of a benchmark";

pub struct Server {
    child: ChildProcess,
    port: u16,
    has_admin: bool,
    // The data directory. It is deleted with the server.
    _data: Option<TempDir>,
}

impl Server {
    pub fn bare() -> Result<Self> {
        let port = free_ports(1)?[0];
        let program = std::env::current_exe().context("finding this program")?;
        let mut command = Command::new(program);
        command.args(["--bare-server", &(port + GRPC_OFFSET).to_string()]);
        Self::start(command, port, None)
    }

    /// Starts a node with default settings, or with this value of `auth` and an admin.
    pub fn roster(program: &Path, auth: Option<&str>) -> Result<Self> {
        let (port, data) = (free_ports(1)?[0], tempfile::tempdir().context("making a data directory")?);
        let mut command = Command::new(program);
        command.args(["server", "--port", &port.to_string(), "--data"]).arg(data.path());
        let Some(auth) = auth else { return Self::start(command, port, Some(data)) };
        command.args(["--auth", auth]).env("ROSTER_ADMIN_PASSWORD", ADMIN_PASSWORD);
        let mut server = Self::start(command, port, Some(data))?;
        server.has_admin = true;
        let deadline = Instant::now() + START_DEADLINE;
        loop {
            let mut list = Command::new(program);
            list.args(["user", "list", "--server", &server.address()])
                .envs(server.login())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            if list.status().context("listing the users")?.success() {
                return Ok(server);
            }
            ensure!(Instant::now() < deadline, "there is no admin after {START_DEADLINE:?}");
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// The variable with which commands log in.
    pub fn login(&self) -> Option<(&'static str, &'static str)> {
        self.has_admin.then_some(("ROSTER_ADMIN_PASSWORD", ADMIN_PASSWORD))
    }

    fn start(mut command: Command, port: u16, data: Option<TempDir>) -> Result<Self> {
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("starting {command:?}"))?;
        let mut server = Self { child: ChildProcess(child), port, has_admin: false, _data: data };
        let grpc = SocketAddr::from(([127, 0, 0, 1], port + GRPC_OFFSET));
        let deadline = Instant::now() + START_DEADLINE;
        while TcpStream::connect_timeout(&grpc, Duration::from_secs(1)).is_err() {
            if let Some(status) = server.child.0.try_wait().context("looking after the server")? {
                bail!("{command:?} ended with {status}");
            }
            ensure!(Instant::now() < deadline, "{command:?} does not listen on {grpc} after {START_DEADLINE:?}");
            thread::sleep(Duration::from_millis(20));
        }
        Ok(server)
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }
}
