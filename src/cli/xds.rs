//! The command `roster xds`.

use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Subcommand;
use roster_model::{GRPC_OFFSET, HostPort};
use roster_net::tls::TlsError;
use roster_process::terminal::{print, say};
use serde_json::{Value, json};

use crate::{ServiceGroup, node_address::NodeAddress, printable};

#[derive(Subcommand)]
pub(super) enum XdsCommand {
    /// Print the xDS bootstrap file for gRPC clients.
    ///
    /// Point GRPC_XDS_BOOTSTRAP at the file, and clients can resolve xds:///SERVICE. Give --server
    /// one address: a DNS name for all nodes, or a proxy.
    Bootstrap {
        #[command(flatten)]
        place: ServiceGroup,
        #[command(flatten)]
        server: NodeAddress,
    },
}

/// Runs `roster xds bootstrap`, without contacting a node.
pub(super) fn run(command: &XdsCommand) -> anyhow::Result<ExitCode> {
    let XdsCommand::Bootstrap { place, server } = command;
    print(format_args!("{:#}", bootstrap(place, server)?))?;
    say(format_args!(
        "No node was asked whether the namespace {namespace} and the group {group} exist; check \
         with `roster service list -n {namespace}`",
        namespace = printable(&place.namespace),
        group = printable(&place.group),
    ));
    Ok(ExitCode::SUCCESS)
}

/// The entry of a bootstrap file for the gRPC port of one node.
fn xds_server(server: &NodeAddress) -> anyhow::Result<Value> {
    let url = server.url("");
    let (scheme, address) = url.split_once("://").expect("a URL has a scheme");
    let main: HostPort = address
        .trim_end_matches('/')
        .parse()
        .context("--server must be HOST:PORT")?;
    let port = main
        .port
        .checked_add(GRPC_OFFSET)
        .context("the port of --server is too high for a main port")?;
    let server_uri = HostPort { port, ..main }.to_string();

    let credentials = match (scheme, server.ca()) {
        ("https", Some(ca)) => json!({"type": "tls", "config": {"ca_certificate_file": ca}}),
        ("https", None) => json!({"type": "tls"}),
        (_, Some(_)) => return Err(TlsError::PlainAddress.into()),
        (_, None) => json!({"type": "insecure"}),
    };
    Ok(json!({"server_uri": server_uri, "channel_creds": [credentials]}))
}

/// Builds the xDS bootstrap file that points gRPC clients at one address, and at one namespace and
/// group.
fn bootstrap(place: &ServiceGroup, server: &NodeAddress) -> anyhow::Result<Value> {
    // gRPC uses further entries of `xds_servers` only while a client has no endpoints, if at all.
    if server.require_one().is_err() {
        bail!(
            "gRPC clients do not fail over between the servers of a bootstrap file; give --server \
             one address: a DNS name that resolves to all nodes, or a proxy in front of them"
        );
    }

    // The gRPC client replaces `%s` with the service in its target, such as `xds:///orders`.
    let name_template = format!("{}~{}~%s", place.namespace, place.group);
    Ok(json!({
        "xds_servers": [xds_server(server)?],
        // The Node client fails without an id and a locality.
        "node": {"id": "roster", "locality": {}},
        "client_default_listener_resource_name_template": name_template,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bootstrap_file_names_the_grpc_port_and_the_group() {
        let place = ServiceGroup {
            namespace: "dev".into(),
            group: "pay".into(),
        };
        let written = bootstrap(&place, &NodeAddress::plain("n1:8848")).expect("legal");
        let server = &written["xds_servers"][0];
        assert_eq!(
            (&server["server_uri"], &server["channel_creds"][0]["type"]),
            (&json!("n1:9848"), &json!("insecure"))
        );
        assert_eq!(
            written["client_default_listener_resource_name_template"],
            "dev~pay~%s"
        );
        assert!(bootstrap(&place, &NodeAddress::plain("n1:65000")).is_err());
    }

    /// With grpcio 1.86.1, grpc-java 1.85.1 and grpc-js-xds 1.14.1, a running client stays with the
    /// first of several servers after that has died.
    #[test]
    fn several_servers_are_rejected_because_clients_would_not_fail_over() {
        let place = ServiceGroup {
            namespace: "dev".into(),
            group: "pay".into(),
        };
        let error = bootstrap(&place, &NodeAddress::plain("n1:8848,n2:8848")).expect_err("a list");
        assert!(error.to_string().contains("a DNS name"), "{error}");
    }
}
