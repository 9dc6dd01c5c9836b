//! The Rust client of the test suite: nacos-sdk over gRPC. It has the roles `publish` and `watch`,
//! which ../README.md describes.

#![allow(clippy::print_stdout, reason = "the suite reads its output")]

use std::{env, error::Error, io, sync::Arc};

use nacos_sdk::api::{
    naming::{NamingChangeEvent, NamingEventListener, NamingServiceBuilder, ServiceInstance},
    props::ClientProps,
};

struct ListPrinter;

impl NamingEventListener for ListPrinter {
    fn event(&self, event: Arc<NamingChangeEvent>) {
        let mut shown: Vec<String> = event.instances.iter().flatten().map(show).collect();
        shown.sort();
        println!(
            "LIST {}",
            if shown.is_empty() {
                "-".to_owned()
            } else {
                shown.join(",")
            }
        );
    }
}

fn show(
    ServiceInstance {
        ip,
        port,
        weight,
        healthy,
        metadata,
        ..
    }: &ServiceInstance,
) -> String {
    let version = metadata.get("version").map_or("", String::as_str);
    format!(
        "{ip}:{port}/{version}/{weight:.0}{}",
        if *healthy { "" } else { "!" }
    )
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().collect();
    let [_, servers, role, service, rest @ ..] = &arguments[..] else {
        return Err("too few arguments".into());
    };
    let properties = ClientProps::new()
        .server_addr(servers)
        .namespace("")
        .naming_push_empty_protection(false);
    let naming = NamingServiceBuilder::new(properties).build().await?;
    match (role.as_str(), rest) {
        ("publish", [address]) => {
            let (ip, port) = address.split_once(':').ok_or("the address has no port")?;
            let metadata = [("version".to_owned(), "1".to_owned())].into();
            let instance = ServiceInstance {
                ip: ip.to_owned(),
                port: port.parse()?,
                metadata,
                ..Default::default()
            };
            naming
                .register_instance(service.clone(), None, instance)
                .await?;
        }
        ("watch", []) => {
            naming
                .subscribe(service.clone(), None, Vec::new(), Arc::new(ListPrinter))
                .await?;
        }
        _ => return Err("the role must be `publish` or `watch`".into()),
    }
    println!("READY");
    tokio::task::spawn_blocking(|| {
        io::stdin()
            .lines()
            .map_while(Result::ok)
            .find(|line| line == "quit")
    })
    .await?;
    Ok(())
}
