//! The gRPC clients of `roster bench persist --against`, and what they write.

use std::{fmt::Write, sync::Arc};

use roster_harness::client::{CallError, NacosClient};

use crate::{closed_loop::LoopWorker, http::instance_cycle::InstanceCycle};

/// The words of which the keys and values of a config are made.
const WORDS: [&str; 16] = [
    "spring",
    "datasource",
    "redis",
    "server",
    "logging",
    "pool",
    "client",
    "orders",
    "timeout",
    "enabled",
    "url",
    "size",
    "level",
    "retry",
    "cache",
    "host",
];

/// Registers persistent instances, each time with other metadata.
pub(super) struct InstanceWriter {
    pub(super) client: NacosClient,
    pub(super) cycle: InstanceCycle,
}

impl LoopWorker for InstanceWriter {
    async fn step(&mut self) -> Result<(), CallError> {
        let next = self.cycle.next(true);
        self.client
            .register_persistent(&next.service, next.instance)
            .await
    }
}

/// Publishes a new config with each call.
pub(super) struct ConfigWriter {
    pub(super) client: NacosClient,
    /// The group of the configs, which no other writer uses.
    pub(super) group: String,
    /// A long text, from which each content is cut at a random place.
    pub(super) text: Arc<str>,
    pub(super) content_bytes: usize,
    pub(super) random: fastrand::Rng,
}

impl LoopWorker for ConfigWriter {
    async fn step(&mut self) -> Result<(), CallError> {
        let data_id = format!("{:016x}.properties", self.random.u64(..));
        let start = self.random.usize(..self.text.len() - self.content_bytes);
        let content = &self.text[start..][..self.content_bytes];
        self.client
            .publish_config(&self.group, &data_id, content)
            .await
    }
}

/// At least `bytes` of lines such as `redis.pool.size=cache-4f1a`, the same at each call. Keys repeat
/// and values do not, so the text compresses to about half, like a properties file.
pub(crate) fn properties(bytes: usize) -> String {
    let mut random = fastrand::Rng::with_seed(1);
    let mut text = String::new();
    while text.len() < bytes {
        let [section, part, name, value] = [(); 4].map(|()| WORDS[random.usize(..WORDS.len())]);
        let suffix = random.u16(..);
        writeln!(text, "{section}.{part}.{name}={value}-{suffix:x}").expect("a string grows");
    }
    text
}
