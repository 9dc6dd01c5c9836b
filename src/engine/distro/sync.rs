//! Builds the sync messages for a member: batches of publication states, followed by a digest.

use std::{collections::BTreeMap, sync::Arc};

use roster_model::{Cause, HybridTime, Incarnation, NodeId, PublicationId, PublicationState, Tick, Version, limits};
use roster_wire::peer::{Digest, Message};

use crate::{
    distro::{Distro, digest, progress::Progress, record::RecordNo},
    membership::{Member, Members},
    registry::Registry,
};

impl Distro {
    /// Appends what is to be sent at `now`, each message with its receiver: to each member one with states at most. Digests
    /// wait unless they `may` leave. `time` gives a time later than all versions so far.
    pub(crate) fn poll(
        &mut self,
        now: Tick,
        (registry, members): (&Registry, &mut Members),
        may: bool,
        mut time: impl FnMut() -> HybridTime,
        out: &mut Vec<(NodeId, Message)>,
    ) {
        let has_new_life = members.all.iter().any(|member| member.progress.scans.contains_key(&None));
        let reachable = if has_new_life { members.reachable() } else { Vec::new() };
        // States made for one member are sent to the others as well.
        let mut made = BTreeMap::new();
        for progress in members.all.iter_mut().map(|member| &mut member.progress) {
            self.counts.timeouts += u64::from(progress.time_out(now));
            let Some(to) = progress.receiver().filter(|_| progress.is_open(now)) else { continue };
            self.scan_some(now, progress, &reachable);
            let states = self.next_states(now, progress, registry, &mut made);
            let contents = (!progress.differ.is_empty()).then(|| self.next_contents(progress, time()));
            let digest = self.next_digest(now, progress, may);
            out.extend([states, contents, digest].into_iter().flatten().map(|message| (to, message)));
        }
    }

    /// Goes on with a scan of all records, and marks those that the member lacks.
    fn scan_some(&self, now: Tick, progress: &mut Progress, reachable: &[Incarnation]) {
        let Some((owner, mut scan)) = progress.next_scan() else { return };
        let (some, next) = self.records.stretch(scan.next);
        for number in some {
            let record = self.records.get(number);
            let is_lacked = match owner {
                Some(owner) => record.owner().node == owner && record.version().heard >= scan.since,
                None if record.location.is_some() => !reachable.contains(&record.owner()),
                // The member may have kept the publication in its earlier life, but not for longer than this.
                None => self
                    .tombstones
                    .due(number)
                    .is_some_and(|due| due + self.journal_horizon() > now + limits::TOMBSTONE_MILLIS),
            };
            if is_lacked {
                progress.mark_at_once(now, number);
            }
        }
        if let Some(next) = next {
            scan.next = next;
            progress.scans.insert(owner, scan);
        }
    }

    fn next_states(
        &mut self,
        now: Tick,
        progress: &mut Progress,
        registry: &Registry,
        made: &mut BTreeMap<RecordNo, Arc<PublicationState>>,
    ) -> Option<Message> {
        let (mut records, mut states, mut instances) = (Vec::new(), Vec::new(), 0);
        // A removal needs room for its successor.
        while states.len() + 1 < limits::SYNC_STATES && instances < limits::SYNC_INSTANCES {
            let Some(number) = progress.next(now) else { break };
            // A mark that came back after a timeout may be of a record that was forgotten meanwhile.
            if self.records.try_get(number).is_none() {
                continue;
            }
            for number in self.successor(number).into_iter().chain([number]) {
                let state = made.entry(number).or_insert_with(|| self.build_state(now, number, registry)).clone();
                instances += state.publication.as_ref().map_or(0, |publication| publication.content.weight());
                states.push(state);
            }
            records.push(number);
        }
        self.counts.sent += states.len() as u64;
        (!states.is_empty()).then(|| Message::Sync { number: progress.send(now, records, instances), states })
    }

    fn next_digest(&mut self, now: Tick, progress: &mut Progress, may: bool) -> Option<Message> {
        if !progress.is_open(now) || progress.next_digest > now || !progress.is_caught_up() {
            return None;
        }
        progress.next_digest = now + limits::VERIFY_MILLIS;
        may.then(|| {
            progress.all_sent(now);
            progress.last_digest += 1;
            Message::Digest(Digest { number: progress.last_digest, buckets: self.records.buckets(self.this).into() })
        })
    }

    /// A member holds an older state than this node.
    pub(crate) fn correct(&mut self, now: Tick, member: &mut Member, id: &PublicationId) {
        self.counts.stale += 1;
        self.send_state(now, member, id);
    }

    /// Sends a member the state of a publication, whoever owns it.
    pub(crate) fn send_state(&self, now: Tick, member: &mut Member, id: &PublicationId) {
        if let Some(number) = self.records.find(id) {
            member.progress.mark(now, number);
        }
    }

    /// A member asks for these publications. Each comes with the version that it has.
    pub(crate) fn wanted(
        &mut self,
        now: Tick,
        members: &mut Members,
        from: NodeId,
        wanted: Vec<(PublicationId, Option<Version>)>,
    ) {
        for (id, theirs) in wanted {
            if let Some(number) = self.records.find(&id) {
                members.get_mut(from).into_iter().for_each(|member| member.progress.mark(now, number));
            } else if let Some(theirs) = theirs {
                // It has been gone here for long. The version is just above theirs, so whoever knows better wins.
                self.add_tombstone(
                    now,
                    &id,
                    (theirs.silent(self.this.node), self.this, Cause::Unknown.into()),
                    members,
                );
            }
        }
    }

    /// Makes a state, and records its hash.
    pub(super) fn build_state(&mut self, now: Tick, number: RecordNo, registry: &Registry) -> Arc<PublicationState> {
        let state = self.read(now, number, registry);
        if self.records.get(number).hash().is_none() {
            self.records.set_hash(number, digest::fingerprint(&state));
        }
        Arc::new(state)
    }

    pub(super) fn read(&self, now: Tick, number: RecordNo, registry: &Registry) -> PublicationState {
        let record = self.records.get(number);
        PublicationState {
            id: record.id.clone(),
            version: record.version(),
            owner: record.owner(),
            lease: self.orphans.due(number).map(|due| due.since(now)),
            attributes: record
                .location
                .map(|(_, client)| registry.client(client).attributes().clone())
                .unwrap_or_default(),
            publication: record
                .location
                .and_then(|(service, client)| Some(registry.publisher(service, client)?.publication.clone())),
            ended: match self.tombstones.get(number) {
                Some(tombstone) => tombstone.cause.clone(),
                None => self.orphans.get(number).and_then(|lease| lease.closed).map(Cause::ReconnectLeaseOver),
            },
            successor: self.successor(number).map(|successor| self.records.get(successor).id.client.clone()),
        }
    }
}
