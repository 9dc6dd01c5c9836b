//! Shows the plan that the API has made for some changes. `assets/forms.js` ties their requests to
//! that plan.
//!
//! Every form is planned before it is sent. The visitor must confirm a plan that replaces or
//! removes a value, unless the form shows that value, and says so with [`seen`].

use askama::{Template, filters::HtmlSafe};
use roster_auth::shown_values::flatten;
use roster_ops::plan::new_values;
use roster_schema::{
    ChangePlan, FieldChange, PlanAction, PlannedChange, ServiceImpact, StepPlan, ValueKind,
    endpoints,
};
use serde_json::{Value, json};

use crate::{
    frame::{Frame, Section},
    page_context::{PageContext, PageError, PageResult},
    widgets::{Badge, KeyFigure, Texts},
};

#[derive(Template)]
#[template(path = "plan.html")]
pub(super) struct PlanView<'a> {
    frame: Frame<'a>,
    plan: &'a ChangePlan,
    /// Whether there are too many changes to show the details of all.
    is_long: bool,
}

impl HtmlSafe for PlanView<'_> {}

impl<'a> PlanView<'a> {
    pub(super) fn new(context: &'a PageContext, plan: &'a ChangePlan) -> Self {
        Self {
            frame: context.frame(Section::None, context.t("preview")),
            plan,
            is_long: plan.changes().count().max(plan.steps.len()) > 2,
        }
    }

    /// For the script: the fingerprint of each step, the requests that undo it, and the values
    /// that the visitor has seen once it is made.
    fn steps(&self) -> Value {
        let describe = |step: &StepPlan| {
            json!({
                "fingerprint": step.fingerprint,
                "changedMeanwhile": step.changed_meanwhile,
                "undo": step.undo_steps,
                "newValues": new_values(&step.changes),
            })
        };
        self.plan.steps.iter().map(describe).collect()
    }

    /// Whether the visitor must have seen the plan before it is applied.
    fn needs_review(&self) -> bool {
        !self.plan.warnings.is_empty()
            || self.plan.steps.iter().any(replaces_unseen_value)
            || self
                .plan
                .changes()
                .any(|change| change.kind == ValueKind::Maintenance)
    }

    fn is_open(&self, change: &PlannedChange) -> bool {
        change.rejection_message.is_some()
            || change.skip_message.is_some()
            || change.syntax_error.is_some()
            || change.action == PlanAction::Replace
            || (change.action == PlanAction::Create && !self.is_long)
    }

    fn badge(&self, change: &PlannedChange) -> Badge {
        match change.action {
            _ if change.rejection_message.is_some() => Badge::bad(self.frame.t("plan-rejected")),
            _ if change.skip_message.is_some() => Badge::weak(self.frame.t("plan-not-reverted")),
            _ if change.syntax_error.is_some() => Badge::bad(self.frame.t("plan-invalid")),
            PlanAction::Create => Badge::good(self.frame.t("plan-create")),
            PlanAction::Replace => Badge::weak(self.frame.t("plan-replace")),
            PlanAction::Remove => Badge::bad(self.frame.t("plan-remove")),
            PlanAction::Keep => Badge::idle(self.frame.t("plan-keep")),
            PlanAction::Skip => Badge::idle(self.frame.t("plan-skip")),
        }
    }

    fn figures(&self, impact: &ServiceImpact) -> Vec<KeyFigure> {
        let mut figures = vec![
            KeyFigure::new(self.frame.t("ready-before"), impact.available_before, ""),
            KeyFigure::new(self.frame.t("ready-after"), impact.available_after, ""),
        ];
        if let Some(subscribers) = &impact.affected_subscribers {
            let count = subscribers.count as usize;
            figures.push(KeyFigure::new(self.frame.t("subscribers"), count, ""));
        }
        figures
    }
}

/// The attribute `data-seen` of a form that shows these values. They are named as in a plan.
pub(super) fn seen(values: &Value) -> String {
    json!(flatten(values)).to_string()
}

/// Whether a step removes a value, or replaces one that its form does not show.
fn replaces_unseen_value(step: &StepPlan) -> bool {
    let is_as_seen = step.changed_meanwhile == Some(false);
    step.changes.iter().any(|change| match change.action {
        PlanAction::Remove => true,
        PlanAction::Replace => !is_as_seen || change.fields.iter().any(FieldChange::is_secret),
        PlanAction::Create | PlanAction::Keep | PlanAction::Skip => false,
    })
}

/// Fails with the rejection of a step, for a dialog that would have nothing to confirm.
pub(super) fn unless_rejected(plan: ChangePlan) -> Result<ChangePlan, PageError> {
    match plan.steps.iter().find_map(|step| step.rejection.clone()) {
        Some(rejection) => Err(PageError::Api(rejection)),
        None => Ok(plan),
    }
}

/// `POST /console/plan`, with the body of `/roster/v1/plans`: the plan as a part of a page.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let plan = context.forward(endpoints::PLAN_CHANGES).await?;
    Ok(PlanView::new(context, &plan).render()?)
}
