## Entries of the audit log

audit-rejected-repeatedly = 被拒绝 { $count } 次：{ $asked }
audit-rejected = 被拒绝：{ $asked }
audit-outcome-unknown = 失败或结果未知：{ $asked }
audit-no-visible-change = 没有可见的变化：{ $asked }
audit-no-value = 无
audit-entries-missing = 有 { $count } 条记录未能写入

## Single sign-on. Nacos clients show the errors about tokens, so these begin like those of Nacos.

oidc-off = 此节点没有配置单点登录。
oidc-unavailable = 暂时无法使用单点登录的身份提供方：{ $why }
oidc-unsupported = 身份提供方不支持这种登录方式。
oidc-rejected = 身份提供方拒绝了此次登录：{ $why }
oidc-unsigned = 令牌无效：它不是身份提供方用非对称密钥签名的 JWT。
oidc-wrong-signature = 令牌无效：签名与身份提供方的所有密钥都不匹配。
oidc-wrong-issuer = 令牌无效：签发者不是 oidc_issuer 中配置的签发者。
oidc-wrong-audience = 令牌无效：受众不是 Roster（{ $claim }）。请让身份提供方把 Roster 加入受众，或检查 oidc_client_id 和 oidc_audiences。
oidc-expired = 令牌已过期，请向身份提供方获取新令牌。
oidc-revoked = 管理员已吊销 { $name } 的令牌。该身份恢复后，新令牌才可使用。
oidc-not-yet-valid = 令牌尚未生效，请检查时钟。
oidc-invalid-claim = 令牌无效：声明 { $claim } 缺失或有误。
oidc-wrong-state = 此次登录不是由这个浏览器发起的，或者已经超时（state 不匹配）。请重新登录。
oidc-wrong-nonce = 身份提供方的令牌属于另一次登录（nonce 不匹配）。请重新登录。
oidc-no-role = { $name } 在 Roster 中没有角色。它的声明 { $claim } 的值是 { $values }。请让管理员在 oidc_roles 中映射其中一个值。
oidc-distributed-claim = { $name } 在 Roster 中没有角色。身份提供方没有把声明 { $claim } 放入令牌，例如 Microsoft Entra ID 在用户属于 200 个以上的组时就会这样。请让管理员将其配置为只发送分配给该应用的组，或改用应用角色。
oidc-no-roles-claim = { $name } 在 Roster 中没有角色。身份提供方没有发送声明 { $claim }。请让管理员检查它所在的组以及 oidc_roles_claim。
