//! The confirmation page for changes of instances, with their effect.

use askama::Template;
use roster_schema::{
    DependencyEntry, InstanceDetail, InstancePage, InstancePageParams, ServiceName, ServiceParams,
    SubscriberList, SubscriberListParams, endpoints,
};
use serde_json::json;

use crate::{
    dependencies,
    frame::{Frame, Section},
    links,
    page_context::{PageContext, PageError, PageResult},
    plan::seen,
    service::{detailed_state, instance_key},
    widgets::{Label, Texts},
};

/// The most instances that are changed at once.
const MAX_INSTANCES: usize = 100;
/// The most instances that the API returns. More than those may have a part of their address in
/// common.
const MAX_PAGE_SIZE: usize = 1_000;

/// A change of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InstanceAction {
    Enable,
    Disable,
    Drain,
    Weight,
    Metadata,
    /// Only for persistent instances. The client of another one would register it again.
    Remove,
}

impl InstanceAction {
    /// Parses the parameter `action`. An unknown name means `Disable`.
    fn parse(name: &str) -> Self {
        match name {
            "enable" => Self::Enable,
            "drain" => Self::Drain,
            "weight" => Self::Weight,
            "metadata" => Self::Metadata,
            "remove" => Self::Remove,
            _ => Self::Disable,
        }
    }

    fn title(self, context: &PageContext) -> Label {
        match self {
            Self::Enable => context.t("enable"),
            Self::Disable => context.t("disable"),
            Self::Drain => context.t("drain"),
            Self::Remove => context.t("remove"),
            Self::Weight => context.t("change-weight"),
            Self::Metadata => context.t("edit-metadata"),
        }
    }
}

#[derive(Template)]
#[template(path = "changes.html")]
struct ChangesPage<'a> {
    frame: Frame<'a>,
    service: &'a ServiceName,
    change: InstanceAction,
    chosen: Vec<InstanceDetail>,
    readers: SubscriberList,
    callers: Vec<DependencyEntry>,
    has_hidden_dependencies: bool,
}

/// What the row of an instance shows.
fn seen_instance(detail: &InstanceDetail) -> String {
    seen(&json!({
        "weight": detail.instance.weight,
        "enabled": detail.instance.enabled,
        "drained": detail.drained.then_some(true),
        "metadata": detail.instance.metadata,
    }))
}

/// Reads the instances that the URL names.
async fn read_chosen(
    context: &PageContext,
    service: &ServiceName,
) -> Result<InstancePage, PageError> {
    // A key is the address and the cluster, such as `10.0.0.1:8080/DEFAULT`.
    let keys: Vec<&str> = context.all("instance").take(MAX_INSTANCES).collect();
    let mut addresses = Vec::new();
    for key in &keys {
        let (address, _cluster) = key.rsplit_once('/').unwrap_or((key, ""));
        addresses.push(address);
    }

    let params = InstancePageParams {
        service: service.reference(),
        address: addresses.join(",").into(),
        limit: MAX_PAGE_SIZE.into(),
        ..Default::default()
    };
    let mut page = context.ask(endpoints::LIST_ALL_INSTANCES, &params).await?;

    // The API matches parts of addresses, in any cluster.
    page.instances
        .retain(|detail| keys.contains(&instance_key(&detail.instance).as_str()));
    Ok(page)
}

/// `GET /console/service/change?namespace=&group=&service=&action=&instance=&instance=…`: asks the
/// visitor to confirm a change, and shows who calls the service. The browser adds the plan.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let service = context.service();
    let change = InstanceAction::parse(context.param("action"));
    if !context.may_change(&service) {
        return Err(PageError::Forbidden);
    }

    let params = ServiceParams {
        service: service.reference(),
    };
    let subscriber_params = SubscriberListParams {
        service: service.reference(),
        ..Default::default()
    };
    let (chosen, subscribers, dependencies) = tokio::join!(
        read_chosen(context, &service),
        context.ask(endpoints::LIST_SUBSCRIBERS, &subscriber_params),
        context.ask(endpoints::LIST_DEPENDENCIES, &params),
    );
    let chosen = chosen?;
    let subscribers = subscribers?;
    let dependencies = dependencies?;

    let page = ChangesPage {
        frame: context.frame(Section::Services, change.title(context)),
        service: &service,
        change,
        chosen: chosen.instances,
        readers: subscribers,
        callers: dependencies.callers,
        has_hidden_dependencies: dependencies.filtered_by_permissions,
    };
    Ok(page.render()?)
}
