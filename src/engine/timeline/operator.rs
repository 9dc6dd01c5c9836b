//! Describes what people and tools changed: who it was, and the values before and after.

use roster_model::{EventKind, InstanceDiff, Language, Override, Requester, phrase};

/// Names a requester as the subject of a sentence: the user, or the address if nobody had to log in. "Somebody" for
/// `None`.
pub(super) fn person(language: Language, by: Option<&Requester>) -> String {
    match by {
        Some(Requester { user: Some(user), .. }) => phrase!(language, "{user}", "{user} "),
        Some(Requester { address, .. }) => phrase!(language, "Somebody at {address}", "{address} 上的用户"),
        None => phrase!(language, "Somebody", "有人"),
    }
}

/// Describes an override, a drain or a change of settings. None for other events.
pub fn describe_operation(language: Language, kind: &EventKind) -> Option<String> {
    let who = person(language, kind.requester());
    Some(match kind {
        EventKind::Set { value: None, by: None, .. } => {
            phrase!(language, "What somebody had set on it has ended.", "对它的手动设置已失效。")
        }
        EventKind::Set { changes, .. } if *changes != InstanceDiff::default() => {
            let changes = describe_effect(language, changes);
            phrase!(language, "{who} {changes}.", "{who}{changes}。")
        }
        EventKind::Set { value: Some(value), .. } => {
            let value = describe_override(language, value);
            phrase!(language, "{who} set {value}.", "{who}设置了{value}。")
        }
        EventKind::Set { value: None, .. } => {
            phrase!(language, "{who} removed what was set on it.", "{who}清除了对它的手动设置。")
        }
        EventKind::Inherited(value) => {
            let value = describe_override(language, value);
            phrase!(
                language,
                "It inherited what somebody had set on its address before: {value}.",
                "它继承了此前对该地址的手动设置：{value}。"
            )
        }
        EventKind::Drained { at: Some(_), .. } => phrase!(
            language,
            "{who} drained it. Lists do not have it until it is registered again.",
            "{who}将它排空。重新注册之前，列表中不再包含它。"
        ),
        EventKind::Drained { at: None, by: None } => phrase!(language, "The drain has ended.", "排空已结束。"),
        EventKind::Drained { at: None, .. } => phrase!(language, "{who} took back the drain.", "{who}撤销了排空。"),
        EventKind::Configured(_) => {
            phrase!(language, "{who} changed the settings of the service.", "{who}修改了服务的设置。")
        }
        _ => return None,
    })
}

/// Describes what an override changed, as the predicate of a sentence: "changed the weight from 1 to 2 and disabled
/// it".
fn describe_effect(language: Language, InstanceDiff { weight, enabled, metadata }: &InstanceDiff) -> String {
    let weight = weight.map(|(before, now)| {
        phrase!(language, "changed the weight from {before} to {now}", "将权重由 {before} 改为 {now}")
    });
    let enabled = enabled.map(|enabled| enabled_word(language, enabled));
    let enabled = enabled.map(|enabled| phrase!(language, "{enabled} it", "{enabled}了它"));
    let keys = metadata.join(", ");
    let metadata =
        (!keys.is_empty()).then(|| phrase!(language, "changed the metadata ({keys})", "修改了元数据（{keys}）"));
    [weight, enabled, metadata].into_iter().flatten().collect::<Vec<_>>().join(&phrase!(language, " and ", "，"))
}

/// The word "enabled" or "disabled" in a language.
pub(super) fn enabled_word(language: Language, enabled: bool) -> &'static str {
    match (language, enabled) {
        (Language::English, true) => "enabled",
        (Language::English, false) => "disabled",
        (Language::Chinese, true) => "启用",
        (Language::Chinese, false) => "禁用",
    }
}

/// Lists the values of an override, such as "weight 2 and disabled".
fn describe_override(language: Language, Override { weight, enabled, metadata, .. }: &Override) -> String {
    let weight = weight.map(|weight| phrase!(language, "weight {weight}", "权重 {weight}"));
    let enabled = enabled.map(|enabled| enabled_word(language, enabled).to_owned());
    let keys = metadata.iter().map(|(key, _)| key).collect::<Vec<_>>().join(", ");
    let metadata = (!keys.is_empty()).then(|| phrase!(language, "metadata ({keys})", "元数据（{keys}）"));
    [weight, enabled, metadata].into_iter().flatten().collect::<Vec<_>>().join(&phrase!(language, " and ", "、"))
}
