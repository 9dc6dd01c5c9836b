//! Decides which gRPC providers have stopped answering (`docs/design/liveness.md`).
//!
//! SDKs send a health check every 5 s. A provider whose health check is overdue gets a detection
//! request, and is *suspected* if it does not answer. The idle scan runs this detector outside the
//! node's lock, and passes only its verdicts to the node. `registry/suspects.rs` decides what
//! lists make of them.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use compact_str::CompactString;
use roster_model::{ClientId, Millis, Tick, limits};

/// A living client on a working path answers a detection request within this time.
const ROUND_TRIP_MILLIS: Millis = 500;
/// The node suspects its own network if so many hosts of one user, or providers of so many users,
/// fall silent together...
const MANY: usize = 3;
/// ...and the silent providers have at least this share of the node's connections.
const MANY_CONNECTIONS_PERCENT: usize = 5;
/// For how long a provider's recoveries count after its last long silence.
const DAMPING_MILLIS: Millis = 600_000;
/// After so many recoveries, a provider's time to answer stops doubling.
const MOST_DOUBLINGS: u32 = 3;

/// The user of a connection. `None` for all that have no account.
pub type Tenant = Option<CompactString>;

/// What one scan of a node's connections has found.
#[derive(Debug, Default)]
pub struct IdleScan {
    /// The number of connections, including those that publish nothing.
    pub connections: usize,
    /// The time of the newest message on any of them.
    pub last_message: Tick,
    /// The users whose connections may all belong to one process, unless the node has many users.
    /// Their verdicts do not wait for a message of another client.
    pub single_process_users: BTreeSet<Tenant>,
    /// Whether the node is saturated, so that answers may be waiting in its sockets.
    pub is_saturated: bool,
    /// The providers that are [overdue](SuspicionDetector::is_overdue), if their SDKs answer
    /// detection requests.
    pub overdue: BTreeMap<ClientId, OverdueProvider>,
}

/// A provider whose health check is overdue.
#[derive(Debug, PartialEq, Eq)]
pub struct OverdueProvider {
    /// Its user.
    pub user: Tenant,
    /// The address of the machine on which the provider claims to run.
    pub host: CompactString,
    /// When the provider last sent something.
    pub last_message: Tick,
}

/// What the node must do about a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuspicionAction {
    /// Send a detection request.
    Ask,
    /// Mark the provider's publications as suspected.
    Suspect,
    /// End the suspicion.
    Clear,
}

/// A detection request that has no answer yet.
#[derive(Debug)]
struct PendingRequest {
    provider: OverdueProvider,
    sent: Tick,
    /// The time since then, without the times in which the node was paused or saturated.
    waited: Millis,
    verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Undecided,
    Suspected,
    /// The node or its network may have caused this silence, so only the idle timeout applies.
    Exempt,
}

/// How often a provider has come back from a suspicion, and when that is forgotten.
#[derive(Debug, Default)]
struct Damping {
    recoveries: u32,
    until: Tick,
}

/// The failure detector for the providers of one node. It stores nothing about a provider whose
/// health checks arrive in time.
#[derive(Debug)]
pub struct SuspicionDetector {
    timeout: Millis,
    last_scan: Tick,
    /// The end of the last pause that was long enough for clients to leave this node.
    resumed: Tick,
    pending: BTreeMap<ClientId, PendingRequest>,
    damping: BTreeMap<ClientId, Damping>,
}

impl SuspicionDetector {
    /// The default timeout. Two thirds of it are just above the interval of the SDKs' health
    /// checks, so providers at rest are not asked. The last third outlasts a pause of 2 s.
    pub const DEFAULT_TIMEOUT_MILLIS: Millis = 8_000;
    /// The interval at which [`Self::scan`] must be called. A later call reveals a pause.
    pub const SCAN_MILLIS: Millis = 250;

    /// From so many accounts on, a node expects to hear one of them while its network works.
    pub const MANY_USERS: usize = MANY;

    /// A detector that suspects providers after `timeout` of silence.
    pub fn new(now: Tick, timeout: Millis) -> Self {
        Self {
            timeout,
            last_scan: now,
            resumed: now,
            pending: BTreeMap::new(),
            damping: BTreeMap::new(),
        }
    }

    /// Whether a provider has been silent for so long that it must be asked.
    pub fn is_overdue(&self, now: Tick, last_message: Tick) -> bool {
        now.since(last_message) >= self.timeout - self.time_to_answer()
    }

    /// Whether a provider whose connection closes was heard so lately that no scan may have seen
    /// it. Its suspicion must end before the connection does, or it would last through the lease.
    pub fn was_just_heard(now: Tick, last_message: Tick) -> bool {
        now.since(last_message) <= 4 * Self::SCAN_MILLIS
    }

    /// How long a provider that is not damped may take to answer.
    fn time_to_answer(&self) -> Millis {
        self.timeout / 3
    }

    /// Judges the result of a scan, and returns the actions in the order in which to take them.
    /// They may name connections that have ended.
    pub fn scan(&mut self, now: Tick, scan: IdleScan) -> Vec<(ClientId, SuspicionAction)> {
        let mut actions = Vec::new();
        self.remove_answered(now, &scan, &mut actions);

        // A node that was paused or is saturated may not have read the answers, so this time does
        // not count. Further requests would only add to its load.
        let elapsed = now.since(std::mem::replace(&mut self.last_scan, now));
        if elapsed > limits::ABANDONED_MILLIS {
            self.resumed = now;
        }
        if scan.is_saturated || elapsed > 2 * Self::SCAN_MILLIS {
            return actions;
        }
        for request in self.pending.values_mut() {
            request.waited += elapsed;
        }

        // The first signs of a shared silence only delay verdicts: they may be short pauses.
        let exempt = self.users_with_shared_silence(now, &scan, self.time_to_answer());
        let delayed = self.users_with_shared_silence(now, &scan, ROUND_TRIP_MILLIS);
        self.exempt_recent(&exempt, &mut actions);
        self.suspect_unanswered(&scan, &delayed, &mut actions);

        for (client, provider) in scan.overdue {
            if !self.pending.contains_key(&client) {
                let request = PendingRequest {
                    provider,
                    sent: now,
                    waited: 0,
                    verdict: Verdict::Undecided,
                };
                self.pending.insert(client.clone(), request);
                actions.push((client, SuspicionAction::Ask));
            }
        }
        actions
    }

    /// Forgets the requests to providers that have sent anything since, and ends their suspicions.
    fn remove_answered(
        &mut self,
        now: Tick,
        scan: &IdleScan,
        actions: &mut Vec<(ClientId, SuspicionAction)>,
    ) {
        let time_to_answer = self.time_to_answer();
        self.damping.retain(|_, damping| now < damping.until);

        self.pending.retain(|client, request| {
            if scan.overdue.get(client) == Some(&request.provider) {
                return true;
            }
            if request.verdict == Verdict::Suspected {
                let damping = self.damping.entry(client.clone()).or_default();
                damping.recoveries = MOST_DOUBLINGS.min(damping.recoveries + 1);
                actions.push((client.clone(), SuspicionAction::Clear));
            }

            // The damping lasts for as long as the provider keeps pausing.
            if request.waited >= time_to_answer
                && let Some(damping) = self.damping.get_mut(client)
            {
                damping.until = now + DAMPING_MILLIS;
            }
            false
        });
    }

    /// The waits of the requests that are unanswered for at least `least`, and are so recent that
    /// their providers count as having fallen silent together.
    fn recent_waits(&self, least: Millis) -> RangeInclusive<Millis> {
        least..=self.timeout + self.time_to_answer()
    }

    /// The users with so many recent requests unanswered for at least `least` that a fault near
    /// this node is the likelier cause.
    ///
    /// Clients name their hosts themselves. So hosts count only for their own user, and one user
    /// alone cannot make the silence of another look shared.
    fn users_with_shared_silence(
        &self,
        now: Tick,
        scan: &IdleScan,
        least: Millis,
    ) -> BTreeSet<Tenant> {
        let recent = self.recent_waits(least);
        let mut hosts_by_user = BTreeMap::<&Tenant, Vec<&str>>::new();
        for request in self.pending.values() {
            if recent.contains(&request.waited) {
                let OverdueProvider { user, host, .. } = &request.provider;
                hosts_by_user.entry(user).or_default().push(host);
            }
        }

        // Anybody may connect without an account, so such providers are no evidence for others.
        let accounts = hosts_by_user.iter().filter(|(user, _)| user.is_some());
        let mut by_size = Vec::from_iter(accounts.map(|(user, hosts)| (hosts.len(), *user)));
        by_size.sort_unstable_by_key(|(silent, _)| Reverse(*silent));
        let accounts = by_size.len();
        let of_accounts: usize = by_size.iter().map(|(silent, _)| silent).sum();

        let hears_nobody = self.is_overdue(now, scan.last_message + ROUND_TRIP_MILLIS);
        hosts_by_user.retain(|user, hosts| {
            // The largest other user does not count, or it could supply the whole share.
            let largest_other = by_size.iter().find(|(_, other)| other != user);
            let silent = of_accounts + if user.is_none() { hosts.len() } else { 0 };
            let silent = silent - largest_other.map_or(0, |(silent, _)| *silent);
            let is_large_part = silent * 100 >= scan.connections * MANY_CONNECTIONS_PERCENT;

            let are_many_users = accounts + usize::from(user.is_none()) >= MANY;
            let are_many_hosts = BTreeSet::from_iter(&*hosts).len() >= MANY;
            let are_several_processes =
                hosts.len() > 1 && !scan.single_process_users.contains(user);
            (is_large_part && (are_many_users || are_many_hosts))
                || (hears_nobody && (are_many_users || are_several_processes))
        });
        hosts_by_user.into_keys().cloned().collect()
    }

    /// Exempts the providers of `users` that fell silent together. They stay exempt until they are
    /// heard, because the connections of a repaired network recover one by one.
    fn exempt_recent(
        &mut self,
        users: &BTreeSet<Tenant>,
        actions: &mut Vec<(ClientId, SuspicionAction)>,
    ) {
        let recent = self.recent_waits(ROUND_TRIP_MILLIS);
        for (client, request) in &mut self.pending {
            if !recent.contains(&request.waited) || !users.contains(&request.provider.user) {
                continue;
            }
            if request.verdict == Verdict::Suspected {
                actions.push((client.clone(), SuspicionAction::Clear));
            }
            request.verdict = Verdict::Exempt;
        }
    }

    /// Suspects the providers whose time to answer is over, except those of `delayed` users.
    fn suspect_unanswered(
        &mut self,
        scan: &IdleScan,
        delayed: &BTreeSet<Tenant>,
        actions: &mut Vec<(ClientId, SuspicionAction)>,
    ) {
        let time_to_answer = self.time_to_answer();
        for (client, request) in &mut self.pending {
            let recoveries = self
                .damping
                .get(client)
                .map_or(0, |damping| damping.recoveries);
            let is_late = request.waited >= time_to_answer << recoveries;
            let user = &request.provider.user;
            if request.verdict != Verdict::Undecided || !is_late || delayed.contains(user) {
                continue;
            }

            // A provider that has not been heard since a long pause of this node may have moved.
            let may_have_moved = request.provider.last_message < self.resumed;
            // A message of another client shows that an answer could have arrived.
            let is_reachable = scan.single_process_users.contains(user)
                || scan.last_message >= request.sent + ROUND_TRIP_MILLIS;
            if is_reachable && !may_have_moved {
                request.verdict = Verdict::Suspected;
                actions.push((client.clone(), SuspicionAction::Suspect));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use compact_str::ToCompactString as _;

    use super::{
        SuspicionAction::{Ask, Clear, Suspect},
        *,
    };

    /// A node whose providers send a health check every 5 s, each at another moment.
    struct Scene {
        detector: SuspicionDetector,
        now: Tick,
        last_messages: Vec<Tick>,
        providers_per_host: usize,
        user_of: fn(usize) -> Tenant,
        single_process_users: BTreeSet<Tenant>,
        is_saturated: bool,
        /// For how long the push that follows each verdict blocks these providers.
        push_cost: (Millis, Range<usize>),
        busy_until: Tick,
    }

    impl Scene {
        fn new(providers: u64) -> Self {
            let mut scene = Self {
                detector: SuspicionDetector::new(
                    Tick(0),
                    SuspicionDetector::DEFAULT_TIMEOUT_MILLIS,
                ),
                now: Tick(0),
                last_messages: (0..providers)
                    .map(|n| Tick(n * 5_000 / providers))
                    .collect(),
                providers_per_host: 1,
                user_of: |_| None,
                single_process_users: BTreeSet::from_iter((providers == 1).then_some(None)),
                is_saturated: false,
                push_cost: (0, 0..0),
                busy_until: Tick(0),
            };
            assert_eq!(scene.pass(20_000, 0..0), [], "nobody is asked at rest");
            scene
        }

        /// Lets time pass, in which the `silent` providers send nothing.
        fn pass(&mut self, millis: Millis, silent: Range<usize>) -> Vec<SuspicionAction> {
            let mut actions = Vec::new();
            for _ in 0..millis / SuspicionDetector::SCAN_MILLIS {
                self.now = self.now + SuspicionDetector::SCAN_MILLIS;
                let mut scan = IdleScan {
                    connections: self.last_messages.len(),
                    single_process_users: self.single_process_users.clone(),
                    is_saturated: self.is_saturated,
                    ..IdleScan::default()
                };

                for (number, last_message) in self.last_messages.iter_mut().enumerate() {
                    let is_busy = self.now < self.busy_until && self.push_cost.1.contains(&number);
                    if !silent.contains(&number) && !is_busy && self.now >= *last_message + 5_000 {
                        *last_message = self.now;
                    }
                    scan.last_message = scan.last_message.max(*last_message);
                    if self.detector.is_overdue(self.now, *last_message) {
                        let provider = OverdueProvider {
                            user: (self.user_of)(number),
                            host: (number / self.providers_per_host).to_compact_string(),
                            last_message: *last_message,
                        };
                        scan.overdue
                            .insert(number.to_string().as_str().into(), provider);
                    }
                }
                let decided = self.detector.scan(self.now, scan);
                // A subscriber has one push in flight, so verdicts during that push add no work.
                let changes_lists = decided.iter().any(|(_, action)| *action != Ask);
                if changes_lists && self.now >= self.busy_until {
                    self.busy_until = self.now + self.push_cost.0;
                }
                actions.extend(decided.into_iter().map(|(_, action)| action));
            }
            actions
        }
    }

    fn count(actions: &[SuspicionAction], wanted: SuspicionAction) -> usize {
        actions.iter().filter(|action| **action == wanted).count()
    }

    #[test]
    fn a_silent_provider_is_asked_once_suspected_and_cleared_by_its_first_message() {
        for providers in [1, 10] {
            let mut scene = Scene::new(providers);
            assert_eq!(scene.pass(8_000, 0..1), [Ask]);
            assert_eq!(scene.pass(250, 0..1), [Suspect]);
            assert_eq!(scene.pass(15_000, 0..1), []);
            assert_eq!(scene.pass(250, 0..0), [Clear]);
        }
    }

    #[test]
    fn a_pause_of_two_seconds_that_begins_with_the_request_changes_nothing() {
        let mut scene = Scene::new(10);
        assert_eq!(scene.pass(5_500, 0..1), [Ask]);
        assert_eq!(scene.pass(2_500, 0..1), []);
        assert_eq!(scene.pass(20_000, 0..0), []);
    }

    #[test]
    fn a_provider_that_comes_and_goes_is_damped_until_it_has_been_steady() {
        let mut scene = Scene::new(10);
        let mut actions = Vec::new();
        for _ in 0..100 {
            actions.extend(scene.pass(12_000, 0..1));
            actions.extend(scene.pass(250, 0..0));
        }
        assert_eq!((count(&actions, Suspect), count(&actions, Clear)), (2, 2));

        scene.pass(DAMPING_MILLIS, 0..0);
        assert_eq!(scene.pass(8_250, 0..1), [Ask, Suspect]);
    }

    #[test]
    fn suspicion_does_not_feed_itself_through_the_pushes_that_it_causes() {
        for subscribers in [1, 2, 3, 40, 100] {
            // After 25 s of silence, the node closes a connection.
            for push_millis in [1_000, 4_000, 9_000, 14_000, 19_000] {
                let mut scene = Scene::new(100);
                scene.push_cost = (push_millis, 0..subscribers);
                let case = format!("{subscribers} subscribers, {push_millis} ms for each push");

                let mut actions = scene.pass(9_000, 0..1);
                actions.extend(scene.pass(120_000, 0..0));
                let suspicions = count(&actions, Suspect);
                let most = subscribers.min(4) * MOST_DOUBLINGS as usize;
                assert!((1..=most).contains(&suspicions), "{case}: {suspicions}");
                assert_eq!(count(&actions, Clear), suspicions, "{case}");
                assert_eq!(scene.pass(2 * DAMPING_MILLIS, 0..0), [], "{case}");
            }
        }
    }

    #[test]
    fn the_time_of_a_saturation_or_a_short_pause_does_not_count() {
        let mut scene = Scene::new(10);
        assert_eq!(scene.pass(5_500, 0..1), [Ask]);
        scene.is_saturated = true;
        assert_eq!(scene.pass(10_000, 0..2), []);

        scene.is_saturated = false;
        scene.now = scene.now + 1_500;
        assert_eq!(scene.pass(2_750, 0..1), []);
        assert_eq!(scene.pass(250, 0..1), [Suspect]);
    }

    #[test]
    fn after_a_long_pause_only_providers_that_stayed_can_be_suspected() {
        let mut scene = Scene::new(10);
        scene.now = scene.now + 10_000;
        assert_eq!(scene.pass(20_000, 0..1), [Ask]);
        assert_eq!(scene.pass(12_000, 0..2), [Ask, Suspect]);
    }

    #[test]
    fn a_node_that_hears_nobody_suspects_nobody_even_while_its_network_recovers() {
        for providers in [2, 50] {
            let mut scene = Scene::new(providers);
            scene.providers_per_host = 50;
            assert!(!scene.pass(10_000, 0..50).contains(&Suspect));
            assert_eq!(scene.pass(15_000, 1..50), []);
        }
    }

    #[test]
    fn many_silent_hosts_are_exempt() {
        assert!(!Scene::new(100).pass(25_000, 1..31).contains(&Suspect));

        // The first of three is suspected before the node sees the pattern.
        let mut scene = Scene::new(10);
        assert_eq!(scene.pass(8_250, 0..1), [Ask, Suspect]);
        assert_eq!(scene.pass(15_000, 0..3), [Ask, Ask, Clear]);
    }

    #[test]
    fn the_silent_hosts_of_one_user_do_not_exempt_another() {
        for providers in [4, 10] {
            let mut scene = Scene::new(providers);
            scene.user_of = |number| Some(if number == 3 { "bob" } else { "ann" }.into());
            scene.single_process_users.insert(Some("bob".into()));
            let actions = scene.pass(12_500, 0..4);
            let suspected = count(&actions, Suspect) - count(&actions, Clear);
            assert_eq!(suspected, 1, "{actions:?}");
            assert_eq!(
                scene.detector.pending[&ClientId::from("3")].verdict,
                Verdict::Suspected
            );
        }
    }

    #[test]
    fn one_user_cannot_supply_the_share_that_exempts_others() {
        // The first three providers belong to one user or to two, and the others to the same
        // caller.
        let users: [fn(usize) -> Tenant; 3] = [
            |number| Some(if number < 3 { "bob" } else { "ann" }.into()),
            |number| (number < 3).then(|| "bob".into()),
            |number| Some(["bob", "bob", "cat", "ann"][number.min(3)].into()),
        ];
        for user_of in users {
            let mut scene = Scene::new(100);
            scene.user_of = user_of;
            let actions = scene.pass(25_000, 0..20);
            assert_eq!((count(&actions, Suspect), count(&actions, Clear)), (3, 0));
        }
    }

    #[test]
    fn a_user_gains_nothing_by_also_connecting_without_an_account() {
        let mut scene = Scene::new(10);
        scene.user_of = |number| (number > 0).then(|| number.to_compact_string());
        assert_eq!(count(&scene.pass(12_500, 0..3), Suspect), 2);
    }

    #[test]
    fn an_outage_is_recognized_if_each_user_has_only_one_host_in_it() {
        let mut scene = Scene::new(100);
        scene.user_of = |number| Some(number.to_compact_string());
        assert!(!scene.pass(25_000, 1..31).contains(&Suspect));
    }

    #[test]
    fn short_pauses_of_other_hosts_exempt_nobody() {
        let mut scene = Scene::new(10);
        assert_eq!(scene.pass(8_250, 0..1), [Ask, Suspect]);
        assert_eq!(scene.pass(4_750, 0..3), [Ask, Ask]);
        assert_eq!(scene.pass(10_000, 0..1), []);
    }

    #[test]
    fn the_only_process_of_a_node_is_suspected_on_all_its_connections() {
        let mut scene = Scene::new(2);
        scene.single_process_users.insert(None);
        assert_eq!(scene.pass(25_000, 0..2), [Ask, Ask, Suspect, Suspect]);
    }

    #[test]
    fn one_host_with_many_providers_and_few_hosts_among_many_are_not_exempt() {
        for (providers_per_host, silent) in [(30, 30), (1, 4)] {
            let mut scene = Scene::new(100);
            scene.providers_per_host = providers_per_host;
            let actions = scene.pass(25_000, 0..silent);
            assert_eq!(
                (count(&actions, Suspect), count(&actions, Clear)),
                (silent, 0)
            );
        }
    }
}
