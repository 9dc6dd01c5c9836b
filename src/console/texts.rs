//! All texts of the console, in English and Chinese. A text without a translation does not compile.

use axum::http::{HeaderMap, header};
use roster_model::Language;

/// The cookie with the language that the visitor chose.
pub(super) const LANGUAGE_COOKIE: &str = "roster-language";

macro_rules! texts {
    ($($name:ident: $english:literal, $chinese:literal;)*) => {
        /// The texts in one language.
        #[derive(Debug)]
        pub(super) struct Texts { $(pub(super) $name: &'static str,)* }

        static ENGLISH: Texts = Texts { $($name: $english,)* };
        static CHINESE: Texts = Texts { $($name: $chinese,)* };
    };
}

impl Texts {
    /// The Chinese texts if the language `code` begins with `zh`, and the English texts otherwise.
    pub(super) fn of(code: &str) -> &'static Self {
        if code.starts_with("zh") { &CHINESE } else { &ENGLISH }
    }

    /// The texts for a request: in the language that the visitor chose (a cookie), or else in the first language of
    /// `Accept-Language` that the console has.
    pub(super) fn for_browser(headers: &HeaderMap) -> &'static Self {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let chosen = text(header::COOKIE).split(';').filter_map(|pair| pair.trim().split_once('='));
        if let Some((_, code)) = chosen.into_iter().find(|(name, _)| *name == LANGUAGE_COOKIE) {
            return Self::of(code);
        }
        Self::of(Language::accepted(text(header::ACCEPT_LANGUAGE)).code())
    }
}

texts! {
    // The frame of all pages.
    code: "en", "zh";
    other_code: "zh", "en";
    other_language: "中文", "English";
    skip: "Skip to the content", "跳到正文";
    pages: "Pages", "页面";
    overview: "Overview", "概览";
    services: "Services", "服务";
    address: "Address", "地址";
    configs: "Configurations", "配置";
    cluster: "Cluster", "集群";
    namespaces: "Namespaces", "命名空间";
    users: "Users", "用户";
    audit: "Audit trail", "审计日志";
    account: "Your account", "我的账号";
    log_out: "Log out", "退出";
    offline: "This node does not answer. What you see may be old.", "此节点没有响应。显示的内容可能已过时。";
    needs_script: "Live updates and changes need JavaScript.", "实时更新和修改操作需要启用 JavaScript。";
    // Errors and logins.
    no_permission: "You have no permission for this page", "您没有查看此页面的权限";
    not_found: "Not found", "未找到";
    failed: "This page cannot be shown", "无法显示此页面";
    log_in: "Log in", "登录";
    user_name: "User name", "用户名";
    password: "Password", "密码";
    login_failed: "The user name or the password is wrong.", "用户名或密码错误。";
    logout_failed: "This browser has forgotten your login, but the cluster could not end it. A copy of it may still work.",
        "此浏览器已清除登录信息，但集群未能注销该会话，其副本可能仍然有效。";
    login_unavailable: "This node cannot check passwords now. Try again, or use another node.",
        "此节点暂时无法验证密码。请重试，或使用其他节点。";
    other_site: "A page of another site sent this login.", "此登录请求来自其他网站。";
    first_login: "First login? The user is nacos. Its password is in the file admin-password in the data directory of one node.",
        "首次登录？用户名为 nacos。密码保存在某个节点数据目录的 admin-password 文件里。";
    // Lists.
    namespace: "Namespace", "命名空间";
    group: "Group", "分组";
    name: "Name", "名称";
    search: "Search", "搜索";
    search_for: "Name, address, metadata or subscriber", "名称、地址、元数据或订阅者";
    only_failing: "Not callable", "不可调用";
    not_callable: "Services that nobody can call", "无法调用的服务";
    all_of_them: "All of them", "查看全部";
    all_namespaces: "all", "全部";
    first_page: "First page", "首页";
    contains: "contains; * stands for any text", "包含；* 代表任意文本";
    total: "Total", "总计";
    page: "Page", "页";
    of: "of", "/";
    previous: "Previous", "上一页";
    next: "Next", "下一页";
    none: "None.", "无。";
    nothing: "Nothing found.", "没有结果。";
    state: "State", "状态";
    instances: "Instances", "实例";
    healthy: "Healthy", "健康";
    unhealthy: "Unhealthy", "不健康";
    all_healthy: "Healthy", "健康";
    some_healthy: "Partly healthy", "部分健康";
    none_callable: "Not callable", "不可调用";
    no_instances: "No instances", "无实例";
    all_lost: "Lost all instances", "实例全部丢失";
    some_lost: "Lost instances", "部分实例丢失";
    vanished: "Vanished", "已消失";
    with_unhealthy: "With unhealthy instances", "有不健康的实例";
    search_everywhere: "Find services, addresses and configurations", "查找服务、地址和配置";
    first_instance: "Register the first instance", "注册第一个实例";
    first_application: "Give an application the address of this node in place of that of Nacos. For Spring Cloud:",
        "在应用中用此节点的地址代替 Nacos 的地址。以 Spring Cloud 为例：";
    first_command: "Or try it with the command line:", "或者用命令行试一试：";
    // Graphs.
    last_hour: "Last hour", "最近一小时";
    last_day: "Last day", "最近一天";
    last_week: "Last week", "最近一周";
    any_time: "Any time", "全部时间";
    to: "to", "至";
    last: "last", "最新";
    numbers: "Numbers", "数据";
    about_marks: "dashed lines are changes by people", "虚线表示人为修改";
    connections: "Connections", "连接";
    push_latency: "Push latency in ms", "推送延迟（毫秒）";
    slowest: "Slowest", "最慢";
    mean: "Mean", "平均";
    who_calls: "Who calls whom", "调用关系";
    direction: "Direction", "方向";
    calls_it: "calls this service", "调用此服务";
    callee: "is called by this service", "被此服务调用";
    callers: "Called by", "调用方";
    no_service: "registers no service", "未注册服务";
    about_dependencies: "These are subscriptions, not measured calls: a connection registers one service and subscribes to the other.",
        "这些是订阅关系，不是实测的调用：同一个连接注册了一个服务，并订阅了另一个。";
    // A service.
    missing: "Missing", "缺失";
    callable: "Ready for calls", "可调用";
    subscribers: "Subscribers", "订阅者";
    persistent: "persistent", "持久实例";
    ephemeral: "ephemeral", "临时实例";
    protection: "Protection threshold", "保护阈值";
    select_all: "Select all", "全选";
    select: "Select", "选择";
    with_selected: "With the selected instances:", "对所选实例：";
    enable: "Enable", "启用";
    disable: "Disable", "禁用";
    drain: "Drain", "排空";
    change_weight: "Change weight", "修改权重";
    remove: "Remove", "删除";
    weight: "Weight", "权重";
    metadata: "Metadata", "元数据";
    node: "Node", "节点";
    same_address: "All services at this address", "此地址上的所有服务";
    all_nodes: "all", "全部";
    registered: "Registered", "注册时间";
    disabled: "Disabled", "已禁用";
    drained: "Drained", "已排空";
    since: "since", "自";
    client: "Client", "客户端";
    sdk: "SDK", "SDK";
    application: "Application", "应用";
    newest_list: "Newest list", "最新列表";
    has_it: "has it", "已获得";
    polls: "asks now and then", "定期查询";
    waits: "waits for", "等待";
    only_first: "Only the first ones are listed.", "仅列出前一部分。";
    silent_nodes: "These nodes do not answer, so their part is missing:", "以下节点无响应，其数据未列出：";
    subscribing: "Clients that subscribe", "订阅服务的客户端";
    // What happened.
    history: "History", "历史";
    whole_history: "Whole history", "完整历史";
    what_happened: "What happened", "发生了什么";
    older_events: "There are older events.", "还有更早的事件。";
    events_since: "Events are recorded since", "事件记录始于";
    // Changes of instances.
    instances_to_change: "Instances to change", "要修改的实例";
    effect: "Effect", "影响";
    get_new_list: "Subscribers that get a new list", "将收到新列表的订阅者";
    ready_before: "Instances ready for calls now", "当前可调用的实例";
    ready_after: "Instances ready for calls afterwards", "修改后可调用的实例";
    none_left: "No instance will be left that clients can call.", "将没有任何实例可供客户端调用。";
    about_drain: "Each instance leaves all lists. Then the node waits until no client uses it any more, for one minute at most.",
        "每个实例先从所有列表中移除，然后节点等待直到没有客户端使用它，最长一分钟。";
    about_weight: "Clients call an instance with twice the weight twice as often. With 0 they do not call it.",
        "权重翻倍的实例被调用的次数也翻倍。权重为 0 时不会被调用。";
    apply: "Apply", "执行";
    undo: "Undo", "撤销";
    undone: "Undone", "已撤销";
    back: "Back", "返回";
    result: "Result", "结果";
    done: "Done", "完成";
    working: "Working…", "处理中…";
    still_used: "Hidden, but still used by:", "已隐藏，但仍被以下客户端使用：";
    no_selection: "No instance is selected.", "未选择实例。";
    // The overview.
    losses: "Losses", "实例丢失";
    no_losses: "No service has lost instances", "没有服务丢失实例";
    more_losses: "More services with losses:", "其他丢失实例的服务：";
    nodes: "Nodes", "节点";
    leader: "Leader", "主节点";
    no_leader: "none: persistent data cannot be changed", "无：无法修改持久数据";
    recent_changes: "Recent changes", "最近的变化";
    // The cluster.
    this_node: "this node", "本节点";
    role: "Role", "角色";
    follower: "follower", "从节点";
    non_voter: "non-voter", "非投票节点";
    up: "Up", "正常";
    suspect: "Suspect", "疑似故障";
    down: "Down", "故障";
    loading: "loading", "加载中";
    leaving: "leaving", "离开中";
    last_heard: "Last heard", "最近通信";
    ago: "ago", "前";
    never: "never", "从未";
    missing_changes: "Missing changes", "缺少的变更";
    wrong_clock: "wrong clock", "时钟偏差";
    log_entries: "Log entries applied", "已应用的日志条目";
    make_leader: "Make leader", "设为主节点";
    make_voter: "Make voter", "设为投票节点";
    make_non_voter: "Make non-voter", "设为非投票节点";
    add_node: "Add a node", "添加节点";
    address_of_node: "Address of the new node, host:port", "新节点地址，主机:端口";
    backup: "Download a backup", "下载备份";
    about_backup: "It contains hashes of passwords and the keys for tokens.", "备份包含密码哈希和令牌密钥。";
    // Problems.
    problems: "Problems", "问题";
    no_problems: "Nothing is wrong.", "没有发现问题。";
    problem: "Problem", "问题";
    advice: "What to do", "建议";
    fails: "fails now", "已失效";
    may_fail: "may fail", "可能失效";
    // Configs.
    format: "Format", "格式";
    bytes: "Bytes", "字节";
    changed_at: "Changed", "修改时间";
    changed_by: "By", "修改者";
    content: "Content", "内容";
    new_config: "New configuration", "新建配置";
    save: "Save", "保存";
    versions: "Versions", "历史版本";
    version: "Version", "版本";
    current: "current", "当前";
    compare: "Compare", "对比";
    restore: "Restore", "恢复";
    compared: "Changes", "变化";
    from_version: "From version", "起始版本";
    to_version: "To version", "目标版本";
    edit: "Edit", "编辑";
    tags: "Tags", "标签";
    by_name: "by extension", "按扩展名";
    message: "Reason for the change", "变更说明";
    skip_check: "Accept invalid syntax", "允许语法错误";
    conflict: "Somebody else has changed this configuration. Your draft would change the new one as shown below. Save again to replace it.", "此配置已被他人修改。你的草稿与最新内容的差异如下。再次保存将覆盖最新内容。";
    gray_releases: "Gray releases", "灰度发布";
    start_gray: "Start a gray release", "开始灰度发布";
    clients_by: "Choose clients by", "客户端选择方式";
    by_addresses: "IP addresses, with commas", "IP 地址，以逗号分隔";
    by_tag: "tag", "标签";
    gray_clients: "Addresses or tag", "地址或标签";
    gray_content: "Content for these clients", "这些客户端的内容";
    start: "Start", "开始";
    promote: "Promote to all clients", "全量发布";
    stop: "Stop", "停止";
    listeners: "Listeners", "监听者";
    outdated: "outdated", "未更新";
    same_content: "Both have the same content.", "两个版本内容相同。";
    was_removed: "This configuration was removed. Its versions can be restored.", "此配置已被删除，可以恢复其历史版本。";
    // Namespaces, users and the audit trail.
    description: "Description", "描述";
    id: "Id", "标识";
    optional_id: "Id (random if empty)", "标识（留空则随机生成）";
    new_namespace: "New namespace", "新建命名空间";
    create: "Create", "创建";
    roles: "Roles", "角色";
    permissions: "Permissions", "权限";
    new_user: "New user", "新建用户";
    first_admin: "Create the admin nacos", "创建管理员 nacos";
    old_password: "Old password", "旧密码";
    new_password: "New password", "新密码";
    set_password: "Set password", "设置密码";
    give_role: "Give a role", "授予角色";
    give_permission: "Give a permission", "授予权限";
    grant: "Let a team use a namespace", "允许团队使用命名空间";
    team: "Team (a role)", "团队（角色）";
    may: "may", "可以";
    member: "Member", "成员";
    first_password: "Password, if the member is new", "密码（仅新成员）";
    allow: "Allow", "允许";
    change: "Change", "变更";
    resource: "Resource", "资源";
    about_resource: "namespace:group:naming/service, where * stands for any text", "命名空间:分组:naming/服务，* 代表任意文本";
    action: "Action", "操作";
    may_read: "read", "读";
    may_write: "change", "写";
    may_both: "read and change", "读写";
    time: "Time", "时间";
    user: "User", "用户";
    operation: "Operation", "操作";
    target: "Target", "对象";
    status: "Status", "状态码";
    // Durations.
    days: "d", "天";
    hours: "h", "小时";
    minutes: "min", "分钟";
    seconds: "s", "秒";

    // Origins.
    origins: "Origins", "来源";
    about_origins: "A migration from Nacos, linked sites, and Kubernetes.", "从 Nacos 迁移、已连接的站点和 Kubernetes。";
    no_origins: "Nothing is imported. Begin with one of these commands:", "没有导入任何内容。请从以下命令之一开始：";
    copying: "copying", "正在复制";
    following: "up to date", "已同步";
    stale: "stale", "已过时";
    age: "Age of the data", "数据时效";
    delay: "Delay", "延迟";
    imported: "Imported", "已导入";
    held: "Held", "暂时保留";
    exported: "Exported", "已导出";
    read_only: "read-only", "只读";
    differences: "Differences", "差异";
    blockers: "Blockers", "阻碍";
    failovers: "Services whose callers get this site", "调用方正在使用此站点的服务";
    on_nacos: "Clients on Nacos", "仍在 Nacos 上的客户端";
    changed_in: "Configurations are changed in", "配置的修改位置：";
    switch_configs: "Change configurations in Roster", "改为在 Roster 中修改配置";
    switch_back: "Change configurations in Nacos again", "改回在 Nacos 中修改配置";
    last_step: "When all applications are on one side", "当所有应用都在同一侧时";
    finish: "Finish the migration", "完成迁移";
    abort: "Go back to Nacos", "回退到 Nacos";
    unseen: "Roster cannot see the subscribers of", "Roster 无法看到以下来源的订阅者：";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choice_of_the_visitor_counts_more_than_the_browser() {
        let code = |pairs: &[(header::HeaderName, &'static str)]| {
            let headers = pairs.iter().map(|(name, value)| (name.clone(), value.parse().expect("text"))).collect();
            Texts::for_browser(&headers).code
        };
        assert_eq!(code(&[]), "en");
        assert_eq!(code(&[(header::ACCEPT_LANGUAGE, "zh-CN,en;q=0.5")]), "zh");
        assert_eq!(code(&[(header::ACCEPT_LANGUAGE, "zh"), (header::COOKIE, "a=b; roster-language=en")]), "en");
    }
}
