//! Compares this binary with another one. The binaries alternate, so that both see the same noise
//! of the machine. Each figure is the median of the rounds.

use std::path::Path;

use anyhow::{Context, Result};
use clap::ValueEnum;
use roster_process::this_program;

use crate::report::RunResult;

/// The values of each figure in all rounds, in the order in which the figures are printed.
#[derive(Default)]
pub(crate) struct Samples(Vec<(String, Vec<f64>)>);

impl Samples {
    /// Records the value of the figure `name` in this round.
    pub(crate) fn add(&mut self, name: String, value: f64) {
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, values)) => values.push(value),
            None => self.0.push((name, vec![value])),
        }
    }

    fn into_medians(self, binary: &Path) -> RunResult {
        let mut result = RunResult::empty(&binary.display().to_string());
        for (name, mut values) in self.0 {
            values.sort_by(f64::total_cmp);
            let median = values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]);
            result.figure(&name, median);
        }
        result
    }
}

/// Calls `measure` for each round, scenario and binary. An empty `only` selects all scenarios.
/// Returns the medians of `baseline`, and then the medians of this binary.
pub(crate) async fn alternate<S: ValueEnum + Copy>(
    baseline: &Path,
    rounds: u32,
    only: &[S],
    measure: impl AsyncFn(&Path, S, &mut Samples) -> Result<()>,
) -> Result<Vec<RunResult>> {
    let scenarios = match only {
        [] => S::value_variants(),
        only => only,
    };
    let mut binaries =
        [baseline.to_owned(), this_program()?].map(|binary| (binary, Samples::default()));

    for round in 0..rounds {
        let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
        for &scenario in scenarios {
            for index in order {
                let (binary, samples) = &mut binaries[index];
                let measured = measure(binary, scenario, samples).await;
                measured.with_context(|| format!("measuring {}", binary.display()))?;
            }
        }
    }

    let medians = binaries.map(|(binary, samples)| samples.into_medians(&binary));
    Ok(medians.into())
}
