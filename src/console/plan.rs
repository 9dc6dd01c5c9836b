//! Shows the plan that the API has made for some changes. `assets/forms.js` ties their requests to
//! that plan.

use askama::{Template, filters::HtmlSafe};
use roster_schema::{ChangePlan, PlanAction, PlannedChange, ServiceImpact, ValueKind, endpoints};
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

    /// For the script: the fingerprint of each step, and the requests that undo it.
    fn steps(&self) -> Value {
        let steps = self.plan.steps.iter();
        steps
            .map(|step| json!({"fingerprint": step.fingerprint, "undo": step.undo_steps}))
            .collect()
    }

    /// Whether the visitor must have seen the plan before it is applied.
    fn needs_review(&self) -> bool {
        !self.plan.warnings.is_empty()
            || self.plan.changes().any(|change| {
                change.kind == ValueKind::Config && change.action == PlanAction::Replace
            })
            || self
                .plan
                .changes()
                .any(|change| change.kind == ValueKind::Maintenance)
    }

    fn is_open(&self, change: &PlannedChange) -> bool {
        change.rejection_message.is_some()
            || change.skip_message.is_some()
            || change.action == PlanAction::Replace
            || (change.action == PlanAction::Create && !self.is_long)
    }

    fn badge(&self, change: &PlannedChange) -> Badge {
        match change.action {
            _ if change.rejection_message.is_some() => Badge::bad(self.frame.t("plan-rejected")),
            _ if change.skip_message.is_some() => Badge::weak(self.frame.t("plan-not-reverted")),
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
