//! The command `roster service check`.

use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use compact_str::CompactString;
use roster_schema::{
    ClusterHealthCheck, HealthCheckParams, HealthCheckRequest, HealthCheckSettings,
    HealthCheckType, endpoints,
};
use roster_wire::MASK;
use serde_json::{Map, Value};

use crate::{ApiArgs, ServiceGroup, plan::PlanArgs, printable};

/// Show or set how the persistent instances of a cluster are checked. Without one of --tcp, --http,
/// --mysql and --none, the command shows the current check. Options that are left out keep their
/// values, unless they belong to another type of check.
#[derive(Args)]
pub(super) struct CheckArgs {
    /// Name of the service, without its group.
    service: String,
    /// Cluster of the service.
    #[arg(long, default_value = roster_model::DEFAULT_CLUSTER)]
    cluster: String,
    #[command(flatten)]
    kind: CheckTypeArgs,
    /// Port to check [default: the port of the instance]
    #[arg(long, requires = "CheckTypeArgs")]
    port: Option<u16>,
    /// Time between two checks of an instance [default: 5s]
    #[arg(long, requires = "CheckTypeArgs")]
    interval: Option<CompactString>,
    /// A check that takes longer has failed [default: 1s]
    #[arg(long, requires = "CheckTypeArgs")]
    timeout: Option<CompactString>,
    /// An instance is unhealthy after this many failed checks in a row [default: 3, or 1 if nobody
    /// listens on the port]
    #[arg(long, requires = "CheckTypeArgs")]
    failures: Option<u32>,
    /// An instance is healthy again after this many successful checks in a row [default: 3]
    #[arg(long, requires = "CheckTypeArgs")]
    recoveries: Option<u32>,
    /// HTTP status of a healthy instance [default: 200]
    #[arg(long, requires = "http")]
    expected_status: Option<u16>,
    /// Header of the HTTP request. Repeat the option for more headers.
    #[arg(long, requires = "http", value_name = "NAME:VALUE", value_parser = header)]
    header: Vec<String>,
    /// Log in to MySQL as this user. The password is read from the environment variable
    /// ROSTER_CHECK_PASSWORD.
    #[arg(long, requires = "mysql")]
    user: Option<CompactString>,
    /// Send this query to MySQL after the login.
    #[arg(long, requires = "user")]
    query: Option<CompactString>,
    /// Replace the whole check: options that are left out get their defaults.
    #[arg(long, requires = "CheckTypeArgs")]
    replace: bool,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

/// Parses `--header`. Refuses `|`, because the API separates headers with it.
fn header(text: &str) -> Result<String, String> {
    if text.contains('|') {
        Err("a header must not contain |".to_owned())
    } else {
        Ok(text.to_owned())
    }
}

/// What a check does.
#[derive(Args)]
#[group(multiple = false)]
struct CheckTypeArgs {
    /// Open a TCP connection. This is the default check.
    #[arg(long)]
    tcp: bool,
    /// Send a GET request with this path.
    #[arg(long, value_name = "PATH")]
    http: Option<CompactString>,
    /// Read the greeting of a MySQL server.
    #[arg(long)]
    mysql: bool,
    /// Check nothing. The health can be set over the API of Nacos.
    #[arg(long)]
    none: bool,
}

impl CheckArgs {
    /// Builds the health check that the options describe, with the MySQL password from
    /// `ROSTER_CHECK_PASSWORD`. `None` if no type of check is given, so that the command only shows
    /// the current check.
    fn checker(&self) -> Option<HealthCheckSettings> {
        let kind = match self.kind {
            CheckTypeArgs { http: Some(_), .. } => HealthCheckType::Http,
            CheckTypeArgs { tcp: true, .. } => HealthCheckType::Tcp,
            CheckTypeArgs { mysql: true, .. } => HealthCheckType::Mysql,
            CheckTypeArgs { none: true, .. } => HealthCheckType::None,
            _ => return None,
        };

        let headers = if self.header.is_empty() {
            None
        } else {
            // The API takes all headers as one text, with `|` between them.
            Some(self.header.join("|").into())
        };
        let password = match std::env::var("ROSTER_CHECK_PASSWORD") {
            Ok(password) if self.kind.mysql => Some(password.into()),
            _ => None,
        };

        Some(HealthCheckSettings {
            kind,
            path: self.kind.http.clone(),
            headers,
            expected_response_code: self.expected_status,
            user: self.user.clone(),
            pwd: password,
            cmd: self.query.clone(),
            interval: self.interval.clone(),
            timeout: self.timeout.clone(),
            failures: self.failures,
            recoveries: self.recoveries,
        })
    }
}

/// Runs `roster service check`: sets the health check of a cluster, or shows it if no type of check
/// is given.
pub(super) async fn run(args: CheckArgs) -> anyhow::Result<ExitCode> {
    let Some(checker) = args.checker() else {
        return show(&args).await;
    };

    let mut request = HealthCheckRequest {
        service: args.place.reference(&args.service),
        cluster: Some(args.cluster.as_str().into()),
        checker,
        port: args.port,
    };
    if !args.replace {
        keep_omitted_settings(&mut request, fetch_check(&args).await?)?;
    }

    let call = args
        .plan
        .call(&args.target, endpoints::SET_HEALTH_CHECK, &request);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };

    let done = format!(
        "the health check of {} in cluster {} is changed",
        args.service, args.cluster
    );
    args.target.report(&answer, &done)
}

/// Fills in what a request leaves out from the `current` check, because the request replaces all of
/// it. Fails if that needs a secret which the node does not show.
fn keep_omitted_settings(
    request: &mut HealthCheckRequest,
    current: ClusterHealthCheck,
) -> anyhow::Result<()> {
    request.port = request.port.or(current.port);

    let (new, old) = (&mut request.checker, current.checker);
    new.interval = new.interval.take().or(old.interval);
    new.timeout = new.timeout.take().or(old.timeout);
    new.failures = new.failures.or(old.failures);
    new.recoveries = new.recoveries.or(old.recoveries);
    if new.kind != old.kind {
        return Ok(());
    }

    ensure!(
        new.headers.is_some() || old.headers.as_deref() != Some(MASK),
        "only admins can read the headers of the check; repeat them, or drop them with --replace"
    );
    ensure!(
        new.pwd.is_some() || old.user.is_none(),
        "nobody can read the password of the check; repeat it in ROSTER_CHECK_PASSWORD, or drop \
         the login with --replace"
    );
    new.headers = new.headers.take().or(old.headers);
    new.expected_response_code = new.expected_response_code.or(old.expected_response_code);
    new.user = new.user.take().or(old.user);
    new.cmd = new.cmd.take().or(old.cmd);
    Ok(())
}

/// Reads the current health check of the cluster.
async fn fetch_check(args: &CheckArgs) -> anyhow::Result<ClusterHealthCheck> {
    let params = HealthCheckParams {
        service: args.place.reference(&args.service),
        cluster: args.cluster.as_str().into(),
    };
    args.target.call(endpoints::GET_HEALTH_CHECK, &params).await
}

/// Prints the current health check of a cluster, one setting per line, under the names that the API
/// has.
async fn show(args: &CheckArgs) -> anyhow::Result<ExitCode> {
    let check = fetch_check(args).await?;

    // The detour through JSON turns the fields into a map with the names of the API.
    let mut settings: Map<String, Value> =
        serde_json::from_value(serde_json::to_value(&check.checker)?)?;
    if let Some(port) = check.port {
        settings.insert("port".to_owned(), port.into());
    }

    let mut lines = Vec::new();
    for (name, value) in &settings {
        match value.as_str() {
            Some("") => {}
            Some(text) => lines.push(format!("{name}: {}", printable(text))),
            None => lines.push(format!("{name}: {value}")),
        }
    }
    args.target.report(&check, &lines.join("\n"))
}
