//! What several pages need to know about incidents.

use std::collections::BTreeSet;

use roster_schema::{ErrorCode, IncidentList, LossParams, ServiceName, Severity, endpoints};

use crate::page_context::{PageContext, PageError, none_if};

/// The incidents in the namespace of the page. `None` if the flight recorder is off.
pub(super) async fn read_incidents(
    context: &PageContext,
) -> Result<Option<IncidentList>, PageError> {
    let params = LossParams {
        namespace: context.namespace().into(),
    };
    none_if(
        ErrorCode::RecorderOff,
        context.ask(endpoints::LIST_LOSSES, &params).await,
    )
}

/// The services whose instances were deregistered, and that nobody calls. No page shows them red.
pub(super) fn harmless_losses(list: Option<&IncidentList>) -> BTreeSet<ServiceName> {
    list.into_iter()
        .flat_map(|list| &list.incidents)
        .filter(|incident| incident.severity == Severity::Info)
        .flat_map(|incident| &incident.services)
        .map(|affected| affected.service.clone())
        .collect()
}
