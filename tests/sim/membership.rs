//! The list of members. Each host that can be reached gets a new list after a while.

use roster_engine::node::Input;

use crate::{
    event::{AtHost, MILLI, Micros, SECOND},
    host::Host,
    oracle::MEMBERSHIP_DELAY,
    world::World,
};

/// All hosts of a new cluster start before this time.
const FIRST: Micros = SECOND;

impl Host {
    /// Whether this host knows another one as a member.
    pub fn knows(&self, other: usize) -> bool {
        self.members
            .as_ref()
            .is_some_and(|members| members.contains(&other))
    }
}

impl World {
    /// The next member for clients to connect to. Clients know the current list.
    pub fn server_behind(&self, server: usize) -> usize {
        let hosts = self.hosts.len();
        let others = (1..=hosts).map(|step| (server + step) % hosts);
        others
            .into_iter()
            .find(|host| self.hosts[*host].away == 0)
            .unwrap_or(server)
    }

    /// Whether a majority of the voters can confirm to `host` that a node is lost which was `gone`
    /// by then. A host that has not got the current list of members counts the voters of an old one.
    pub fn has_witnesses(&self, host: usize, gone: Micros) -> bool {
        self.oracle.has_majority(host, gone) && self.hosts[host].members == Some(self.others(host))
    }

    /// All other members.
    fn others(&self, host: usize) -> Vec<usize> {
        let is_one = |other: &usize| *other != host && self.hosts[*other].away == 0;
        let others = (0..self.hosts.len()).filter(is_one);
        if self.hosts[host].away == 0 {
            others.collect()
        } else {
            Vec::new()
        }
    }

    /// Whether a host can start. A new host needs a serving member that lets it join.
    pub fn may_begin(&self, host: usize) -> bool {
        let lets_in = |other: &usize| {
            let member = &self.hosts[*other];
            member.serves()
                && member.paused == 0
                && member.knows(host)
                && !self.network.is_cut(host, *other)
        };
        self.hosts[host].members.is_some()
            || self.now < FIRST
            || self.others(host).iter().any(lets_in)
    }

    /// The members that a process knows at its start: the last list of the host, or the first one.
    pub fn members_at_start(&mut self, host: usize) -> Vec<usize> {
        let others = self.others(host);
        self.hosts[host].members.get_or_insert(others).clone()
    }

    pub fn remove_member(&mut self, host: usize, notified: bool) {
        self.hosts[host].away += 1;
        self.hosts[host].dismissed = notified;
        self.oracle.removed(host, self.now);
        self.spread();
    }

    pub fn add_member(&mut self, host: usize) {
        self.hosts[host].away -= 1;
        self.oracle.added(host, self.now);
        if self.hosts[host].process.is_none() {
            // The added host gets the current list.
            self.hosts[host].members = None;
        }
        self.spread();
    }

    fn spread(&mut self) {
        (0..self.hosts.len()).for_each(|host| self.schedule_members(host));
    }

    /// A host without a list will get one.
    pub fn schedule_members(&mut self, host: usize) {
        let of = &self.hosts[host];
        let is_to_know = of.away == 0 || of.dismissed;
        if of.process.is_none() || !is_to_know || of.members.as_ref() == Some(&self.others(host)) {
            return;
        }
        let incarnation = of.incarnation;
        let after = self.network.chance().within(MILLI, MEMBERSHIP_DELAY);
        self.later_at_host(after, host, AtHost::Members { incarnation });
    }

    /// Tells the node of a host which `others` are members, and who votes.
    pub fn feed_members(&mut self, host: usize, others: &[usize]) {
        let entry = |member: &usize| {
            (
                self.hosts[*member].address.clone(),
                self.plan.suffrage(*member),
            )
        };
        let members = others.iter().chain([&host]).map(entry).collect();
        self.feed(host, Input::Membership { members });
    }

    /// A host gets the list of members, unless all running members are unreachable.
    pub fn receive_members(&mut self, host: usize) {
        let others = self.others(host);
        let runs = |other: &&usize| self.hosts[**other].process.is_some();
        let cut = |other: &usize| self.network.is_cut(host, *other);
        if self.hosts[host].members.as_ref() == Some(&others) {
            return;
        }
        let before = self.hosts[host].members.clone().unwrap_or_default();
        let mut running = others.iter().chain(&before).filter(runs).peekable();
        if running.peek().is_some() && running.all(cut) {
            self.schedule_members(host);
            return;
        }
        if before.is_empty() {
            self.hosts[host].alone_until = self.now;
        }
        self.hosts[host].members = Some(others.clone());
        self.hosts[host].members_at = self.now;
        self.feed_members(host, &others);
        let incarnation = self.hosts[host].incarnation;
        for gone in before.iter().filter(|other| !others.contains(other)) {
            self.network.link_mut(host, *gone).close();
            self.break_stream(*gone, host);
        }
        for to in others.into_iter().filter(|other| !before.contains(other)) {
            self.later_at_host(MILLI, host, AtHost::Dial { incarnation, to });
        }
        self.oracle.disturbed(self.now);
        self.observe();
    }
}
