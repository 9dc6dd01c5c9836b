//! Instances, connections and push latency of the cluster. Each node keeps its own samples until it
//! stops.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use roster_model::Millis;
use roster_wire::proto::operator::{LoadAnswer, LoadRequest, LoadSample};

use crate::{
    MissingNodes, Ops,
    trend::{LONGEST_PERIOD, RESOLUTION, STEPS, namespaces::NamespaceHistory},
};

/// How often [`Ops::sample`] is to be called.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// The samples of this node.
#[derive(Default)]
pub(crate) struct LoadSamples(Mutex<SampleHistory>);

#[derive(Default)]
struct SampleHistory {
    /// The oldest first.
    samples: VecDeque<LoadSample>,
    namespaces: NamespaceHistory,
}

/// Merges a later sample into `sum`: pushes add up, the slowest push is kept, and the other values
/// are replaced.
fn append(sum: &mut LoadSample, later: &LoadSample) {
    let pushes = sum.pushes + later.pushes;
    let push_millis = sum.push_millis + later.push_millis;
    *sum = LoadSample {
        pushes,
        push_millis,
        slowest_push: sum.slowest_push.max(later.slowest_push),
        ..*later
    };
}

/// Merges the samples of one node into time buckets of `step` milliseconds. Each gets the start of
/// its bucket as its time, which is the same on all nodes.
fn in_steps<'a>(samples: impl Iterator<Item = &'a LoadSample>, step: Millis) -> Vec<LoadSample> {
    let mut steps = BTreeMap::<Millis, LoadSample>::new();
    for sample in samples {
        append(
            steps.entry(sample.at - sample.at % step).or_default(),
            sample,
        );
    }
    steps
        .into_iter()
        .map(|(at, sample)| LoadSample { at, ..sample })
        .collect()
}

/// Merges the samples of all nodes into one for each time bucket. Connections and pushes add up. Of
/// the instances the maximum counts, because every node has all of them.
fn merge_nodes(samples: impl Iterator<Item = LoadSample>) -> Vec<LoadSample> {
    let mut steps = BTreeMap::<Millis, LoadSample>::new();
    for sample in samples {
        let sum = steps.entry(sample.at).or_insert(LoadSample {
            instances_unknown: true,
            ..LoadSample::default()
        });
        let instances_unknown = sum.instances_unknown && sample.instances_unknown;
        let instances = sum.instances.max(sample.instances);
        let connections = sum.connections + sample.connections;
        append(
            sum,
            &LoadSample {
                instances,
                instances_unknown,
                connections,
                ..sample
            },
        );
    }
    steps.into_values().collect()
}

impl Ops {
    /// Records this node's instances, connections and push latency for the cluster's trend, and
    /// updates the metrics of losses and failovers. The server calls it every `SAMPLE_INTERVAL`.
    pub async fn sample(self: &Arc<Self>) {
        self.losses().sample_losses().await;
        self.publish_failovers();
        self.take_sample();
    }

    /// Records this node's instances and connections, and its pushes since the last sample. Keeps
    /// one sample for each [`RESOLUTION`], for [`LONGEST_PERIOD`].
    fn take_sample(&self) {
        let runtime = self.connections.runtime();
        let SampleHistory {
            samples,
            namespaces,
        } = &mut *self.load.0.lock();
        let at = runtime.clock().now().wall;
        let instances = runtime.namespace_stats().sizes.distinct_instances;
        let counts = instances
            .iter()
            .map(|(namespace, count)| (namespace.clone(), count as u64));
        namespaces.record(at, counts.collect());

        let pushes = self.metrics.take_push_delays();
        let sample = LoadSample {
            at,
            instances: instances.total() as u64,
            instances_unknown: false,
            connections: self.connections.len() as u64,
            pushes: pushes.count,
            push_millis: pushes.total.as_millis() as u64,
            slowest_push: pushes.longest.as_millis() as u64,
        };

        // Samples within the same interval of `RESOLUTION` are merged into one.
        match samples.back_mut() {
            Some(last) if last.at / RESOLUTION == at / RESOLUTION => append(last, &sample),
            _ => samples.push_back(sample),
        }
        let max_samples = LONGEST_PERIOD / RESOLUTION;
        if samples.len() as Millis > max_samples {
            samples.pop_front();
        }
    }

    /// Takes a fresh sample, and returns this node's samples from `since` on, merged into steps of
    /// `step` milliseconds.
    pub(crate) fn local_load(&self, request: &LoadRequest) -> LoadAnswer {
        self.take_sample();
        let history = self.load.0.lock();
        let mut samples = Vec::from_iter(history.samples.iter().copied());
        samples.retain(|sample| sample.at >= request.since);
        if !request.namespaces.is_empty() {
            history
                .namespaces
                .restrict(&mut samples, &request.namespaces);
        }

        LoadAnswer {
            samples: in_steps(samples.iter(), request.step.max(RESOLUTION)),
        }
    }

    /// The namespaces that have instances, or had some in the period of the cluster's trend.
    pub fn sampled_namespaces(&self) -> Vec<String> {
        self.take_sample();
        let history = self.load.0.lock();
        let namespaces = history.namespaces.namespaces();
        namespaces.into_iter().map(ToString::to_string).collect()
    }

    /// The instances, connections and push latency of the cluster over the last `within`
    /// milliseconds, and the nodes that did not respond. If there are `namespaces`, only their
    /// instances count.
    pub async fn cluster_trend(
        &self,
        within: Millis,
        namespaces: Vec<String>,
    ) -> (Vec<LoadSample>, MissingNodes) {
        let now = self.connections.runtime().clock().now().wall;
        let since = now.saturating_sub(within);
        let step = (within / STEPS).next_multiple_of(RESOLUTION);
        let request = LoadRequest {
            since,
            step,
            namespaces,
        };
        let own = self.local_load(&request).samples;

        let others = self.other_nodes();
        let responses = others
            .gather_with(request, |answer| Some(answer.samples))
            .await;
        let (samples, missing) = others.merge(own, responses).split();
        let mut samples = merge_nodes(samples.into_iter());

        // The last step lasts until now.
        if let Some(&last) = samples.last() {
            samples.push(LoadSample {
                at: now.max(last.at),
                ..last
            });
        }
        (samples, missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at: Millis, instances: u64, connections: u64, slowest_push: u64) -> LoadSample {
        LoadSample {
            at,
            instances,
            instances_unknown: false,
            connections,
            pushes: 1,
            push_millis: slowest_push,
            slowest_push,
        }
    }

    #[test]
    fn connections_and_pushes_add_up_and_instances_do_not() {
        let one = in_steps(
            [
                sample(11, 5, 1, 30),
                sample(19, 7, 2, 10),
                sample(20, 7, 2, 1),
            ]
            .iter(),
            10,
        );
        let other = in_steps([sample(15, 6, 4, 20)].iter(), 10);
        let all = merge_nodes(one.into_iter().chain(other));
        let first = LoadSample {
            at: 10,
            instances: 7,
            instances_unknown: false,
            connections: 6,
            pushes: 3,
            push_millis: 60,
            slowest_push: 30,
        };
        assert_eq!(all, [first, sample(20, 7, 2, 1)]);
    }
}
