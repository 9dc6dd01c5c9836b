//! Checks the rules in `formation.rs` with `stateright`.
//!
//! All machines begin dead. In any order, each may start empty, with its old directory, with a copy
//! of another one, or recovered. Empty nodes found and join groups, users write to a new group, and
//! one node may die again. After each step, all members compare their groups.

use stateright::{Checker, Model, Property};

use crate::raft::supervisor::formation::{
    Caller, Decision, EmptyNode, ForeignNode, GroupFacts, SeedState, may_act_as_member, must_yield,
    successor_id,
};

const ADDRESSES: [&str; 6] = ["n0", "n1", "n2", "n3", "n4", "n5"];
/// The first three machines have each other in `peers`.
const PEERS: Machines = 0b111;
/// The other machines have `join`, which does not name the founder.
const JOIN: Machines = 0b010;
/// A recovered group has the number of its first machine. These are the two other groups.
const ORIGINAL: usize = 6;
const FOUNDED: usize = 7;
/// The generation in this id wraps around at a recovery.
const ORIGINAL_ID: u128 = u128::MAX;
const MAX_RECOVERIES: usize = 2;

const NEVER_STOPS: &str = "a group with a quorum and users' data never stops";
const PREDECESSOR_YIELDS: &str = "a predecessor without a quorum yields, but not to a rehearsal";
const NO_FOUNDING: &str = "empty nodes in contact with data found no group";

/// A set of machines, with one bit for each.
type Machines = u8;

fn has(set: Machines, machine: usize) -> bool {
    set & (1 << machine) != 0
}

fn each(set: Machines) -> impl Iterator<Item = usize> {
    (0..ADDRESSES.len()).filter(move |machine| has(set, *machine))
}

fn seeds(machine: usize) -> Machines {
    if has(PEERS, machine) { PEERS } else { JOIN }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    empty: Machines,
    /// They have data, but Raft does not run there.
    fenced: Machines,
    killed: Machines,
    /// For each group: its running members, the addresses of all members, and those of its voters.
    running: [Machines; 8],
    members: [Machines; 8],
    voters: [Machines; 8],
    is_founded_used: bool,
    /// For each machine: the foreign nodes with [`ForeignNode::has_coexisted`].
    coexisted: [Machines; 6],
    yielding: Machines,
    has_founded_beside_data: bool,
    has_stolen_member: bool,
}

impl World {
    fn group_of(&self, machine: usize) -> Option<usize> {
        self.running
            .iter()
            .position(|running| has(*running, machine))
    }

    fn in_groups(&self) -> Machines {
        self.running.iter().fold(0, |all, running| all | running)
    }

    fn facts(&self, group: usize) -> GroupFacts {
        let voters = self.voters[group];
        GroupFacts {
            id: match group {
                ORIGINAL => ORIGINAL_ID,
                FOUNDED => 1,
                _ => successor_id(ORIGINAL_ID, group as u128),
            },
            has_quorum: (self.running[group] & voters).count_ones() * 2 > voters.count_ones(),
            has_user_data: group != FOUNDED || self.is_founded_used,
        }
    }

    fn invites(&self, machine: usize) -> bool {
        has(self.running[machine], machine) && self.voters[machine].count_ones() == 1
    }

    /// The addresses to which a machine introduces itself.
    fn calls(&self, machine: usize) -> Machines {
        let Some(group) = self.group_of(machine) else {
            return 0;
        };
        let invited = if self.invites(machine) {
            self.members[ORIGINAL]
        } else {
            0
        };
        self.members[group] | seeds(machine) | invited
    }

    /// The members that call any of the machines in `called`.
    fn callers_of(&self, called: Machines) -> Machines {
        each(self.in_groups())
            .filter(|machine| self.calls(*machine) & called != 0)
            .fold(0, |all, machine| all | (1 << machine))
    }

    /// The nodes of other groups with which a member of `group` is in contact.
    fn foreign_nodes(&self, machine: usize, group: usize) -> Machines {
        let own = self.running[group];
        (self.calls(machine) | self.callers_of(own)) & self.in_groups() & !own
    }

    fn add_member(&mut self, group: usize, machines: Machines, voters: Machines) {
        self.empty &= !machines;
        self.running[group] |= machines;
        self.members[group] |= machines;
        self.voters[group] |= voters;
    }

    fn predecessor_yields(&self) -> bool {
        if self.facts(ORIGINAL).has_quorum {
            return true;
        }
        each(self.running[ORIGINAL]).all(|machine| {
            let foreign_nodes = self.foreign_nodes(machine, ORIGINAL);
            let rehearsals = self.coexisted[machine] & !self.members[ORIGINAL];
            let recovered = foreign_nodes & !self.running[FOUNDED] & !rehearsals;
            if has(self.yielding, machine) {
                foreign_nodes & !rehearsals != 0
            } else {
                recovered == 0
            }
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    StartEmpty(usize),
    StartOld(usize),
    StartCopy(usize),
    StartRecovered(usize),
    Decide(usize),
    Kill(usize),
    Write,
}

#[derive(Clone, Copy, PartialEq)]
enum Rules {
    Product,
    /// The control: a group needs most of the configured addresses, and callers go unnoticed.
    CountAddresses,
}

struct Formation {
    machines: Machines,
    rules: Rules,
    peers: Vec<String>,
}

impl Formation {
    fn new(count: usize, rules: Rules) -> Self {
        Self {
            machines: (1 << count) - 1,
            rules,
            peers: each(PEERS).map(|peer| ADDRESSES[peer].to_owned()).collect(),
        }
    }

    /// What an empty machine finds at its seeds, and who has called it or them.
    fn view(&self, world: &World, machine: usize) -> EmptyNode<'_> {
        let mut node = EmptyNode {
            address: ADDRESSES[machine],
            initial_members: if has(PEERS, machine) {
                &self.peers
            } else {
                &[]
            },
            seeds: Vec::new(),
            callers: Vec::new(),
        };
        for seed in each(seeds(machine) & !(1 << machine)) {
            let state = match world.group_of(seed) {
                Some(group) => SeedState::Member {
                    group: world.facts(group),
                    lists_this_node: has(world.members[group], machine),
                },
                None if has(world.empty, seed) => SeedState::Empty(&self.peers),
                None if has(world.fenced, seed) => SeedState::Stopped,
                None => SeedState::Silent("dead"),
            };
            node.seeds.push((ADDRESSES[seed], state));
        }

        if self.rules == Rules::Product {
            for caller in each(world.callers_of((seeds(machine) & world.empty) | (1 << machine))) {
                node.callers.push(Caller {
                    address: ADDRESSES[caller],
                    invites: world.invites(caller) && has(world.calls(caller), machine),
                });
            }
        }
        node
    }

    /// Lets an empty machine act. `None` if it waits, or its request fails.
    fn decide(&self, world: &mut World, machine: usize) -> Option<()> {
        match self.view(world, machine).decide().ok()? {
            Decision::Found => {
                world.has_founded_beside_data =
                    world.callers_of(PEERS) != 0 || world.empty & PEERS != PEERS;
                world.add_member(FOUNDED, PEERS, PEERS);
            }
            Decision::Join(at) => {
                let group = world.group_of(ADDRESSES.iter().position(|address| *address == at)?)?;
                if !world.facts(group).has_quorum {
                    return None;
                }
                world.has_stolen_member |= group != ORIGINAL
                    && world.facts(ORIGINAL).has_quorum
                    && has(world.voters[ORIGINAL] & PEERS, machine);
                world.add_member(group, 1 << machine, (1 << machine) & PEERS);
            }
        }
        Some(())
    }

    /// Lets each member decide whether it yields.
    fn compare_groups(&self, world: &mut World) {
        let coexisted = std::mem::take(&mut world.coexisted);
        world.yielding = 0;
        for machine in each(world.in_groups()) {
            let group = world.group_of(machine).expect("a member");
            let own = world.facts(group);
            let foreign_nodes = world.foreign_nodes(machine, group);

            let mut yields = false;
            for other in each(foreign_nodes) {
                let before = ForeignNode {
                    group: world.facts(world.group_of(other).expect("a member")),
                    replaces_member: has(world.members[group], other),
                    has_coexisted: has(coexisted[machine], other),
                };
                let now =
                    ForeignNode::observed(Some(before), own, before.group, before.replaces_member);
                world.coexisted[machine] |= u8::from(now.has_coexisted) << other;
                yields |= must_yield(own, now);
            }

            if self.rules == Rules::CountAddresses {
                let configured = world.voters[group] | seeds(machine);
                let in_own_group = (world.voters[group] & !foreign_nodes).count_ones();
                yields =
                    foreign_nodes & configured != 0 && in_own_group * 2 <= configured.count_ones();
            }
            world.yielding |= u8::from(yields) << machine;
        }
    }
}

impl Model for Formation {
    type State = World;
    type Action = Action;

    /// The original group has the peers alone, has non-voters too, or has moved to other machines.
    fn init_states(&self) -> Vec<World> {
        let others = self.machines & !PEERS;
        let mut worlds = Vec::new();
        for (voters, members) in [(PEERS, PEERS), (PEERS, self.machines), (others, others)] {
            let mut world = World::default();
            world.voters[ORIGINAL] = voters;
            world.members[ORIGINAL] = members;
            worlds.push(world);
        }
        worlds
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        let started = world.in_groups() | world.empty | world.fenced | world.killed;
        let recoveries = world.members[..ORIGINAL]
            .iter()
            .filter(|members| **members != 0)
            .count();
        for machine in each(self.machines & !started) {
            actions.extend([Action::StartEmpty(machine), Action::StartCopy(machine)]);
            if has(world.members[ORIGINAL], machine) {
                actions.push(Action::StartOld(machine));
            }
            if recoveries < MAX_RECOVERIES {
                actions.push(Action::StartRecovered(machine));
            }
        }

        actions.extend(each(world.empty).map(Action::Decide));
        if world.killed == 0 {
            actions.extend(each(world.in_groups()).map(Action::Kill));
        }
        if world.running[FOUNDED] & !world.yielding != 0 {
            actions.push(Action::Write);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::StartEmpty(machine) => world.empty |= 1 << machine,
            Action::StartOld(machine) => world.running[ORIGINAL] |= 1 << machine,
            Action::StartCopy(machine) => {
                let members = world.members[ORIGINAL];
                let source = each(members & !(1 << machine)).next()?;
                let others = members.count_ones() as usize - 1;
                if may_act_as_member(ADDRESSES[source], ADDRESSES[machine], others) {
                    // That is a single node with a new address, and no second member.
                    assert_eq!(others, 0, "a copy acts as a member");
                    return None;
                }
                world.fenced |= 1 << machine;
            }
            Action::StartRecovered(machine) => {
                world.add_member(machine, 1 << machine, 1 << machine);
            }
            Action::Decide(machine) => self.decide(&mut world, machine)?,
            Action::Kill(machine) => {
                let group = world.group_of(machine)?;
                world.killed = 1 << machine;
                world.running[group] &= !world.killed;
            }
            Action::Write => world.is_founded_used = true,
        }
        self.compare_groups(&mut world);
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NEVER_STOPS, |_, world: &World| {
                each(world.yielding).all(|machine| {
                    let group = world.facts(world.group_of(machine).expect("a member"));
                    !(group.has_quorum && group.has_user_data)
                })
            }),
            Property::always(PREDECESSOR_YIELDS, |_, world: &World| {
                world.predecessor_yields()
            }),
            Property::always(NO_FOUNDING, |_, world: &World| {
                !world.has_founded_beside_data
            }),
            Property::always(
                "an emptied voter returns to its working group",
                |_, world: &World| !world.has_stolen_member,
            ),
            Property::always("not all members yield", |_, world: &World| {
                world.yielding == 0 || world.yielding != world.in_groups()
            }),
            Property::sometimes("an empty group yields", |_, world: &World| {
                world.running[FOUNDED] & world.yielding == PEERS
            }),
            Property::sometimes(
                "all voters join a recovered non-voter",
                |_, world: &World| world.running[3] & PEERS == PEERS,
            ),
        ]
    }
}

fn check(machines: usize) {
    let checker = Formation::new(machines, Rules::Product)
        .checker()
        .spawn_dfs()
        .join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn up_to_four_nodes_keep_all_promises() {
    check(4);
}

#[test]
#[ignore = "slow"]
fn up_to_six_nodes_keep_all_promises() {
    check(5);
    check(6);
}

#[test]
fn counting_addresses_breaks_each_promise() {
    let checker = Formation::new(4, Rules::CountAddresses)
        .checker()
        .spawn_dfs()
        .join();
    for promise in [NEVER_STOPS, PREDECESSOR_YIELDS, NO_FOUNDING] {
        checker.assert_any_discovery(promise);
    }
}

#[test]
fn an_old_node_yields_to_a_restored_group_and_to_one_that_was_recovered_twice() {
    let old = GroupFacts {
        id: ORIGINAL_ID,
        has_quorum: false,
        has_user_data: true,
    };
    let working = |id| GroupFacts {
        id,
        has_quorum: true,
        ..old
    };

    let twice = working(successor_id(successor_id(old.id, 1), 2));
    assert!(must_yield(
        old,
        ForeignNode::observed(None, old, twice, false)
    ));

    let restored = working(1);
    assert!(must_yield(
        old,
        ForeignNode::observed(None, old, restored, true)
    ));
    assert!(!must_yield(
        old,
        ForeignNode::observed(None, old, restored, false)
    ));

    // A stray node that was there before the quorum was lost has replaced nothing.
    let stray = ForeignNode::observed(None, working(old.id), restored, true);
    assert!(!must_yield(
        old,
        ForeignNode::observed(Some(stray), old, restored, true)
    ));
}
