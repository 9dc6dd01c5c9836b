## Suggestions for a wrong name.

name-in-group = { $name }（分组 { $group }）
name-in-namespace = { $name }（命名空间 { $namespace }）
match-separator = 、
matches-omitted = { $matches }（另有 { $more } 个未列出）
id-of-namespace = { $id }（“{ $name }”的标识）

## Warnings of plans

plan-no-instance-left = { $service } 将没有任何实例可供客户端调用。
plan-no-instance-left-in-clusters = 对于只订阅集群 { $clusters } 的客户端，{ $service } 将没有任何实例可供调用。
plan-removes-config-in-use = 仍在监听的客户端：{ $listeners }。Spring 应用会保留已有的值，直到下次启动时才会失败。其中一个正在使用的配置是 { $config }。
plan-overwrites = 将被覆盖且正在使用的配置：{ $configs }。将立即收到新内容的监听者：{ $listeners }。
plan-replaces-many = 内容将被替换的配置：{ $configs }。将立即收到新内容的监听者：{ $listeners }。请确认这些内容是为此命名空间准备的。目录可以在文件 .namespace 中声明自己的命名空间。
revert-changed-since = { $author } 之后又修改了它
revert-change-dropped = 历史中已没有这次修改
revert-incomplete = 回滚可能不完整。审计日志和配置历史都可能已丢弃该请求的部分修改，或者它的 changeset ID 不唯一。
revert-history-trimmed = 历史中已没有它的上一个版本
plan-not-revertible = 此变更无法完整回滚。配置历史已满，将丢弃 { $config } 的当前版本（受影响的配置数：{ $configs }）。请先导出该命名空间。
plan-closes-connections = 这将断开 { $connections }，并移除其 { $instances }（{ $names }）。
plan-one-connection = 1 个连接
plan-connections = { $count } 个连接
plan-one-instance = 1 个实例
plan-instances = { $count } 个实例
plan-rejects-http = 将被拒绝的 HTTP 客户端：{ $count }（{ $names }）。依赖其心跳的实例将被移除。
plan-clients-unknown = 未能统计全部客户端，受影响的客户端可能更多。
plan-unreadable = 预览不包含你无权读取的内容的修改。
plan-changed-meanwhile = 其他人在此期间修改了 { $names }。继续操作会覆盖对方的修改。
plan-ends-earlier = 此操作会缩短 { $names } 当前的维护期或密码轮换期。
plan-invalid-syntax = 以下配置存在语法错误，应用可能无法加载：{ $names }

## `roster doctor`: what each node finds

check-peer-compatibility = 所有节点需要相互兼容的版本、相同的 `cluster_name` 和 `peer_secret`，以及由同一 CA 签发的有效证书。`roster cert create` 使用其输出目录中的 CA，如果没有则会新建一个。
certificate-rejected = 用于 { $users } 的新证书被拒绝：{ $why }
fix-certificate-files = 请更正证书文件。节点仍在使用旧证书，但将无法再次启动。
never-responded = 从未响应
silent-for-seconds = 已有 { $seconds } 秒没有响应
node-down = { $address } 故障：{ $silence }
check-or-remove-node = 检查它的机器是否运行，以及其他节点能否访问它的集群端口。如果它不再回来，请使用 `roster cluster remove { $address }`。
bring-node-back = 检查它的机器是否运行，以及其他节点能否访问它的集群端口。只有在多数投票节点永久丢失时，才在一个剩余节点上使用 `roster cluster recover`。
check-network-and-load = 检查节点之间的网络和那台机器的负载。
clock-skew = { $address } 的时钟与本节点相差很大
synchronize-clocks = 使用 NTP 同步所有机器的时钟。
repair-disk = 如果磁盘已满或故障，请修复后重启节点。请保留数据目录（docs/guides/recover.md）。
stop-or-add-removed-node = 此节点已从集群中移除。请停止它，或用 `roster cluster add` 重新加入。
check-bootstrap = 首次启动时，`peers` 中的所有节点必须运行并能互相访问。之后加入则需要有主节点。
no-leader = 集群没有主节点，因此无法修改持久实例、配置和设置
node-outside-group = 此节点没有参与 Raft 组：{ $why }
health-unknown = { $address } 运行其他版本，因此健康状态未知
store-stalled = { $address } 的磁盘没有响应，因此该节点不参与投票
check-disk = 请检查磁盘及其负载。磁盘恢复响应后，节点会重新投票。
cpu-starved = { $address } 的进程获得的 CPU 时间太少，因此响应迟缓
give-node-cpu = 请提高该节点的 CPU 限额，或将它迁移到负载较低的机器，并检查机器是否在使用交换空间。
port-blocked = { $address } 无法打开端口 { $port }，因此无法在该端口上为客户端提供服务：{ $error }
free-port = 请停止占用端口 { $port } 的进程，节点随后会自动打开该端口。在此之前请勿重启节点，否则节点将无法启动。
read-replica = { $address } 最近的变更可能只保存在内存中，因为它与 leader 之间的链路已中断，或它的存储落后
node-cut-off = { $address } 与多数投票节点失去联系
check-cluster-port = 其他投票节点仍构成多数。请检查集群端口的防火墙规则，暂时不要重启其他节点。
node-catching-up = { $address } 正在追赶其他节点
wait-for-catch-up = 在 `roster cluster ok-to-stop` 允许之前，不要停止其他节点。如果持续如此，请检查该节点的磁盘、负载和网络。
stale-persistent-data = { $address } 联系不到主节点，因此它提供的配置和持久实例可能已过时
restore-quorum = 多数投票节点必须运行并能互相访问。
origin-stale = { $origin } 的列表已过时 { $seconds } 秒{ $why }
mirroring-failed = 此节点无法将实例镜像到 { $origin }{ $why }
origin-differs = 与 { $origin } 有 { $count } 处差异，例如 { $first }
details-for-admins = （详情仅管理员可见）
check-origin-status = 请查看 `{ $command }`。最后的列表仍在使用。
keep-providers-running = 在此之前不要停止服务提供者。不要在 Nacos 中禁用它们，否则返回的提供者也会被隐藏。
failover-active = 故障转移：{ $count } 个服务的调用方正在使用站点 { $site } 而非本站点，例如 { $first }
restore-local-instances = 请恢复本站点的实例。`roster site status` 会列出这些服务。
upgrade-other-nodes = 请升级其他节点。所有成员都必须运行。
upgrade-unfinished = 从集群版本 { $version } 到 { $newest } 的升级尚未完成
finish-upgrade = 所有成员都运行新版本且不再需要回滚后，请运行 `roster cluster finish-upgrade`。
no-provider = { $example } 等客户端订阅了命名空间 { $namespace } 分组 { $group } 中的 { $name }，但没有人注册它
start-service-or-fix-name = 它的提供者可能已停止运行：请运行 `{ $command }` 并启动它。如果它正在运行，请核对它与客户端中的名称、分组和命名空间。
namesakes = 以下同名服务有实例：{ $services }。
service-in-place = 命名空间 { $namespace } 分组 { $group } 中的 { $name }
removed-config-in-use = { $who } 删除了配置 { $config }，但仍有客户端在监听它
restore-removed-config = 依赖它的应用会在下次启动时失败。如需恢复，请运行 `{ $command }`；否则请从这些客户端的设置中去掉它。
rollout-staging = { $who } 已开始分批发布 { $config }，尚未选择主机
rollout-running = { $who } 正在分批发布 { $config }：第 { $step } 步，共 { $steps } 步，已选主机数：{ $hosts }
await-rollout = 请等待分批发布完成。如需结束它并恢复旧内容，请运行 `{ $command }`。
rollout-abandoned = { $who } 对 { $config } 的分批发布停在第 { $step } 步（共 { $steps } 步），已无人推进；使用新内容的主机数：{ $hosts }
resume-rollout = 这些主机已无人监控。如需继续，请再次运行发起该分批发布的命令。如需恢复旧内容，请运行 `{ $command }`。
secret-withheld = 命名空间 { $namespace } 分组 { $group } 中 { $name } 的实例 { $address } 只进行 TCP 检查：其健康检查包含密钥，而注册它的用户无权读取这些密钥
allow-secret-recipient = 如果信任该实例，请以管理员身份注册它，或在服务设置中（也可用 `roster service check --send-secrets-to`）将它的地址或网段添加为健康检查的接收方。否则请注销它。
all-instances-lost = 命名空间 { $namespace } 分组 { $group } 中的 { $name } 丢失了所有实例
no-available-instance = 命名空间 { $namespace } 分组 { $group } 中 { $name } 的 { $count } 个实例都不可调用：不健康、已禁用或权重为 0
run-explain = `{ $command }` 可说明原因。
more-findings = 还有更多 `{ $kind }` 类问题：每个节点只列出 { $count } 个
fix-listed-findings = 请先处理已列出的问题，然后再次检查。
name-too-long-for-cache = { $ip }（{ $agent }）等客户端无法把命名空间 { $namespace } 分组 { $group } 中 { $name } 的列表保存到磁盘，因为名称太长
shorten-service-name = 如果这样的客户端在无法访问任何节点时启动，就找不到该服务。请使用更短的名称。
user = 用户 { $user }
new-connections-from-source = 来自 { $source } 的新连接
new-connections = 新连接
caller-share-with-example = { $caller } 占 { $percent } %，例如来自 { $host }（{ $program }）
caller-share = { $caller } 占 { $percent } %
node-overloaded = 此节点过载，繁忙的连接需等待 { $millis } 毫秒。负载最高的调用方：{ $callers }
check-heaviest-callers = 请检查这些调用方是否在循环发送请求。如果负载正常，请为节点增加 CPU（docs/concepts/overload.md）。
client-ignores-pushes = 位于 { $host } 的客户端（{ $program }）从未确认推送，因此仍在使用旧列表
client-uses-locks = 位于 { $host } 的客户端（{ $program }）使用了 Nacos 的分布式锁，Roster 不提供此功能
client-uses-ai = 位于 { $host } 的客户端（{ $program }）使用了 Roster 不提供的 Nacos AI 功能，例如提示词、技能或草稿
keep-nacos-for-feature = 请让应用的这部分功能连接 Nacos，或将其关闭（docs/reference/differences.md）。
client-token-expired = 位于 { $host } 的客户端（{ $program }）所持 { $identity } 的令牌已过期，重连后将失去其实例和订阅
old-password-in-use = 仍有客户端在使用用户 { $user } 的旧密码，该密码将于 { $at } 失效
deploy-new-password = 请在此之前为它们配置新密码，否则其实例将丢失。`roster user rotations` 会列出这些客户端，`roster user extend-rotation` 可以延长期限。
access-lost = 密码或权限失效导致提供者被断开，例如命名空间 { $namespace } 分组 { $group } 中的 { $name }（缺失的实例：{ $instances }，服务：{ $services }）
restore-access = `roster audit` 可查看该变更。请为客户端配置有效的密码或授予权限，并重启没有自行恢复的客户端。
restart-with-new-token = 请在重启其节点之前，用新令牌重启该客户端。让它自行续期令牌，或改用本地用户。重新均衡不会迁移它。
upgrade-go-sdk = 请将 nacos-sdk-go 升级到 2.3.5 或更高版本。2.2.9 会丢弃所有推送，且自称 v2.2.7。
check-sdk-log = 请在其 SDK 的日志中查找错误。
instance-flapping = 命名空间 { $namespace } 分组 { $group } 中 { $name } 的实例 { $address } 反复出现和消失
requests-denied = 来自 { $from } 的 { $count } 个请求（{ $operation }，{ $target }）被拒绝：{ $why }
fix-client-credentials = 请检查客户端的凭据及其用户的权限（docs/guides/authentication.md），或停止该客户端。
certificate-expired = 用于 { $users } 的证书已过期
certificate-expiring = 用于 { $users } 的证书将在 { $days } 天后过期
renew-certificate = 请更新证书文件。节点无需重启即可加载。

## `roster doctor`: what a comparison of nodes finds

auth-settings-differ = 节点的 `auth` 或 `anonymous_namespaces` 设置不一致：{ $modes }
nodes-unencrypted = 部分节点加密了数据，但这些节点以明文存储：{ $nodes }
memory-low = { $address } 可能会耗尽内存：上限为 { $limit } MiB，已使用 { $used } MiB，峰值可能需要 { $required } MiB
raise-memory-limit = 请将其容器或 systemd 单元的内存上限提高到 { $advised } MiB 或以上。所有节点保存相同的数据，因此也请提高其他节点的上限；参见 docs/guides/monitor.md。
storage-low-cluster = 集群的持久化数据已占用上限 { $limit } 字节的 { $percent }%
storage-low-namespace = 命名空间 { $namespace } 的持久化数据已占用上限 { $limit } 字节的 { $percent }%
storage-low-repairs = 命名空间 { $namespace } 的排空和覆盖记录已占用上限 { $limit } 字节的 { $percent }%
storage-low-rollbacks = 命名空间 { $namespace } 的配置回滚已占用上限 { $limit } 字节的 { $percent }%
storage-low-logouts = 单点登录的退出记录已占用上限 { $limit } 字节的 { $percent }%
raise-storage-bytes = 达到上限后，需要更多空间的变更会被拒绝。请删除不再使用的数据，或为所有节点增加内存并提高 max_storage_bytes；参见 docs/concepts/overload.md。
raise-storage-quota = 达到上限后，需要更多空间的变更会被拒绝。请删除不再使用的数据，或在所有节点上提高 storage_quota；参见 docs/concepts/overload.md。
limit-near = 限额 { $name } 已使用 { $percent }%（{ $used }/{ $limit }）
limit-near-with-holder = 限额 { $name } 已使用 { $percent }%（{ $used }/{ $limit }）。占用最多的是 { $holder }
holder-cluster = 整个集群
holder-client = 客户端 { $client }
holder-origin = 来源 { $origin }
holder-namespace = 命名空间 { $namespace }
raise-limit = 达到上限后，该占用方的新请求会被拒绝。请检查是否存在泄漏或循环。如果负载正常，请提高 { $setting }；参见 docs/reference/limits.md。
stay-below-limit = 达到上限后，该占用方的新请求会被拒绝。此上限是固定的，请删除不再使用的内容；参见 docs/reference/limits.md。
shared-audience = 单点登录接受受众 `account`。Keycloak 会把它写入所有应用的令牌，因此任何应用都能以其用户的身份操作 Roster。
add-audience-mapper = 请为 Roster 的客户端添加受众映射器，并从 oidc_audiences 中删除 `account`；参见 docs/guides/single-sign-on.md。
exports-paused = 此集群是恢复而来的，因此不会写入来源 { $origin }，那里的调用方得不到 Roster 中的变更
resume-exports = 如果此集群取代了原集群，请运行 `roster cluster resume-exports`。如果只是演练，则无需处理。
published-secret = 节点密钥是 Roster 文档中的示例值，任何能访问集群端口的人都可以读取和修改全部数据
published-password = 管理员 nacos 的密码是 Roster 文档中的示例值，任何能访问节点的人都可以读取和修改全部数据
change-admin-password = 请用 `roster user set-password nacos` 修改密码，并用 `roster user rotate-token-key --revoke` 结束所有会话。
published-secret-redacted = 需要管理员修改一项安全设置
change-peer-secret = 请通过两轮滚动重启更换密钥，参见 docs/guides/tls.md#change-the-shared-secret。
awaiting-registrations = 集群刚刚完成恢复，临时实例可能尚不完整，客户端会收到错误而不是空列表
wait-for-registrations = 请等待一个租约期（约一分钟）。运行中的应用会自动重新注册。
key-file-unusable = { $address } 无法用当前的密钥文件再次启动：{ $error }
restore-key-file = 在节点停止之前，把它正在使用的密钥放回密钥文件；参见 docs/guides/encryption.md。
distribute-key-file = 请为所有节点提供密钥文件；参见 docs/guides/encryption.md。
align-auth-settings = 请为所有节点设置相同的值。只要有一个节点没有 `auth = on`，任何人都能修改整个集群。
check-migration-status = `roster migrate status` 会列出具体内容。
migration-blocker = 迁移存在阻碍：{ $summary }
node-unresponsive = { $node } 不回答其他节点
check-log-and-load = 检查它的日志和负载。
instance-lists-differ = 节点的实例列表不一致：{ $groups }
check-replication = 检查它们之间的网络。在每个节点上运行 `roster status --wide` 可查看缺少的内容。

## Losses of instances

place-host = 在主机 { $host } 上
place-zone = 在可用区 { $zone } 中
place-node = 随节点 { $node }{" "}
loss-of-applications = { $count } 个应用于 { $ago }前{ $place }丢失了 { $lost } 个实例
loss-at-place = { $what }（{ $place }）
loss-of-only-instance = { $name } 于 { $ago }前丢失了唯一的实例
loss-of-instances = { $name } 于 { $ago }前丢失了 { $had } 个实例中的 { $lost } 个
loss-all-disabled = { $name } 的所有实例已于 { $ago }前被禁用、排空或将权重设为 0
loss-and-effect = { $what }；{ $hurt }
loss-with-failover = { $what }；{ $hurt }；已故障转移到站点 { $sites }
loss-common-cause = 每个实例都因同一原因丢失。{ $why }
pronoun-singular = 它
pronoun-plural = 它们
no-subscribers = 没有客户端订阅{ $it }
one-subscriber = 1 个客户端订阅{ $it }
subscribers = { $subscribers } 个客户端订阅{ $it }
one-former-caller = 此前有 1 个客户端调用{ $it }，该客户端也已消失
former-callers = 此前有 { $former_callers } 个客户端调用{ $it }，这些客户端也已消失
one-calling-application = 1 个应用调用{ $it }
calling-applications = { $count } 个应用调用{ $it }
at-least = 至少 { $effect }
callers-unknown = 无法确定谁在调用{ $it }
read-without-subscription = 有客户端不经订阅读取{ $it }
config-published = { $who } 发布了 { $name } 的版本 { $revision }。
departed-after-config = 可能的原因：{ $change }{ $address } 所在主机上的一个客户端收到此变更后断开了连接，该实例在变更 { $delay }后变为不可用。
registration-denied = 来自 { $from } 的 { $name } 注册请求于 { $at } 被拒绝（共 { $count } 次）。
write-permission-missing = 用户 { $user } 没有 `{ $resource }` 的写权限。管理员可以用 `roster role grant` 授予。
credentials-invalid = 客户端没有有效的凭据。它需要一个对 `{ $resource }` 有写权限的用户。
provider-down-or-misplaced = 它的提供者可能已停止运行，也可能注册到了其他命名空间或分组。
config-removed = { $who } 删除了 { $name }。
gray-published = { $who } 发布了 { $name } 的灰度版本 { $gray }。
gray-stopped = { $who } 停止了 { $name } 的灰度版本 { $gray }。
possible-cause = 可能的原因：{ $what }同一主机上的客户端收到了该变更，{ $delay }后实例开始丢失。
config-changed-since = { $text }此后它已被再次修改。

## What the audit log lacks

audit-node-removed = 节点 { $node } 已被移除或替换。它在 { $time } 之前的日志可能只剩下已生效变更的记录。
audit-entries-trimmed = 节点 { $node } 已丢弃操作最多的用户在 { $time } 之前的部分旧日志。
audit-records-trimmed = { $time } 之前的部分变更记录已被丢弃。只有当处理请求的节点仍保留日志时，这些变更才会列出。
audit-records-unavailable = 此节点没有已生效变更的记录，因此只列出了有响应的节点的日志。请询问其他节点。

## Origins

exports-frozen = Nacos 的一个节点已退出或被隔离，因此 Roster 的实例在 Nacos 中被冻结至 { $until }，若其节点重启则更久；即使实例停止或摘流，仍会收到调用
