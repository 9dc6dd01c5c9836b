//! The command `roster service check`.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use anyhow::ensure;
use clap::Args;
use compact_str::CompactString;
use roster_model::MASK;
use roster_platform::input;
use roster_schema::{
    ClusterHealthCheck, HealthCheckParams, HealthCheckRequest, HealthCheckSettings,
    HealthCheckType, endpoints,
};
use serde_json::{Map, Value};

use crate::{ApiArgs, ServiceGroup, millis, plan::PlanArgs, printable};

/// Show or set the health check for persistent instances.
///
/// Without --tcp, --http, --mysql or --none, the command shows the current check. Omitted options
/// keep their values, unless they belong to another type of check.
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
    /// Interval between checks [default: 5s]
    #[arg(long, requires = "CheckTypeArgs", value_parser = humantime::parse_duration)]
    interval: Option<Duration>,
    /// Timeout of each check [default: 1s]
    #[arg(long, requires = "CheckTypeArgs", value_parser = humantime::parse_duration)]
    timeout: Option<Duration>,
    /// Consecutive failures that make an instance unhealthy [default: 3, or 1 if the connection is
    /// refused]
    #[arg(long, requires = "CheckTypeArgs")]
    failure_threshold: Option<u32>,
    /// Consecutive successes that make an instance healthy again [default: 3]
    #[arg(long, requires = "CheckTypeArgs")]
    success_threshold: Option<u32>,
    /// HTTP status of a healthy instance [default: 200]
    #[arg(long, requires = "http")]
    expected_status: Option<u16>,
    /// HTTP request header. Can be repeated.
    #[arg(long, requires = "http", value_name = "NAME:VALUE", value_parser = header)]
    header: Vec<(CompactString, CompactString)>,
    /// Log in to MySQL as this user. The password is read from the environment variable
    /// ROSTER_CHECK_PASSWORD.
    #[arg(long, requires = "mysql")]
    user: Option<CompactString>,
    /// Run this MySQL query after logging in.
    #[arg(long, requires = "user")]
    query: Option<CompactString>,
    /// Also send the password, headers and query string to this instance (HOST:PORT) or network
    /// (CIDR). Can be repeated. With --replace, send them only there [default: the current
    /// instances, and those that an admin registers]
    #[arg(long, requires = "CheckTypeArgs", value_name = "ADDRESS")]
    send_secrets_to: Vec<CompactString>,
    /// Reset omitted options to their defaults.
    #[arg(long, requires = "CheckTypeArgs")]
    replace: bool,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

/// Splits the value of `--header` into the name and the value.
fn header(text: &str) -> Result<(CompactString, CompactString), &'static str> {
    let (name, value) = text.split_once(':').ok_or("write a header as NAME:VALUE")?;
    Ok((name.trim().into(), value.trim().into()))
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
    /// Disable the check. You can then set the health through the Nacos API.
    #[arg(long)]
    none: bool,
}

impl CheckArgs {
    /// Builds the health check that the options describe, with the MySQL password from
    /// `ROSTER_CHECK_PASSWORD`. `None` if no type of check is given, so that the command only shows
    /// the current check.
    fn checker(&self) -> anyhow::Result<Option<HealthCheckSettings>> {
        let kind = match self.kind {
            CheckTypeArgs { http: Some(_), .. } => HealthCheckType::Http,
            CheckTypeArgs { tcp: true, .. } => HealthCheckType::Tcp,
            CheckTypeArgs { mysql: true, .. } => HealthCheckType::Mysql,
            CheckTypeArgs { none: true, .. } => HealthCheckType::None,
            _ => return Ok(None),
        };

        let headers = BTreeMap::from_iter(self.header.iter().cloned());
        ensure!(
            headers.len() == self.header.len(),
            "give each header once, with commas between its values"
        );
        let password = if self.kind.mysql {
            input::read_variable("ROSTER_CHECK_PASSWORD")?.map(Into::into)
        } else {
            None
        };

        Ok(Some(HealthCheckSettings {
            kind,
            path: self.kind.http.clone(),
            headers: Some(headers).filter(|headers| !headers.is_empty()),
            expected_response_code: self.expected_status,
            user: self.user.clone(),
            password,
            query: self.query.clone(),
            interval_millis: self.interval.map(millis),
            timeout_millis: self.timeout.map(millis),
            failure_threshold: self.failure_threshold,
            success_threshold: self.success_threshold,
        }))
    }
}

/// Runs `roster service check`: sets the health check of a cluster, or shows it if no type of check
/// is given.
pub(super) async fn run(args: CheckArgs) -> anyhow::Result<ExitCode> {
    let Some(checker) = args.checker()? else {
        return show(&args).await;
    };

    let mut request = HealthCheckRequest {
        service: args.place.reference(&args.service),
        cluster: Some(args.cluster.as_str().into()),
        checker,
        port: args.port,
        secret_recipients: Some(args.send_secrets_to.clone()).filter(|added| !added.is_empty()),
        keep_secrets: false,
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

    let mut lines = vec![format!(
        "the health check of {} in cluster {} is changed",
        args.service, args.cluster
    )];
    // The change is made, so the command must not fail for this.
    if let Ok(check) = fetch_check(&args).await {
        lines.extend(recipients_line(&check));
    }
    args.target.report(&answer, &lines.join("\n"))
}

/// Fills in what a request leaves out from the `current` check, because the request replaces all of
/// it. Fails if that needs a secret which the node does not show.
fn keep_omitted_settings(
    request: &mut HealthCheckRequest,
    current: ClusterHealthCheck,
) -> anyhow::Result<()> {
    request.port = request.port.or(current.port);
    if let Some(added) = &mut request.secret_recipients {
        added.extend(current.secret_recipients.into_iter().flatten());
    }

    let (new, old) = (&mut request.checker, current.checker);
    new.interval_millis = new.interval_millis.or(old.interval_millis);
    new.timeout_millis = new.timeout_millis.or(old.timeout_millis);
    new.failure_threshold = new.failure_threshold.or(old.failure_threshold);
    new.success_threshold = new.success_threshold.or(old.success_threshold);
    if new.kind != old.kind {
        return Ok(());
    }

    let is_masked = old
        .headers
        .iter()
        .flatten()
        .any(|(_, value)| value.as_str() == MASK);
    ensure!(
        new.headers.is_some() || !is_masked,
        "only admins can read the headers of the check; repeat them, or drop them with --replace"
    );
    ensure!(
        new.password.is_some() || old.user.is_none(),
        "the check's password cannot be read back; set it again in ROSTER_CHECK_PASSWORD, or drop \
         the credentials with --replace"
    );
    new.headers = new.headers.take().or(old.headers);
    new.expected_response_code = new.expected_response_code.or(old.expected_response_code);
    new.user = new.user.take().or(old.user);
    new.query = new.query.take().or(old.query);
    Ok(())
}

/// Names the recipients of a check's secrets, if it has any secrets.
fn recipients_line(check: &ClusterHealthCheck) -> Option<String> {
    let recipients = match check.secret_recipients.as_deref()? {
        [] => "none".to_owned(),
        entries => printable(&entries.join(", ")),
    };
    Some(format!("secretRecipients: {recipients}"))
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
        match value {
            Value::String(text) if text.is_empty() => {}
            Value::Object(members) if members.is_empty() => {}
            Value::String(text) => lines.push(format!("{name}: {}", printable(text))),
            _ => lines.push(printable(&format!("{name}: {value}"))),
        }
    }
    lines.extend(recipients_line(&check));
    args.target.report(&check, &lines.join("\n"))
}
