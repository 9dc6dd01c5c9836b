//! Instances, connections and push latency of the cluster. Each node keeps its own samples until it stops.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_model::Millis;
use roster_wire::proto::operator::{LoadAnswer, LoadRequest, LoadSample};

use crate::{
    Ops,
    trend::{LONGEST_PERIOD, STEPS},
};

/// How often [`Ops::sample`] is to be called.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Older samples are merged, so that each stands for this long.
const RESOLUTION: Millis = 15_000;

/// The samples of this node, the oldest first.
#[derive(Default)]
pub(crate) struct LoadSamples(Mutex<VecDeque<LoadSample>>);

/// Adds a later sample of the same node.
fn append(sum: &mut LoadSample, later: &LoadSample) {
    let (pushes, push_millis) = (sum.pushes + later.pushes, sum.push_millis + later.push_millis);
    *sum = LoadSample { pushes, push_millis, slowest_push: sum.slowest_push.max(later.slowest_push), ..*later };
}

/// Merges the samples of a node within each step. Their times become the starts of the steps, which are the same on all nodes.
fn in_steps<'a>(samples: impl Iterator<Item = &'a LoadSample>, step: Millis) -> Vec<LoadSample> {
    let mut steps = BTreeMap::<Millis, LoadSample>::new();
    samples.for_each(|sample| append(steps.entry(sample.at - sample.at % step).or_default(), sample));
    steps.into_iter().map(|(at, sample)| LoadSample { at, ..sample }).collect()
}

/// Adds up the nodes. All of them have the same instances.
fn of_all_nodes(samples: impl Iterator<Item = LoadSample>) -> Vec<LoadSample> {
    let mut steps = BTreeMap::<Millis, LoadSample>::new();
    for sample in samples {
        let sum = steps.entry(sample.at).or_default();
        let (instances, connections) = (sum.instances.max(sample.instances), sum.connections + sample.connections);
        append(sum, &LoadSample { instances, connections, ..sample });
    }
    steps.into_values().collect()
}

impl Ops {
    /// Takes a sample of this node, and updates the metric of losses.
    pub async fn sample(&self) {
        self.publish_losses().await;
        self.take_sample();
    }

    fn take_sample(&self) {
        let (runtime, mut samples) = (self.connections.runtime(), self.load.0.lock());
        let (at, pushes) = (runtime.clock().now().wall, self.metrics.take_push_delays());
        let sample = LoadSample {
            at,
            instances: runtime.stats().size.instances as u64,
            connections: self.connections.len() as u64,
            pushes: pushes.count,
            push_millis: pushes.total.as_millis() as u64,
            slowest_push: pushes.longest.as_millis() as u64,
        };
        match samples.back_mut() {
            Some(last) if last.at / RESOLUTION == at / RESOLUTION => append(last, &sample),
            _ => samples.push_back(sample),
        }
        if samples.len() as Millis > LONGEST_PERIOD / RESOLUTION {
            samples.pop_front();
        }
    }

    pub(crate) fn local_load(&self, LoadRequest { since, step }: LoadRequest) -> LoadAnswer {
        self.take_sample();
        LoadAnswer { samples: in_steps(self.load.0.lock().iter().filter(|one| one.at >= since), step.max(RESOLUTION)) }
    }

    /// The cluster during the last `within` milliseconds, and the nodes that did not respond.
    pub async fn cluster_trend(&self, within: Millis) -> (Vec<LoadSample>, Vec<CompactString>) {
        let now = self.connections.runtime().clock().now().wall;
        let since = now.saturating_sub(within);
        let step = (within / STEPS).next_multiple_of(RESOLUTION);
        let (request, others) = (LoadRequest { since, step }, self.other_nodes());
        let call = |mut node: roster_net::grpc::operator_client::OperatorClient<_>, request| async move {
            node.load(request).await
        };
        let responses = others.gather(request, call, |answer| Some(answer.samples)).await;
        let all = others.merge(self.local_load(request).samples, responses);
        let mut samples = of_all_nodes(all.entries.into_iter().map(|(_, sample)| sample));
        // The last step lasts until now.
        samples.extend(samples.last().map(|last| LoadSample { at: now.max(last.at), ..*last }));
        (samples, all.silent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at: Millis, instances: u64, connections: u64, slowest_push: u64) -> LoadSample {
        LoadSample { at, instances, connections, pushes: 1, push_millis: slowest_push, slowest_push }
    }

    #[test]
    fn connections_and_pushes_add_up_and_instances_do_not() {
        let one = in_steps([sample(11, 5, 1, 30), sample(19, 7, 2, 10), sample(20, 7, 2, 1)].iter(), 10);
        let other = in_steps([sample(15, 6, 4, 20)].iter(), 10);
        let all = of_all_nodes(one.into_iter().chain(other));
        let first = LoadSample { at: 10, instances: 7, connections: 6, pushes: 3, push_millis: 60, slowest_push: 30 };
        assert_eq!(all, [first, sample(20, 7, 2, 1)]);
    }
}
