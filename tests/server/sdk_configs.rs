//! Configs of the config service through the official Rust client.

use std::{sync::Arc, time::Duration};

use nacos_sdk::api::{
    config::{ConfigChangeListener, ConfigResponse, ConfigService, ConfigServiceBuilder},
    error::Error,
    props::ClientProps,
};

use crate::{sdk::Listener, support::EmbeddedNode};

/// How long a listener may take. Usually it gets a change at once. If it misses one, the SDK only
/// looks again after 60 s.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(45);

async fn client(node: &EmbeddedNode) -> ConfigService {
    let props = ClientProps::new()
        .server_addr(node.server().addresses()[0].to_string())
        .app_name("roster-tests");
    ConfigServiceBuilder::new(props)
        .build()
        .await
        .expect("connects")
}

/// The id and the group of the config that all tests use.
fn rates() -> (String, String) {
    ("rates.yaml".to_owned(), "DEFAULT_GROUP".to_owned())
}

async fn write(client: &ConfigService, text: &str) {
    let (id, group) = rates();
    assert!(
        client
            .publish_config(id, group, text.to_owned(), None)
            .await
            .expect("publishes")
    );
}

async fn read(client: &ConfigService) -> Result<(String, String), Error> {
    let (id, group) = rates();
    let found = client.get_config(id, group).await?;
    Ok((found.content().clone(), found.md5().clone()))
}

impl ConfigChangeListener for Listener<String> {
    fn notify(&self, config: ConfigResponse) {
        self.push(config.content().clone());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listener_gets_each_change_of_a_config() {
    let node = EmbeddedNode::start().await;
    let (writer, reader) = (client(&node).await, client(&node).await);
    write(&writer, "a: 1").await;

    let ((id, group), listener) = (rates(), Arc::new(Listener::<String>::default()));
    reader
        .add_listener(id, group, listener.clone())
        .await
        .expect("listens");
    // The SDK first reads the text, and then tells the node that it listens. It never reports a
    // change between the two.
    node.until(|node| node.stats().size.listeners > 0).await;
    for text in ["a: 2", "größe: \"5 µm\"\r\n名前: 🙂\n"] {
        write(&writer, text).await;
        listener.until(text.to_owned(), NOTIFICATION_TIMEOUT).await;
        assert_eq!(read(&writer).await.expect("reads").0, text);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_config_is_replaced_only_with_its_md5_and_can_be_removed() {
    let node = EmbeddedNode::start().await;
    let client = client(&node).await;
    let swap = |text: &str, md5: &str| {
        let ((id, group), text, md5) = (rates(), text.to_owned(), md5.to_owned());
        client.publish_config_cas(id, group, text, None, md5)
    };
    assert!(matches!(read(&client).await, Err(Error::ConfigNotFound(_))));
    write(&client, "a: 1").await;
    let (_, first) = read(&client).await.expect("reads");
    assert!(swap("a: 2", &first).await.expect("has the MD5"));
    assert!(swap("a: 3", &first).await.is_err(), "the MD5 is old");
    assert_eq!(read(&client).await.expect("reads").0, "a: 2");

    let (id, group) = rates();
    assert!(client.remove_config(id, group).await.expect("removes"));
    assert!(matches!(read(&client).await, Err(Error::ConfigNotFound(_))));
    node.stop().await;
}
