//! The command `roster service check`.

use std::process::ExitCode;

use clap::Args;
use roster_process::terminal::print;
use serde_json::{Map, Value, json};

use crate::{ApiArgs, ServiceGroup, printable};

/// Show or set how the persistent instances of a cluster are checked. Without one of --tcp, --http, --mysql and --none, the
/// command shows the current check.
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
    interval: Option<String>,
    /// A check that takes longer has failed [default: 1s]
    #[arg(long, requires = "CheckTypeArgs")]
    timeout: Option<String>,
    /// An instance is unhealthy after this many failed checks in a row [default: 3, or 1 if nobody listens on the port]
    #[arg(long, requires = "CheckTypeArgs")]
    failures: Option<u32>,
    /// An instance is healthy again after this many successful checks in a row [default: 3]
    #[arg(long, requires = "CheckTypeArgs")]
    recoveries: Option<u32>,
    /// HTTP status of a healthy instance [default: 200]
    #[arg(long, requires = "http")]
    expect: Option<u16>,
    /// Header of the HTTP request. Repeat the option for more headers.
    #[arg(long, requires = "http", value_name = "NAME:VALUE", value_parser = header)]
    header: Vec<String>,
    /// Log in to MySQL as this user. The password is read from the environment variable ROSTER_CHECK_PASSWORD.
    #[arg(long, requires = "mysql")]
    user: Option<String>,
    /// Send this query to MySQL after the login.
    #[arg(long, requires = "user")]
    query: Option<String>,
    #[command(flatten)]
    place: ServiceGroup,
    #[command(flatten)]
    target: ApiArgs,
}

/// Parses `--header`. Refuses `|`, because the API separates headers with it.
fn header(text: &str) -> Result<String, String> {
    if text.contains('|') { Err("a header must not contain |".to_owned()) } else { Ok(text.to_owned()) }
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
    http: Option<String>,
    /// Read the greeting of a MySQL server.
    #[arg(long)]
    mysql: bool,
    /// Check nothing. The health can be set over the API of Nacos.
    #[arg(long)]
    none: bool,
}

impl CheckArgs {
    /// Builds the JSON of the health check that the options describe, with the MySQL password from
    /// `ROSTER_CHECK_PASSWORD`. `None` if no type of check is given, so that the command only shows the current check.
    fn checker(&self) -> Option<Value> {
        let mut checker = match &self.kind {
            CheckTypeArgs { http: Some(path), .. } => {
                json!({"type": "HTTP", "path": path, "headers": self.header.join("|"), "expectedResponseCode": self.expect})
            }
            CheckTypeArgs { tcp: true, .. } => json!({"type": "TCP"}),
            CheckTypeArgs { mysql: true, .. } => {
                let password = std::env::var("ROSTER_CHECK_PASSWORD").ok();
                json!({"type": "MYSQL", "user": self.user, "pwd": password, "cmd": self.query})
            }
            CheckTypeArgs { none: true, .. } => json!({"type": "NONE"}),
            _ => return None,
        };
        for (name, value) in [("interval", &self.interval), ("timeout", &self.timeout)] {
            checker[name] = json!(value);
        }
        checker["failures"] = json!(self.failures);
        checker["recoveries"] = json!(self.recoveries);
        Some(checker)
    }
}

/// Runs `roster service check`: sets the health check of a cluster, or shows it if no type of check is given.
pub(super) async fn run(args: CheckArgs) -> anyhow::Result<ExitCode> {
    let CheckArgs { service, cluster, place, target, .. } = &args;
    let Some(checker) = args.checker() else { return show(&args).await };
    let body = json!({
        "service": service, "group": place.group, "namespace": place.namespace, "cluster": cluster,
        "checker": checker, "port": args.port,
    });
    let answer = target.post("/services/check", &body).await?;
    target.report(&answer, &format!("the health check of {service} in cluster {cluster} is changed"))
}

/// Prints the current health check of a cluster, one setting per line.
async fn show(args: &CheckArgs) -> anyhow::Result<ExitCode> {
    let query = [
        ("service", args.service.as_str()),
        ("group", &args.place.group),
        ("namespace", &args.place.namespace),
        ("cluster", &args.cluster),
    ];
    let answer = args.target.get("/services/check", &query).await?;
    if args.target.json {
        print(format_args!("{answer}"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut settings = answer["checker"].as_object().cloned().unwrap_or_else(Map::new);
    settings.insert("port".to_owned(), answer["port"].clone());
    for (name, value) in settings.iter().filter(|(_, value)| !value.is_null() && *value != "") {
        print(format_args!("{name}: {}", value.as_str().map_or_else(|| value.to_string(), printable)))?;
    }
    Ok(ExitCode::SUCCESS)
}
