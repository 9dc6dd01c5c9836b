//! The states of real nodes, as numbers that a model checker can copy and compare.
//!
//! A node is a pure function of its inputs. So its state is the list of its steps, and a new node
//! that repeats them has that state.

use std::collections::{HashMap, VecDeque};

use compact_str::{CompactString, format_compact};
use roster_engine::{
    membership::MemberSettings,
    node::{Input, Membership, Node, NodeSettings, Output},
};
use roster_model::{Incarnation, Millis, NodeId, Now, Tick};
use roster_wire::peer::Message;

use super::PROCESSES;
use crate::{
    deliberate_bug::{DeliberateBug, SentStates},
    service,
};

pub type StepNo = usize;
pub type HistoryNo = usize;

const EPOCH: Millis = 1_700_000_000_000;
/// The second incarnation of node 0.
pub const RESTARTED: usize = 3;

/// Inputs that one process handles together.
#[derive(Clone, Debug)]
pub struct Step {
    pub process: usize,
    /// The clock of the process advances to this tick, unless it is later already.
    pub at: Millis,
    pub inputs: Vec<Input>,
}

/// A process after some steps.
#[derive(Default)]
pub struct History {
    steps: Vec<StepNo>,
    /// The arrivals of the messages that the last step sent.
    pub sent: Vec<StepNo>,
    /// The revision of the instance that it shows, and the highest that it has shown.
    pub shown: Option<u32>,
    pub highest: Option<u32>,
}

#[derive(Default)]
pub struct Histories {
    steps: Vec<Step>,
    /// Equal messages are one step, whichever history sent them.
    step_numbers: HashMap<String, StepNo>,
    all: Vec<History>,
    next: HashMap<(HistoryNo, StepNo), HistoryNo>,
    /// Where the check begins.
    pub initial: [HistoryNo; PROCESSES],
    /// The processes that get messages during the check. `None` before it begins.
    pub receivers: Option<Vec<usize>>,
    pub bug: Option<DeliberateBug>,
}

fn address(process: usize) -> CompactString {
    format_compact!("n{}:8848", process % RESTARTED)
}

fn incarnation(process: usize) -> Incarnation {
    Incarnation {
        node: NodeId((process % RESTARTED) as u128),
        since: now(process, 0).wall,
    }
}

/// From tick 1,000 on, the wall clocks are wrong in the worst way: a client only moves to nodes
/// that are behind.
fn now(process: usize, tick: Millis) -> Now {
    let jump = if tick > 1_000 {
        [120_000, 60_000, 0, 0][process]
    } else {
        0
    };
    Now {
        tick: Tick(tick),
        wall: EPOCH + process as u64 + tick + jump,
    }
}

/// A process has opened a stream to another one.
pub fn link(process: usize, to: usize) -> Step {
    Step {
        process,
        at: 0,
        inputs: vec![Input::Linked {
            address: address(to),
            peer: incarnation(to),
        }],
    }
}

fn start(process: usize) -> Node {
    let peers = vec![address(process + 1), address(process + 2)];
    let membership = Membership {
        this: incarnation(process).node,
        address: address(process),
        peers,
        joins: false,
    };
    let member = MemberSettings {
        sync_window: 0,
        ..MemberSettings::DEFAULT
    };
    Node::new(
        NodeSettings {
            member,
            ..NodeSettings::DEFAULT
        },
        membership,
        now(process, 0),
        0,
    )
}

impl Histories {
    /// A cluster that has served for a second since these steps, and has no message on its way.
    pub fn settled(steps: Vec<Step>) -> Self {
        let mut histories = Self {
            all: vec![History::default()],
            ..Self::default()
        };
        let links =
            (0..3).flat_map(|from| [link(from, (from + 1) % 3), link(from, (from + 2) % 3)]);
        let ticks = (0..3).map(|process| Step {
            process,
            at: 1_000,
            inputs: Vec::new(),
        });
        for together in [links.collect(), steps, ticks.collect()] {
            let mut due: VecDeque<StepNo> = together
                .into_iter()
                .map(|step| histories.number(step))
                .collect();
            while let Some(step) = due.pop_front() {
                let process = histories.step(step).process;
                histories.initial[process] = histories.after(histories.initial[process], step);
                due.extend(&histories.get(histories.initial[process]).sent);
            }
        }
        histories
    }

    pub fn number(&mut self, step: Step) -> StepNo {
        *self
            .step_numbers
            .entry(format!("{step:?}"))
            .or_insert_with(|| {
                self.steps.push(step);
                self.steps.len() - 1
            })
    }

    pub fn step(&self, step: StepNo) -> &Step {
        &self.steps[step]
    }

    pub fn get(&self, history: HistoryNo) -> &History {
        &self.all[history]
    }

    /// The history with one more step.
    pub fn after(&mut self, before: HistoryNo, step: StepNo) -> HistoryNo {
        if let Some(known) = self.next.get(&(before, step)) {
            return *known;
        }
        let (process, steps) = (
            self.steps[step].process,
            [&self.all[before].steps[..], &[step]].concat(),
        );
        let (node, outputs) = self.replay(process, &steps);
        node.assert_invariants();
        let view = node.reader().views().find(&service(0));
        let shown = view.map(|service| service.view()).and_then(|view| {
            view.visible()
                .next()
                .map(|(_, instance)| instance.weight as u32)
        });
        let sent = outputs
            .into_iter()
            .filter_map(|output| self.arrival(&node, process, output))
            .collect();
        self.all.push(History {
            steps,
            sent,
            shown,
            highest: shown.max(self.all[before].highest),
        });
        self.next.insert((before, step), self.all.len() - 1);
        self.all.len() - 1
    }

    /// A node after these steps, and the outputs of the last one.
    fn replay(&self, process: usize, steps: &[StepNo]) -> (Node, Vec<Output>) {
        let (mut node, mut tick, mut outputs) = (start(process), 0, Vec::new());
        for Step { at, inputs, .. } in steps.iter().map(|step| &self.steps[*step]) {
            tick = tick.max(*at);
            outputs.clear();
            for input in inputs {
                node.handle(now(process, tick), input.clone())
                    .expect("not rejected");
            }
            while node.next_deadline().is_some_and(|due| due <= Tick(tick)) {
                node.poll(now(process, tick), &mut outputs);
            }
        }
        (node, outputs)
    }

    fn arrival(&mut self, sender: &Node, from: usize, output: Output) -> Option<StepNo> {
        let Output::Peer { to, mut message } = output else {
            return None;
        };
        let receiver = sender.cluster().peer(to)?.incarnation?;
        let process = (0..PROCESSES).find(|process| incarnation(*process) == receiver)?;
        if self
            .receivers
            .as_ref()
            .is_some_and(|all| !all.contains(&process) || !matches!(message, Message::Sync { .. }))
        {
            return None;
        }
        if let Some(bug) = self.bug {
            message = bug.carry(message, &mut SentStates::new())?;
        }
        let inputs = vec![Input::Peer {
            address: address(from),
            from: incarnation(from),
            message,
        }];
        Some(self.number(Step {
            process,
            at: 0,
            inputs,
        }))
    }
}
