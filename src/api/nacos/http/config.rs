//! Reads, publishes, removes, lists and listens to configs.

use std::time::Duration;

use compact_str::CompactString;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::{
    page::{PageRange, PagedList},
    prelude::*,
};
use crate::{
    auth::{Authorized, Principal, TokenError},
    model::{Config, ConfigKey, ConfigOperation, Proposal, limits},
    ops::reads::ConfigSearch,
};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/cs/configs", V1, &GET_V1),
    Route::nacos(Post, "/v1/cs/configs", V1, &PUBLISH_V1),
    Route::nacos(Delete, "/v1/cs/configs", V1, &REMOVE_V1),
    Route {
        timeout: LONGEST_POLL.saturating_add(Duration::from_secs(5)),
        ..Route::nacos(Post, "/v1/cs/configs/listener", V1, &LISTEN)
    },
    Route::nacos(Get, "/v2/cs/config", V2, &GET_V2),
    Route::nacos(Post, "/v2/cs/config", V2, &PUBLISH_V2),
    Route::nacos(Delete, "/v2/cs/config", V2, &REMOVE_V2),
    Route::nacos(Get, "/v3/client/cs/config", V3, &GET),
    Route::nacos(Get, "/v3/admin/cs/config", V3, &GET),
    Route::nacos(Post, "/v3/admin/cs/config", V3, &PUBLISH),
    Route::nacos(Delete, "/v3/admin/cs/config", V3, &REMOVE),
    Route::nacos(Get, "/v3/admin/cs/config/list", V3, &LIST),
];

const ID: Param = Param::text("dataId", "orders.yaml", "Name of the config.").required();
const GROUP: Param = Param { required: true, ..param::GROUP };
/// Other names of these parameters in older versions of the API.
const GROUP_V1: Param = Param { name: "group", ..GROUP };
const NAMESPACE_V1: Param = Param { name: "tenant", ..param::NAMESPACE };
const TEXT: Param = Param::text("content", "port: 80", "Text of the config.").required();
const FORMAT: Param = Param::text("type", "yaml", "Format of the content.");
const EXPECTED: Param =
    Param::text("casMd5", "", "Change the config only if it does not exist, or has this MD5. Also a header.");
const PATTERN: Param = Param::text("dataId", "orders*", "Name of the configs. `*` stands for any text. Default: all.");
const GROUP_PATTERN: Param = Param::text("groupName", "*", "Group, in the same way. Default: all.");

const GET: Operation =
    Operation::new(OperationId::GetConfig, |call| Ok(NacosAnswer::json(&detail(&find(call)?, call.version))))
        .params(&[ID, GROUP, param::NAMESPACE, param::STRONG])
        .faults(&[404]);

const GET_V2: Operation = Operation {
    params: &[ID, GROUP_V1, param::NAMESPACE, param::STRONG],
    run: |call| Ok(NacosAnswer::json(&find(call)?.content)),
    ..GET
};

const GET_V1: Operation = Operation {
    params: &[
        ID,
        GROUP_V1,
        NAMESPACE_V1,
        Param::text(
            "search",
            "",
            "With `accurate` or `blur`, the response is a page of all configs whose names match, as JSON.",
        )
        .reshaping(),
        param::PAGE,
        param::PAGE_SIZE,
        param::STRONG,
    ],
    run: |call| match call.given("search") {
        None => Ok(NacosAnswer::Config(Box::new(find(call)?)).into()),
        Some(_) => list(call, call.required_page(1)?),
    },
    ..GET
};

const PUBLISH: Operation = Operation::new(OperationId::PublishConfig, publish)
    .params(&[ID, GROUP, param::NAMESPACE, TEXT, FORMAT, EXPECTED])
    .faults(&[409, 503, 504]);

const PUBLISH_V2: Operation =
    Operation { params: &[ID, GROUP_V1, param::NAMESPACE, TEXT, FORMAT, EXPECTED], ..PUBLISH };
const PUBLISH_V1: Operation = Operation { params: &[ID, GROUP_V1, NAMESPACE_V1, TEXT, FORMAT, EXPECTED], ..PUBLISH };

const REMOVE: Operation = Operation {
    id: OperationId::RemoveConfig,
    params: &[ID, GROUP, param::NAMESPACE],
    faults: &[503, 504],
    run: |call| {
        let operation = ConfigOperation::Remove { key: key(call)?, by: call.principal.author() };
        Ok(NextStep::propose_for(Proposal::Config(operation), NacosAnswer::of(&true)))
    },
};

const REMOVE_V2: Operation = Operation { params: &[ID, GROUP_V1, param::NAMESPACE], ..REMOVE };
const REMOVE_V1: Operation = Operation { params: &[ID, GROUP_V1, NAMESPACE_V1], ..REMOVE };

const LIST: Operation = Operation::new(OperationId::ListConfigs, |call| list(call, call.page()?)).params(&[
    PATTERN,
    GROUP_PATTERN,
    param::NAMESPACE,
    param::PAGE,
    param::PAGE_SIZE,
]);

const LISTEN: Operation = Operation::new(OperationId::ListenToConfigs, listen).params(&[Param::text(
    "Listening-Configs",
    "orders.yaml\u{2}DEFAULT_GROUP\u{2}\u{1}",
    "For each config: name, group, MD5 and optionally namespace, with the character 0x02 between them and 0x01 at \
             the end. The MD5 is empty if the sender has no text. The header `Long-Pulling-Timeout` says how many \
             milliseconds to wait for a change.",
)
.required()]);

/// Parameters and headers with which Nacos reads or changes something else than the config itself.
const UNSUPPORTED: [&str; 11] = [
    "tag",
    "beta",
    "betaIps",
    "grayName",
    "grayRuleExp",
    "encryptedDataKey",
    "import",
    "clone",
    "delType",
    "export",
    "exportV2",
];

/// A value that clients send in one of two places. If both have one, they must agree.
fn either<'a>(what: &str, values: [&'a str; 2]) -> Result<&'a str, NacosError> {
    match values {
        ["", value] | [value, ""] => Ok(value),
        [first, second] if first == second => Ok(first),
        _ => Err(NacosError::validation(format!("the request has two different values for {what}"))),
    }
}

/// Namespace, group and name. Each version of the API has other names for the parameters.
fn names<'a>(call: &NacosCall<'a>) -> Result<[&'a str; 3], NacosError> {
    let is_set = |name: &&str| {
        let headers = call.context.head.headers.get_all(*name).iter().map(|value| value.as_bytes());
        let mut values = call.params.all(name).map(str::as_bytes).chain(headers).map(<[u8]>::trim_ascii);
        values.any(|value| !value.is_empty() && (value != b"false" || *name == "tag"))
    };
    if let Some(name) = UNSUPPORTED.into_iter().find(is_set) {
        return Err(NacosError::disabled(&format!("`{name}` is not supported; nothing was changed")));
    }
    let text = |name| call.params.text(name);
    let namespace = either("the namespace", [text("namespaceId"), text("tenant")])?;
    Ok([namespace, either("the group", [text("groupName"), text("group")])?, text(ID.name)])
}

/// The config that the request is for. Configs with illegal names cannot exist.
fn key(call: &NacosCall<'_>) -> Result<ConfigKey, NacosError> {
    let [namespace, group, id] = names(call)?;
    if id.trim().is_empty() {
        return Err(NacosError::Missing { name: ID.name, kind: "String" });
    }
    Ok(ConfigKey::new(namespace, group, id)?)
}

fn find(call: &NacosCall<'_>) -> Result<Config, NacosError> {
    call.api.config(&call.authorize(key(call)?)?)?.ok_or_else(|| NacosError::not_found("config data not exist"))
}

fn publish(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let key = key(call)?;
    let text = call.params.text(TEXT.name);
    if text.is_empty() {
        return Err(NacosError::Missing { name: TEXT.name, kind: "String" });
    }
    let config = Box::new(Config::new(key, call.params.text(FORMAT.name), text.into(), call.principal.author()));
    let header = call.context.head.headers.get(EXPECTED.name).map_or(&[][..], |value| value.as_bytes());
    let header = String::from_utf8_lossy(header);
    let expected = call
        .params
        .all(EXPECTED.name)
        .try_fold(header.trim(), |known, more| either(EXPECTED.name, [known, more.trim()]))?;
    let expected = (!expected.is_empty()).then(|| expected.into());
    let operation = ConfigOperation::Publish { config, expected };
    Ok(NextStep::propose_for(Proposal::Config(operation), NacosAnswer::of(&true)))
}

/// A config in the form of the API. Only v1 lists have texts.
fn detail(config: &Config, version: ApiVersion) -> Value {
    let Config { key, format, md5, revision, changed, content } = config;
    if version == V1 {
        return json!({
            "id": revision.to_string(),
            "dataId": key.id,
            "group": key.group,
            "tenant": key.namespace,
            "content": content,
            "md5": md5,
            "type": format,
            "appName": "",
            "encryptedDataKey": "",
        });
    }
    json!({
        "id": revision.to_string(),
        "namespaceId": key.namespace,
        "groupName": key.group,
        "dataId": key.id,
        "content": content,
        "md5": md5,
        "type": format,
        "contentType": format,
        "lastModified": changed.at,
        "modifyTime": changed.at,
        "createUser": changed.user,
        "createIp": changed.address,
    })
}

fn list(call: &NacosCall<'_>, page: PageRange) -> Result<NextStep, NacosError> {
    let [namespace, group, id] = names(call)?;
    let (count, found) = call.api.configs(&call.authorize(ConfigSearch::new(namespace, group, id)?)?, page.range())?;
    let (mut bytes, mut items) = (0, Vec::new());
    for config in found {
        let mut item = detail(&config, call.version);
        if call.version == V1 {
            bytes += config.content.len();
        } else {
            item.as_object_mut().map(|item| item.remove("content"));
        }
        if bytes > limits::MESSAGE_BYTES {
            return Err(NacosError::validation("The texts of this page are too long. Ask for a smaller page."));
        }
        items.push(item);
    }
    Ok(NacosAnswer::json(&PagedList::new(page, count, items)))
}

/// A config that the sender listens to.
struct PolledConfig {
    key: Authorized<ConfigKey>,
    md5: CompactString,
    /// The answer repeats the namespace only if the request has it.
    namespace: Option<CompactString>,
}

/// Clients ask again at once after an error. So configs that the user may not read are just left out.
fn read_listening(text: &str, principal: &Principal) -> impl Iterator<Item = PolledConfig> {
    text.split('\u{1}').filter_map(|entry| {
        let mut words = entry.split('\u{2}');
        let (id, group, md5, namespace) = (words.next()?, words.next()?, words.next()?, words.next());
        let key = ConfigKey::new(namespace.unwrap_or_default(), group, id).ok()?;
        let key = principal.filter(OperationId::GetConfig, key)?;
        Some(PolledConfig { key, md5: md5.into(), namespace: namespace.map(CompactString::from) })
    })
}

/// Answers which configs differ from what the sender has. If none does, waits for a change.
fn listen(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let given = call
        .params
        .get("Listening-Configs")
        .ok_or(NacosError::Missing { name: "Listening-Configs", kind: "String" })?;
    if !given.contains('\u{2}') {
        return Err(NacosError::validation("Listening-Configs has no config"));
    }
    let until = Instant::now() + call.context.caller.poll.unwrap_or_default().min(LONGEST_POLL);
    let (api, principal, given) = (call.context.api.clone(), call.principal.clone(), given.to_owned());
    Ok(NextStep::wait(async move {
        let (mut watch, mut changed) = (api.connections.config_watches().begin(), String::new());
        while changed.is_empty() {
            // The permissions may have changed during the wait.
            for one in read_listening(&given, &principal) {
                watch.add(ConfigKey::clone(&one.key));
                changed.extend((api.md5(&one.key)? != one.md5).then(|| shown(&one)));
            }
            if changed.is_empty() {
                tokio::select! {
                    _ = watch.changed() => {}
                    () = sleep_until(until) => break,
                    () = principal.revoked() => return Err(NacosError::Forbidden(TokenError::Invalid.into())),
                }
            }
        }
        Ok(NacosAnswer::Text(form_urlencoded::byte_serialize(changed.as_bytes()).collect::<String>().into()))
    }))
}

/// The longest wait for a change. Clients wait for 30 s.
const LONGEST_POLL: Duration = Duration::from_millis(29_500);

fn shown(one: &PolledConfig) -> String {
    let namespace = one.namespace.as_ref().map(|namespace| format!("\u{2}{namespace}")).unwrap_or_default();
    format!("{}\u{2}{}{namespace}\u{1}", one.key.id, one.key.group)
}
