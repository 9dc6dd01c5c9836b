//! Zero and the largest value of each setting: the node works, or refuses to start.

use clap::{ArgMatches, Args, Command, FromArgMatches};
use roster_settings::RawSettings;
use serde_json::json;

use crate::server::support::{EmbeddedNode, Session};

const ZERO: &[&str] = &["0s", "0"];
/// The first one that a setting accepts is tried.
const LARGEST: &[&str] = &[
    "18446744073709551615s",
    "366d",
    "1d",
    "10m",
    "18446744073709551615",
    "4611686018427387903",
    "4294967295",
    "1000000000",
    "1048576",
    "100",
];

fn command() -> Command {
    RawSettings::augment_args(Command::new("roster"))
}

fn parse(flag: &str, value: &str) -> Option<ArgMatches> {
    command()
        .try_get_matches_from(["roster", &format!("--{flag}"), value])
        .ok()
}

fn is_accepted(flags: &ArgMatches) -> bool {
    RawSettings::from_arg_matches(flags).is_ok_and(|settings| settings.load(None).is_ok())
}

/// A client with many services comes and goes, and data goes through Raft.
async fn use_node(node: &EmbeddedNode) {
    let session = Session::connect(node).await;
    let subscribe = json!({"serviceName": "s0", "groupName": "DEFAULT_GROUP", "subscribe": true});
    session
        .client
        .call("SubscribeServiceRequest", subscribe.to_string())
        .await
        .expect("subscribes");
    for number in 0..20 {
        let instance = json!({"ip": "10.0.0.1", "port": 80, "metadata": {"a": "b"}});
        let body = json!({"serviceName": format!("s{number}"), "type": "registerInstance", "instance": instance});
        session
            .client
            .call("InstanceRequest", body.to_string())
            .await
            .expect("registers");
    }
    for (method, path, expected) in [
        ("GET", "ns/instance/list?serviceName=s0", "10.0.0.1"),
        (
            "POST",
            "ns/instance?serviceName=kept&ip=10.0.0.2&port=80&ephemeral=false",
            "ok",
        ),
        ("POST", "cs/configs?dataId=a&group=g&content=text", "true"),
    ] {
        let (status, body) = node.http(method, &format!("/nacos/v1/{path}")).await;
        assert!(
            status == 200 && body.contains(expected),
            "{path}: {status} {body}"
        );
    }
    drop(session);
    let connections = node.server().connections();
    node.until(|_| connections.is_empty() && connections.runtime().stats().size.instances == 1)
        .await;
}

#[tokio::test]
async fn zero_and_the_largest_value_of_each_setting_work_or_are_rejected() {
    let (command, mut tried) = (command(), 0);
    let flags = command
        .get_arguments()
        .filter_map(|argument| argument.get_long());
    // Texts have no largest value, and tests use no fixed ports.
    for flag in
        flags.filter(|flag| parse(flag, "text").is_none() && !["port", "dns-port"].contains(flag))
    {
        for values in [ZERO, LARGEST] {
            let accepted =
                |value: &&'static str| Some((*value, parse(flag, value).filter(is_accepted)?));
            let Some((value, flags)) = values.iter().find_map(accepted) else {
                continue;
            };
            println!("--{flag} {value}");
            let node = EmbeddedNode::start_with(|settings| {
                settings.update_from_arg_matches(&flags).expect("parsed");
            })
            .await;
            use_node(&node).await;
            node.stop().await;
            tried += 1;
        }
    }
    assert!(tried > 40, "{tried}");
}
