//! Shortens a failing plan by removing actions while it still fails.

use crate::{
    plan::{Action, Plan},
    run,
};

/// The largest number of plans to try.
const TRIES: usize = 120;

/// A shorter plan that violates the same property, with its failure.
pub fn shrink(plan: &Plan, failure: &str) -> (Plan, String) {
    let mut best = (plan.clone(), failure.to_owned());
    let mut tries = 0;
    let mut part = plan.actions.len().div_ceil(2);
    while part > 0 {
        let mut from = 0;
        while from < best.0.actions.len() && tries < TRIES {
            tries += 1;
            let shorter = best.0.with(without(&best.0.actions, from, part));
            match run::run(&shorter)
                .failure
                .filter(|now| property(now) == property(failure))
            {
                Some(failure) => best = (shorter, failure),
                None => from += part,
            }
        }
        part = if part == 1 { 0 } else { part.div_ceil(2) };
    }
    best
}

fn property(failure: &str) -> &str {
    failure.split(',').next().unwrap_or(failure)
}

fn without(actions: &[Action], from: usize, length: usize) -> Vec<Action> {
    let outside = |(index, _): &(usize, &Action)| *index < from || *index >= from + length;
    actions
        .iter()
        .enumerate()
        .filter(outside)
        .map(|(_, action)| action.clone())
        .collect()
}
