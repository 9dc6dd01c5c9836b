//! The config API. All versions share the operations in `ops/configs`, and differ in names and
//! envelopes.
//!
//! This file has the routes, and reads the parameters that name a config. `json.rs` has the forms
//! of a config in responses. The v1 API has several operations at one path, and chooses among them
//! by parameters such as `export=true`.

mod batch;
mod gray;
mod history;
mod json;
mod listen;
mod read;
mod write;

use std::time::Duration;

use axum::http::HeaderName;
use roster_auth::Authorized;
use roster_model::{
    ChangedBy, ConfigKey, Recipient,
    limits::{BATCH_TIMEOUT, CONFIG_BODY_BYTES, MEDIUM_BODY_BYTES},
};

use super::prelude::*;

/// Gives a route the longer timeout and the larger body limit that config contents and batches
/// need.
const fn large(route: Route) -> Route {
    Route {
        timeout: BATCH_TIMEOUT,
        body_bytes: CONFIG_BODY_BYTES,
        ..route
    }
}

/// The first route of an operation is the one whose response the audit log shows.
pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/cs/configs", V1, &read::GET_V1),
    large(Route::nacos(Post, "/v1/cs/configs", V1, &write::PUBLISH_V1)),
    large(Route::nacos(
        Delete,
        "/v1/cs/configs",
        V1,
        &write::REMOVE_V1,
    )),
    Route::nacos(Get, "/v1/cs/configs/catalog", V1, &read::CATALOG),
    Route {
        timeout: listen::LONGEST_POLL.saturating_add(Duration::from_secs(5)),
        body_bytes: MEDIUM_BODY_BYTES,
        ..Route::nacos(Post, "/v1/cs/configs/listener", V1, &listen::POLL)
    },
    Route::nacos(Get, "/v1/cs/configs/listener", V1, &listen::OF_CONFIG),
    Route::nacos(Get, "/v1/cs/listener", V1, &listen::AT_ADDRESS),
    Route::nacos(Get, "/v1/cs/history", V1, &history::LIST_OR_ENTRY),
    Route::nacos(Get, "/v1/cs/history/previous", V1, &history::PREVIOUS),
    Route::nacos(Get, "/v1/cs/history/configs", V1, &read::NAMES),
    Route::nacos(Get, "/v2/cs/config", V2, &read::CONTENT),
    large(Route::nacos(Post, "/v2/cs/config", V2, &write::PUBLISH)),
    Route::nacos(Delete, "/v2/cs/config", V2, &write::REMOVE),
    Route::nacos(Get, "/v2/cs/config/searchDetail", V2, &read::SEARCH),
    Route::nacos(Get, "/v2/cs/history", V2, &history::ENTRY),
    Route::nacos(Get, "/v2/cs/history/detail", V2, &history::BEFORE_AND_AFTER),
    Route::nacos(Get, "/v2/cs/history/list", V2, &history::LIST),
    Route::nacos(Get, "/v2/cs/history/previous", V2, &history::PREVIOUS),
    Route::nacos(Get, "/v2/cs/history/configs", V2, &read::NAMES),
    Route::nacos(Get, "/v3/admin/cs/config", V3, &read::DETAIL),
    large(Route::nacos(
        Post,
        "/v3/admin/cs/config",
        V3,
        &write::PUBLISH,
    )),
    Route::nacos(Delete, "/v3/admin/cs/config", V3, &write::REMOVE),
    Route::nacos(Put, "/v3/admin/cs/config/metadata", V3, &write::DESCRIBE),
    Route::nacos(Get, "/v3/admin/cs/config/list", V3, &read::SEARCH),
    Route::nacos(Get, "/v3/admin/cs/config/beta", V3, &read::BETA),
    Route::nacos(Delete, "/v3/admin/cs/config/beta", V3, &write::STOP_BETA),
    large(Route::nacos(
        Post,
        "/v3/admin/cs/config/gray",
        V3,
        &gray::PUBLISH,
    )),
    Route::nacos(Get, "/v3/admin/cs/config/gray", V3, &gray::GET),
    Route::nacos(Delete, "/v3/admin/cs/config/gray", V3, &gray::STOP),
    Route::nacos(Get, "/v3/admin/cs/config/listener", V3, &listen::OF_CONFIG),
    Route::nacos(Get, "/v3/admin/cs/listener", V3, &listen::AT_ADDRESS),
    large(Route::nacos(
        Delete,
        "/v3/admin/cs/config/batch",
        V3,
        &batch::REMOVE,
    )),
    large(Route::nacos(
        Get,
        "/v3/admin/cs/config/export",
        V3,
        &batch::EXPORT,
    )),
    large(Route::nacos(
        Post,
        "/v3/admin/cs/config/import",
        V3,
        &batch::IMPORT,
    )),
    large(Route::nacos(
        Post,
        "/v3/admin/cs/config/clone",
        V3,
        &batch::CLONE,
    )),
    Route::nacos(Get, "/v3/admin/cs/history", V3, &history::ENTRY),
    Route::nacos(Get, "/v3/admin/cs/history/list", V3, &history::LIST),
    Route::nacos(Get, "/v3/admin/cs/history/previous", V3, &history::PREVIOUS),
    Route::nacos(Get, "/v3/admin/cs/history/configs", V3, &read::NAMES),
    Route::nacos(Get, "/v3/client/cs/config", V3, &read::CONTENT),
    Route::nacos(Get, "/v3/console/cs/config", V3, &read::DETAIL_OR_NULL),
    large(Route::nacos(
        Post,
        "/v3/console/cs/config",
        V3,
        &write::PUBLISH,
    )),
    Route::nacos(Delete, "/v3/console/cs/config", V3, &write::REMOVE),
    Route::nacos(Get, "/v3/console/cs/config/list", V3, &read::SEARCH),
    Route::nacos(Get, "/v3/console/cs/config/searchDetail", V3, &read::SEARCH),
    Route::nacos(Get, "/v3/console/cs/config/beta", V3, &read::BETA_OR_NULL),
    Route::nacos(Delete, "/v3/console/cs/config/beta", V3, &write::STOP_BETA),
    Route::nacos(
        Get,
        "/v3/console/cs/config/listener",
        V3,
        &listen::OF_CONFIG,
    ),
    Route::nacos(
        Get,
        "/v3/console/cs/config/listener/ip",
        V3,
        &listen::AT_ADDRESS,
    ),
    large(Route::nacos(
        Delete,
        "/v3/console/cs/config/batchDelete",
        V3,
        &batch::REMOVE,
    )),
    large(Route::nacos(
        Get,
        "/v3/console/cs/config/export2",
        V3,
        &batch::EXPORT,
    )),
    large(Route::nacos(
        Post,
        "/v3/console/cs/config/import",
        V3,
        &batch::IMPORT,
    )),
    large(Route::nacos(
        Post,
        "/v3/console/cs/config/clone",
        V3,
        &batch::CLONE_IN_CONSOLE,
    )),
    Route::nacos(Get, "/v3/console/cs/history", V3, &history::ENTRY),
    Route::nacos(Get, "/v3/console/cs/history/list", V3, &history::LIST),
    Route::nacos(
        Get,
        "/v3/console/cs/history/previous",
        V3,
        &history::PREVIOUS,
    ),
    Route::nacos(Get, "/v3/console/cs/history/configs", V3, &read::NAMES),
];

/// The parts of the config API that Roster does not serve, each with its alternative.
const NOT_SERVED: [(&str, &str); 3] = [
    (
        "/cs/capacity",
        "Roster has no capacity API; limit a namespace with the setting `config_quota`",
    ),
    (
        "/cs/metrics",
        "Roster does not ask clients for their caches; `roster config listeners` shows which \
         content each client has",
    ),
    (
        "/cs/ops",
        "Roster has no Derby and no cache to dump; use `roster backup create`, `roster config \
         import` or the setting `log`",
    ),
];

/// What to use in place of a path of the config API that Roster does not serve. `None` for other
/// paths.
pub(super) fn alternative_to(path: &str) -> Option<&'static str> {
    let (_, alternative) = NOT_SERVED
        .into_iter()
        .find(|(part, _)| path.contains(part))?;
    Some(alternative)
}

const ID: Param = Param::text("dataId", "orders.yaml", "Name of the config.").required();
const GROUP: Param = param::GROUP.required().only(&[V3]);
const OLD_GROUP: Param = Param {
    name: "group",
    ..GROUP
}
.only(&[V1, V2]);
const NAMESPACE: Param = param::NAMESPACE.only(&[V2, V3]);
const TENANT: Param = Param {
    name: "tenant",
    ..NAMESPACE
}
.only(&[V1]);
const TAG: Param = Param::text(
    "tag",
    "",
    "Not the config, but its gray release for clients with this tag.",
);

const AUTHOR: Param =
    Param::text("srcUser", "ann", "Author of the change. Also `src_user`.").or_named("src_user");
const MESSAGE: Param = Param::text(
    "changeMessage",
    "",
    "Reason for the change, for the history.",
);

/// The parameters that name a config in each version, and then these.
macro_rules! with_key {
    ($($param:expr),* $(,)?) => {
        &[super::ID, super::GROUP, super::OLD_GROUP, super::NAMESPACE, super::TENANT, $($param),*]
    };
}
use with_key;

/// Parameters with which Nacos reads or changes something else than the config itself.
const MODES: [&str; 11] = [
    "tag",
    "beta",
    "betaIps",
    "grayName",
    "grayRuleExp",
    "grayMatchRuleExp",
    "import",
    "clone",
    "delType",
    "export",
    "exportV2",
];
/// Parameters that Nacos takes from headers. Both places work here.
const IN_HEADERS: [&str; 2] = ["betaIps", "casMd5"];

impl<'a> NacosCall<'a> {
    /// The trimmed value of a parameter that has these alternative `names`. Empty if it is missing.
    /// Fails if the request has two different values for it. The names in [`IN_HEADERS`] are also
    /// read from the headers.
    fn unambiguous_param(&self, names: &[&str]) -> Result<&'a str, NacosError> {
        let mut agreed = "";
        for name in names {
            for value in self.params.all(name) {
                agreed = Self::agree(name, agreed, value)?;
            }

            if !IN_HEADERS.contains(name) {
                continue;
            }
            for value in self.context.head.headers.get_all(*name) {
                let Ok(value) = value.to_str() else {
                    let text = format!("the header {name} is not ASCII");
                    return Err(NacosError::validation(text));
                };
                agreed = Self::agree(name, agreed, value)?;
            }
        }
        Ok(agreed)
    }

    /// Combines another value of the parameter `name` with the one so far. Blank values do not
    /// count.
    fn agree(name: &str, so_far: &'a str, value: &'a str) -> Result<&'a str, NacosError> {
        let value = value.trim();
        if value.is_empty() {
            return Ok(so_far);
        }
        if !so_far.is_empty() && so_far != value {
            let text = format!("the request has two different values for {name}");
            return Err(NacosError::validation(text));
        }
        Ok(value)
    }

    /// Whether the request sets `name`, one of the parameters that select another operation
    /// ([`MODES`]). Any value counts except an empty one and `false`. For `tag`, `false` counts
    /// too.
    fn has_mode(&self, name: &str) -> bool {
        !matches!(self.unambiguous_param(&[name]), Ok(""))
            && (name == TAG.name || self.unambiguous_param(&[name]) != Ok("false"))
    }

    /// Fails if the request sets a parameter that selects another operation ([`MODES`]), except
    /// those in `own`. Ignoring it could, for example, publish a gray release to all clients.
    fn reject_other_modes(&self, own: &[&str]) -> Result<(), NacosError> {
        // Most requests have no mode. One pass over their names shows that.
        let in_headers = self.context.head.headers.keys().map(HeaderName::as_str);
        let is_mode = |given: &str| MODES.iter().any(|mode| mode.eq_ignore_ascii_case(given));
        if !self.params.names().chain(in_headers).any(is_mode) {
            return Ok(());
        }

        match MODES
            .into_iter()
            .find(|name| !own.contains(name) && self.has_mode(name))
        {
            Some(name) if name.starts_with("gray") => Err(NacosError::disabled(&format!(
                "this operation has no `{name}`; nothing was changed. Gray releases with a name \
                 are at /v3/admin/cs/config/gray"
            ))),
            Some(name) => Err(NacosError::disabled(&format!(
                "this operation has no `{name}`; nothing was changed"
            ))),
            None => Ok(()),
        }
    }

    /// The parameter `namespaceId` or its old name `tenant`. Empty if both are missing. Fails if
    /// the request has two different values, because it is then unclear which namespace is meant.
    fn config_namespace(&self) -> Result<&'a str, NacosError> {
        self.unambiguous_param(&[NAMESPACE.name, TENANT.name])
    }

    /// The parameter `groupName` or its old name `group`. Empty if both are missing. Fails if the
    /// request has two different values, because it is then unclear which group is meant.
    fn config_group(&self) -> Result<&'a str, NacosError> {
        self.unambiguous_param(&[GROUP.name, OLD_GROUP.name])
    }

    /// Parses and authorizes the key of the config that the request is for. Rejects all [`MODES`]
    /// except `modes`.
    fn config_key(&self, modes: &[&str]) -> Result<Authorized<ConfigKey>, NacosError> {
        self.reject_other_modes(modes)?;
        let id = self.required(ID.name, "String")?;
        let group = self.config_group()?;
        if group.is_empty() && self.version != V1 {
            return Err(NacosError::Missing {
                name: if self.version == V3 { GROUP } else { OLD_GROUP }.name,
                kind: "String",
            });
        }
        self.authorize(ConfigKey::new(self.config_namespace()?, group, id)?)
    }

    /// Who changes a config, for its history: the authenticated sender, the unverified name in
    /// `srcUser`, and the reason in `changeMessage`.
    fn author(&self) -> Result<ChangedBy, NacosError> {
        Ok(ChangedBy {
            author: self.unambiguous_param(&["srcUser", "src_user"])?.into(),
            message: self.unambiguous_param(&[MESSAGE.name])?.into(),
            ..self.principal.author()
        })
    }

    /// The sender's IP address and its header `Vipserver-Tag`, which decide whether it gets a gray
    /// release.
    fn recipient(&self) -> Recipient {
        let address = compact_str::format_compact!("{}", self.principal.address());
        Recipient::new(&address, self.context.header(Recipient::TAG_LABEL), &[])
    }
}
