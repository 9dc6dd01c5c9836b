//! Checks the handover of a client between three real nodes exhaustively, with the model checker
//! `stateright`.
//!
//! A case has some threads of steps. The checker tries all their interleavings with all orders in
//! which messages with publications arrive, also orders that TCP would not allow. A lost message is
//! one that arrives last. What nodes learn from heartbeats is a step of its own, so it comes at any
//! moment too. No lease ends, and no digests are compared.

mod cases;
mod histories;

use histories::{Histories, HistoryNo, StepNo};
use parking_lot::Mutex;
use stateright::{Checker, Model, Property};

use crate::deliberate_bug::DeliberateBug;

/// Three nodes, and the next incarnation of the first one.
const PROCESSES: usize = 4;

struct Handover {
    histories: Mutex<Histories>,
    threads: Vec<Vec<StepNo>>,
    /// The processes that serve to the end, and the revision that they must show then.
    survivors: Vec<usize>,
    last_revision: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    processes: [HistoryNo; PROCESSES],
    /// How many steps of each thread are done.
    done: Vec<usize>,
    /// The arrivals of all messages that are on their way, sorted.
    in_flight: Vec<StepNo>,
}

impl Handover {
    fn enabled<'a>(&'a self, state: &'a State) -> impl Iterator<Item = StepNo> + 'a {
        let next = self
            .threads
            .iter()
            .zip(&state.done)
            .filter_map(|(thread, done)| thread.get(*done));
        next.chain(&state.in_flight).copied()
    }

    /// Whether something holds for all survivors, given the revision that each shows and the
    /// highest that it has shown.
    fn all_show(&self, state: &State, holds: impl Fn(Option<u32>, Option<u32>) -> bool) -> bool {
        let histories = self.histories.lock();
        let mut all = self
            .survivors
            .iter()
            .map(|process| histories.get(state.processes[*process]));
        all.all(|history| holds(history.shown, history.highest))
    }

    /// The first broken property with the steps that lead there.
    fn violation(self, bug: Option<DeliberateBug>) -> Option<String> {
        self.histories.lock().bug = bug;
        let checker = self
            .checker()
            .finish_when(stateright::HasDiscoveries::Any)
            .spawn_dfs()
            .join();
        println!("{} states", checker.unique_state_count());
        let (property, path) = checker.discoveries().into_iter().next()?;
        let histories = checker.model().histories.lock();
        let steps: Vec<String> = path
            .into_actions()
            .into_iter()
            .map(|step| format!("{:?}", histories.step(step)))
            .collect();
        Some(format!("{property}:\n{}", steps.join("\n")))
    }
}

impl Model for Handover {
    type State = State;
    type Action = StepNo;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            processes: self.histories.lock().initial,
            done: vec![0; self.threads.len()],
            in_flight: Vec::new(),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<StepNo>) {
        actions.extend(self.enabled(state));
    }

    fn next_state(&self, state: &State, step: StepNo) -> Option<State> {
        let (mut state, mut histories) = (state.clone(), self.histories.lock());
        for (thread, done) in self.threads.iter().zip(&mut state.done) {
            *done += usize::from(thread.get(*done) == Some(&step));
        }
        let process = &mut state.processes[histories.step(step).process];
        *process = histories.after(*process, step);
        state.in_flight.retain(|other| *other != step);
        state.in_flight.extend(&histories.get(*process).sent);
        state.in_flight.sort_unstable();
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("nothing-vanishes", |model, state| {
                model.all_show(state, |shown, _| shown.is_some())
            }),
            Property::<Self>::always("never-back", |model, state| {
                model.all_show(state, |shown, highest| shown.is_none() || shown == highest)
            }),
            Property::<Self>::always("one-view", |model, state| {
                model.enabled(state).next().is_some()
                    || model.all_show(state, |shown, _| shown == Some(model.last_revision))
            }),
        ]
    }
}
