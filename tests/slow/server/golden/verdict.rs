//! Decides whether the response to a case is correct.

use super::{compare::Differences, deviations::Deviation, errors::Case};

/// Returns the error if the response to a case is wrong.
pub fn judge(case: &Case, differences: &Differences, deviations: &[Deviation]) -> Option<String> {
    let id = &case.id;
    let (ours, report) = (differences.ours(), differences.report());
    match deviations.iter().find(|it| it.id == id) {
        None if differences.is_empty() => None,
        None => Some(format!(
            "  {id} has another response than recorded:{report}\n      ours: {ours}"
        )),
        Some(_) if differences.is_empty() => Some(format!(
            "  {id} is in the list of deviations, but has the recorded response"
        )),
        Some(listed) if listed.ours != ours => Some(format!(
            "  {id} differs from its entry in the list of deviations ({}):{report}\n      listed \
             {}\n      ours: {ours}",
            listed.why, listed.ours
        )),
        Some(_) => None,
    }
}
