//! Reads the audit log of the cluster, which has two sources.
//!
//! Each node has *entries* for the requests that it got, with all details. The Raft state has a
//! short *record* of each accepted change. A record stands in for an entry that no node returns, so
//! the accepted changes outlive any node. What neither source has any more is reported as a gap.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use compact_str::CompactString;
use roster_auth::audit::{AuditEntry, AuditFilter};
use roster_engine::{membership::Cluster, state_machine::State, timeline};
use roster_model::{AuditRecord, AuditedRequest, Language, Millis, phrase};
use roster_schema::known_or_later;
use roster_wire::proto::operator::{AuditAnswer, AuditRequest};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use strum::VariantNames;

use crate::{Gathered, Ops, OpsError, blocking::run_blocking};

/// A report has at most so many gaps, the newest.
const MAX_GAPS: usize = 20;

/// Entries from the audit log of the cluster.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditReport {
    /// The entries, the newest first.
    pub changes: Vec<NodeAuditEntry>,
    /// Whether no matching entry is known to be missing. Otherwise `truncated`, the lists below or
    /// an entry with the operation `gap` say why.
    #[serde(default)]
    pub complete: bool,
    /// Whether older entries may match too, which a limit has cut off.
    #[serde(default)]
    pub truncated: bool,
    /// The nodes that are not down but did not answer. Of their entries, only accepted changes are
    /// listed.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. Of their entries too, only accepted changes are listed.
    pub down_nodes: Vec<CompactString>,
    /// The parts of the trail that are gone or cannot be read, if they may have matching entries.
    /// At most the newest 20.
    #[serde(default)]
    pub gaps: Vec<AuditGap>,
}

/// An entry in the audit log, with its node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeAuditEntry {
    /// The main address of the node that got the request.
    pub node: CompactString,
    /// Whether only the replicated record of the change was found. That lacks the agent, the values
    /// before and after, and long parameters.
    #[serde(default)]
    pub partial: bool,
    /// Identifies the request in the whole cluster. All changes of one request have the same id.
    /// Counted rejections and changes that the cluster has made by itself have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<u64>,
    /// The entry.
    #[serde(flatten)]
    pub entry: AuditEntry,
}

impl NodeAuditEntry {
    /// Moves the stored `id` of `entry` to `request_id`, because an `id` in the API is a text.
    fn new(node: CompactString, mut entry: AuditEntry) -> Self {
        Self {
            node,
            partial: false,
            request_id: entry.id.take(),
            entry,
        }
    }

    /// What an entry has in common with the record of the same change.
    fn identity(&self) -> Option<(u64, CompactString)> {
        Some((self.request_id?, self.entry.target.clone()))
    }
}

/// A part of the audit log that is missing.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditGap {
    /// Why it is missing, for programs.
    #[schemars(schema_with = "gap_reasons")]
    pub reason: CompactString,
    /// The main address of the node whose entries are missing. Null for replicated records.
    pub node: Option<CompactString>,
    /// Only entries up to this time are missing, in milliseconds since 1970.
    pub ends_at: Millis,
    /// What is missing, for people.
    pub message: String,
}

/// Why a part of the trail is missing.
#[derive(Debug, PartialEq, Eq, strum::IntoStaticStr, VariantNames)]
#[strum(serialize_all = "kebab-case")]
enum GapReason {
    /// This node has left the cluster with its files, or was replaced.
    NodeRemoved(CompactString),
    /// This node has dropped old entries to make room.
    EntriesTrimmed(CompactString),
    /// The Raft state has dropped old records to make room.
    RecordsTrimmed,
    /// The node that was asked lacks the Raft state.
    RecordsUnavailable,
}

fn gap_reasons(_: &mut SchemaGenerator) -> Schema {
    known_or_later(GapReason::VARIANTS)
}

impl GapReason {
    /// Puts the gap that ends at `ends_at` into words.
    fn describe(self, language: Language, ends_at: Millis) -> AuditGap {
        let reason = <&str>::from(&self).into();
        let time = timeline::time(ends_at);
        let (message, node) = match self {
            Self::NodeRemoved(node) => {
                let message = phrase!(language, "audit-node-removed", node, time);
                (message, Some(node))
            }
            Self::EntriesTrimmed(node) => {
                let message = phrase!(language, "audit-entries-trimmed", node, time);
                (message, Some(node))
            }
            Self::RecordsTrimmed => (phrase!(language, "audit-records-trimmed", time), None),
            Self::RecordsUnavailable => (phrase!(language, "audit-records-unavailable"), None),
        };
        AuditGap {
            reason,
            node,
            ends_at,
            message,
        }
    }
}

/// What one source of the trail, or both, have for a filter.
#[derive(Default)]
struct Excerpt {
    changes: Vec<NodeAuditEntry>,
    /// Each with the time at which it ends, whether or not the filter asks for that time.
    gaps: Vec<(GapReason, Millis)>,
}

impl Excerpt {
    /// The entries of nodes. The mark of a node that has dropped entries becomes a gap.
    fn of_entries(entries: Vec<(CompactString, AuditEntry)>) -> Self {
        let mut excerpt = Self::default();
        for (node, entry) in entries {
            if entry.is_trim_mark() {
                excerpt
                    .gaps
                    .push((GapReason::EntriesTrimmed(node), entry.at));
            } else {
                excerpt.changes.push(NodeAuditEntry::new(node, entry));
            }
        }
        excerpt
    }

    /// The matching records of a state, the newest first. Decodes all records.
    fn of_records(state: &State, cluster: &Cluster, now: Millis, filter: &AuditFilter) -> Self {
        let records: Vec<AuditRecord> = state.audit_records().collect();
        let mut excerpt = Self::default();

        let is_member = |request: &AuditedRequest| was_sent_to_member(cluster, request);
        for (node, end) in lost_trails(&records, is_member, now) {
            excerpt.gaps.push((GapReason::NodeRemoved(node), end));
        }

        // A dropped record may have had any target, but the rest is known from its series.
        let series_ends = state
            .trimmed_audit_series()
            .map(|oldest| AuditEntry::from(oldest.request))
            .filter(|oldest| filter.matches_kind(oldest))
            .map(|oldest| oldest.at);
        if let Some(end) = series_ends.chain(state.audit_horizon()).max() {
            excerpt.gaps.push((GapReason::RecordsTrimmed, end));
        }

        for AuditRecord { request, .. } in records.into_iter().rev() {
            let node = request.node.clone();
            let entry = AuditEntry::from(request);
            if filter.matches(now, &entry) {
                excerpt.changes.push(NodeAuditEntry {
                    partial: true,
                    ..NodeAuditEntry::new(node, entry)
                });
            }
        }
        excerpt
    }

    /// Adds the records for which there is no entry. A record also stays beside an entry with an
    /// error, because it proves that the change was made all the same.
    fn add_records(&mut self, records: Self) {
        let mut succeeded = BTreeSet::new();
        for change in &self.changes {
            if change.entry.status < 400 {
                succeeded.extend(change.identity());
            }
        }

        for record in records.changes {
            if record.identity().is_none_or(|id| !succeeded.contains(&id)) {
                self.changes.push(record);
            }
        }
        self.gaps.extend(records.gaps);
    }
}

/// Whether the node that got a request is still a member, with the same data directory.
fn was_sent_to_member(cluster: &Cluster, request: &AuditedRequest) -> bool {
    request.was_sent_to(cluster.this.node)
        || cluster.peers.iter().any(|peer| match peer.incarnation {
            Some(incarnation) => request.was_sent_to(incarnation.node),
            None => peer.address == request.node,
        })
}

/// The addresses of the nodes whose files have left the cluster, each with the time up to which the
/// node wrote to them. `records` are all records, the oldest first.
///
/// Usually a record says that the node was removed. After a restore or a recovery there is none.
/// Then the node counts as gone from the next record of a current member on, or else from `now` on.
fn lost_trails(
    records: &[AuditRecord],
    is_member: impl Fn(&AuditedRequest) -> bool,
    now: Millis,
) -> BTreeMap<CompactString, Millis> {
    let mut ends = BTreeMap::new();
    let mut without_end = BTreeSet::new();
    for AuditRecord { request, .. } in records {
        if is_member(request) {
            while let Some(node) = without_end.pop_first() {
                ends.insert(node, request.at);
            }
        } else {
            without_end.insert(request.node.clone());
        }

        if let Some(removed) = &request.removed_node {
            without_end.remove(removed);
            ends.insert(removed.clone(), request.at);
        }
    }

    ends.extend(without_end.into_iter().map(|node| (node, now)));
    ends
}

/// Decodes the entries of another node. Entries that this version cannot decode are left out.
fn decode_entries(answer: &AuditAnswer) -> Vec<AuditEntry> {
    answer
        .entries
        .iter()
        .filter_map(|entry| serde_json::from_slice(entry).ok())
        .collect()
}

impl Ops {
    /// Returns the newest audit entries of the cluster that match the filter, up to its limit and
    /// the newest first. What is missing is named in the result, in `language`, and is no error.
    pub async fn audit_trail(
        &self,
        mut filter: AuditFilter,
        language: Language,
    ) -> Result<AuditReport, OpsError> {
        // One entry more shows whether there are more. At the highest limit, a full result counts.
        let limit = filter.limit();
        filter.limit = limit + 1;
        let now = self.connections.runtime().clock().now().wall;

        // The records come first. Otherwise a change in between would seem to have lost its entry.
        let records = self.read_audit_records(now, filter.clone()).await?;

        let request = AuditRequest {
            target: filter.target.to_string(),
            user: filter.user.to_string(),
            operation: filter.operation.to_string(),
            namespace: filter.namespace.to_string(),
            within: filter.within,
            start_at: filter.start_at,
            end_at: filter.end_at,
            limit: filter.limit as u64,
        };
        let others = self.other_nodes();
        let remote = others.gather(request);
        let (own, answers) = tokio::join!(self.local_audit_trail(filter.clone()), remote);

        let mut cut = false;
        let mut responses = Vec::new();
        for (node, answer) in answers {
            cut |= answer.cut;
            responses.push((node, decode_entries(&answer)));
        }
        let Gathered {
            entries,
            silent,
            down,
        } = others.merge(own?, responses);

        let mut excerpt = Excerpt::of_entries(entries);
        excerpt.add_records(records);
        let Excerpt {
            mut changes,
            mut gaps,
        } = excerpt;

        cut |= changes.len() >= filter.limit();
        changes.sort_by_key(|change| Reverse(change.entry.at));
        changes.truncate(limit);

        gaps.retain(|(_, end)| *end >= filter.start(now));
        gaps.sort_by_key(|(_, end)| Reverse(*end));
        gaps.truncate(MAX_GAPS);

        let has_all_nodes = silent.is_empty() && down.is_empty();
        let has_gap = !gaps.is_empty() || changes.iter().any(|change| change.entry.is_gap());
        let gaps = gaps
            .into_iter()
            .map(|(reason, end)| reason.describe(language, end));
        Ok(AuditReport {
            changes,
            complete: has_all_nodes && !has_gap && !cut,
            truncated: cut,
            unresponsive_nodes: silent,
            down_nodes: down,
            gaps: gaps.collect(),
        })
    }

    /// Reads the records that match the filter from the Raft state of this node. If the node may
    /// lack committed data, the result has only a gap.
    async fn read_audit_records(
        &self,
        now: Millis,
        filter: AuditFilter,
    ) -> Result<Excerpt, OpsError> {
        let is_current = self.policy().persistent.check().is_ok();
        let Some(state) = self.group.state().ok().filter(|_| is_current) else {
            return Ok(Excerpt {
                changes: Vec::new(),
                gaps: vec![(GapReason::RecordsUnavailable, now)],
            });
        };

        let cluster = self.cluster();
        run_blocking(move || Excerpt::of_records(&state, &cluster, now, &filter))
            .await
            .map_err(|_| OpsError::Search)
    }

    /// Reads the entries that match the filter from this node's audit log on disk.
    pub(super) async fn local_audit_trail(
        &self,
        filter: AuditFilter,
    ) -> Result<Vec<AuditEntry>, OpsError> {
        let entries = self
            .authorizer
            .audit
            .read(self.connections.runtime().clock().now().wall, filter)
            .await;
        entries.map_err(|error| OpsError::Read("the audit log", error))
    }
}

#[cfg(test)]
mod tests {
    use roster_model::{CommittedValue, Incarnation, NodeId};
    use roster_wire::raft::{encode, encode_value};

    use super::*;

    /// A record of the node `node`, whose name begins with `old` unless it is still a member.
    fn record(at: Millis, node: &str, removed: Option<&str>) -> AuditRecord {
        let request = AuditedRequest {
            id: Some(at),
            at,
            node: node.into(),
            removed_node: removed.map(Into::into),
            ..AuditedRequest::default()
        };
        AuditRecord {
            request,
            ..AuditRecord::default()
        }
    }

    fn lost(records: &[AuditRecord]) -> Vec<String> {
        let is_member = |request: &AuditedRequest| !request.node.starts_with("old");
        let ends = lost_trails(records, is_member, 99);
        ends.iter()
            .map(|(node, end)| format!("{node} until {end}"))
            .collect()
    }

    #[test]
    fn a_trail_is_lost_with_its_node_whether_or_not_a_removal_was_recorded() {
        let member = |at| record(at, "n1", None);
        assert_eq!(lost(&[member(1), member(2)]), [""; 0]);

        // This node had only entries without a record, such as rejections.
        assert_eq!(lost(&[record(1, "n1", Some("n2"))]), ["n2 until 1"]);

        let old = record(1, "old", None);
        let removal = record(3, "n1", Some("old"));
        let removed = [old.clone(), member(2), removal, member(4)];
        assert_eq!(lost(&removed), ["old until 3"]);

        let restored = [old, member(2), member(3)];
        assert_eq!(lost(&restored[..1]), ["old until 99"]);
        assert_eq!(lost(&restored), ["old until 2"]);
    }

    #[test]
    fn a_record_is_shown_unless_its_entry_reports_the_success() {
        let entry = |id, status| {
            let entry = AuditEntry {
                status,
                ..AuditEntry::from(record(id, "n1", None).request)
            };
            (CompactString::from("n1"), entry)
        };
        let mut records = Excerpt::of_entries(vec![entry(1, 200), entry(2, 200), entry(3, 200)]);
        for record in &mut records.changes {
            record.partial = true;
        }

        let mut excerpt = Excerpt::of_entries(vec![entry(1, 200), entry(2, 504)]);
        excerpt.add_records(records);

        let shown = excerpt.changes.iter();
        let shown = shown.map(|change| (change.entry.at, change.entry.status, change.partial));
        assert_eq!(
            Vec::from_iter(shown),
            [
                (1, 200, false),
                (2, 504, false),
                (2, 200, true),
                (3, 200, true)
            ]
        );
    }

    #[test]
    fn dropped_records_are_a_gap_only_for_filters_that_could_match_them() {
        // The state as a snapshot has it, after `loop` has lost its first seven records.
        let mut oldest = record(5, "n1", None);
        oldest.predecessors = 7;
        oldest.request.user = Some("loop".into());
        oldest.request.namespace = Some("shop".into());
        let state = state_with(oldest);

        let gaps = |user: &str, namespace: &str| {
            let filter = AuditFilter {
                user: user.into(),
                namespace: namespace.into(),
                target: "any".into(),
                ..AuditFilter::default()
            };
            Excerpt::of_records(&state, &cluster(), 99, &filter).gaps
        };
        assert_eq!(gaps("", ""), [(GapReason::RecordsTrimmed, 5)]);
        assert_eq!(gaps("loop", "shop"), [(GapReason::RecordsTrimmed, 5)]);
        assert!(gaps("ann", "").is_empty() && gaps("", "other").is_empty());
    }

    fn state_with(record: AuditRecord) -> State {
        let value = CommittedValue::AuditRecord(Box::new(record));
        let key = BTreeMap::from([("Thing", value.key())]);
        let mut state = State::default();
        state
            .restore(&encode(&key), Some(&encode_value(&value)))
            .expect("a pair");
        state
    }

    /// A cluster of one node, which has made the records of [`record`].
    fn cluster() -> Cluster {
        Cluster {
            this: Incarnation {
                node: NodeId(0),
                since: 0,
            },
            address: "n1".into(),
            phase: Default::default(),
            suffrage: Default::default(),
            peers: Vec::new(),
        }
    }
}
