//! Translates the errors of the API for Chinese pages. The API itself answers in English, because Nacos clients read
//! its texts.

use axum::{extract::Request, http::StatusCode};

use crate::{texts::Texts, visit::params};

/// Errors that people meet in the console. `{}` stands for any text. The translation names these texts by their number.
const CHINESE: [(&str, &str); 41] = [
    ("authorization failed! User '{}' has no permission for this.", "用户 {0} 没有执行此操作的权限。"),
    ("user not found!{}", "用户名或密码错误，或尚未登录。"),
    ("token {}!", "登录已失效，请重新登录。"),
    ("user '{}' already exist!", "用户 {0} 已存在。"),
    ("user '{}' not found!", "用户 {0} 不存在。"),
    ("role '{}' not found!", "角色 {0} 不存在。请先将它授予某个用户。"),
    ("user '{}' already bound to the role '{}'!", "用户 {0} 已拥有角色 {1}。"),
    ("cannot delete admin: {}", "不能删除最后一个管理员 {0}。"),
    ("have admin user cannot use it{}", "已存在管理员。"),
    ("{} may do everything; choose another role", "{0} 拥有全部权限，请选择其他角色。"),
    ("{} must have 1 to {} bytes and no colon", "{0} 的长度须为 1 到 {1} 字节，且不能包含冒号。"),
    ("there are {} which is the limit;{}", "数量已达上限，请先删除不再使用的条目。"),
    (
        "the resource must be {}",
        "资源的格式须为 命名空间:分组:naming/服务 或 命名空间:分组:config/配置，例如 dev:*:*。",
    ),
    ("a new password must have at least {} characters", "新密码至少需要 {0} 个字符。"),
    ("a password must have 1 to {} bytes", "密码的长度须为 1 到 {0} 字节。"),
    ("to change your own password, give the old one", "修改自己的密码需要提供正确的旧密码。"),
    ("too many {}", "请求过多，未做任何修改。请稍后重试。"),
    ("Param '{}' is illegal, the param length should not exceed {}.", "参数 {0} 的长度不能超过 {1}。"),
    ("Param '{}' is illegal, illegal characters{}", "参数 {0} 含有非法字符。"),
    ("Param '{}' is illegal, it must not be blank.", "参数 {0} 不能为空。"),
    ("Param '{}' is blank", "参数 {0} 不能为空。"),
    ("weight must be between 0 and {}", "权重须在 0 到 {0} 之间。"),
    ("namespaceId [{}] already exist.", "命名空间 {0} 已存在。"),
    ("namespaceId [{}] mismatch the pattern", "命名空间标识 {0} 只能包含字母、数字、下划线和连字符。"),
    ("namespaceName [{}] contains illegal char", "命名空间名称 {0} 含有非法字符。"),
    ("too long {}, over {}", "{0} 的长度不能超过 {1}。"),
    ("there is no service {}", "服务 {0} 不存在。"),
    ("there is no instance {} in the cluster {}", "集群 {1} 中没有实例 {0}。"),
    ("there is no config {} with revision {}", "配置 {0} 没有版本 {1}。"),
    ("there is no config {} with the gray release {}", "配置 {0} 没有灰度发布 {1}。"),
    ("there is no config {}", "配置 {0} 不存在。"),
    ("somebody else has changed {}; read it again{}", "{0} 已被他人修改。请重新读取后再修改。"),
    ("the config has {} bytes, and may have {}; split it", "配置有 {0} 字节，上限为 {1} 字节。请拆分。"),
    ("all configs together may have {} bytes{}", "所有配置合计不能超过 {0} 字节。"),
    ("invalid {} in line {}, column {}: {}", "{0} 语法错误，第 {1} 行第 {2} 列：{3}"),
    ("the raft group cannot be written to: {}", "集群目前无法写入，未做任何修改。多数节点必须运行并能互相访问。"),
    ("the outcome is unknown: {}", "结果未知，修改可能仍会生效。请先查看再重试。"),
    ("the request took too long{}", "请求超时，修改可能仍会生效。"),
    ("the flight recorder of this node is off{}", "此节点的事件记录已关闭。请用设置 recorder_bytes 开启。"),
    ("a page of another site sent this request{}", "此请求来自其他网站。"),
    ("'after' must be {}", "翻页链接已失效。"),
];

/// Matches a whole `message` against a `pattern` in which `{}` stands for any text. Returns the text of each `{}`, to
/// be filled into the translation. `None` if the message does not match.
fn captures<'a>(pattern: &str, message: &'a str) -> Option<Vec<&'a str>> {
    let mut parts = pattern.split("{}").peekable();
    let mut rest = message.strip_prefix(parts.next()?)?;
    let mut found = Vec::new();
    while let Some(part) = parts.next() {
        let (text, after) =
            if parts.peek().is_some() { rest.split_once(part)? } else { (rest.strip_suffix(part)?, "") };
        found.push(text);
        rest = after;
    }
    rest.is_empty().then_some(found)
}

/// Translates an error message of the API into the language of `text`. For English the message stays as it is. A
/// message without a Chinese translation is kept in English, after a Chinese phrase that describes `status`.
pub(super) fn translate(text: &Texts, status: StatusCode, message: &str) -> String {
    if text.code != "zh" {
        return message.to_owned();
    }
    let known = CHINESE.iter().find_map(|(english, chinese)| Some((captures(english, message)?, *chinese)));
    if let Some((texts, chinese)) = known {
        let parts = chinese.split(['{', '}']).enumerate();
        let filled =
            parts.map(|(place, part)| part.parse().ok().filter(|_| place % 2 == 1).map_or(part, |at: usize| texts[at]));
        return filled.collect();
    }
    let kind = match status.as_u16() {
        403 => "没有权限",
        404 => "未找到",
        409 => "与当前状态冲突",
        ..500 => "请求无效",
        503 => "此节点暂时无法处理，请稍后重试",
        _ => "服务器出错",
    };
    format!("{kind}（{message}）")
}

/// `GET /console/translation?status=&message=`: translates an error message of the API into the visitor's language. The
/// script of the console needs this for the errors of the requests that it sends to the API itself.
pub(super) fn serve(request: &Request) -> String {
    let params = params(request.uri());
    let [status, message] = ["status", "message"]
        .map(|wanted| params.iter().find(|(name, _)| name == wanted).map_or("", |(_, value)| value));
    translate(Texts::for_browser(request.headers()), status.parse().unwrap_or_default(), message)
}

#[cfg(test)]
mod tests {
    use roster_auth::{AuthError, TokenError, check_new_password};
    use roster_cluster::raft::GroupError;
    use roster_model::{AccessError, ResourceError, ServiceKey};
    use roster_ops::{OpsError, search::CursorError};

    use super::*;

    #[test]
    fn the_errors_of_the_api_have_translations() {
        let of = |message: &str| translate(Texts::of("zh"), StatusCode::BAD_REQUEST, message);
        assert_eq!(of(&AccessError::RoleExists("shop".into(), "ann".into()).to_string()), "用户 ann 已拥有角色 shop。");
        assert_eq!(of("something new"), "请求无效（something new）");
        let all: [Box<dyn std::error::Error>; 16] = [
            AuthError::NoLogin.into(),
            AuthError::Denied("ann".into()).into(),
            TokenError::Invalid.into(),
            AccessError::UserExists("ann".into()).into(),
            AccessError::NoUser("ann".into()).into(),
            AccessError::NoRole("shop".into()).into(),
            AccessError::LastAdmin("ann".into()).into(),
            AccessError::TooMany(9).into(),
            ResourceError.into(),
            check_new_password("short").expect_err("too short").into(),
            ServiceKey::new("a/b", "", "").expect_err("illegal").into(),
            GroupError::Busy.into(),
            GroupError::Unavailable("no leader".into()).into(),
            GroupError::Unknown("no answer".into()).into(),
            OpsError::RecorderOff.into(),
            CursorError.into(),
        ];
        for message in all.map(|error| error.to_string()) {
            assert!(!of(&message).contains(&message), "{message}");
        }
        for (english, _) in CHINESE {
            assert!(!of(&english.replace("{}", "x")).starts_with("请求无效"), "{english}");
        }
    }
}
