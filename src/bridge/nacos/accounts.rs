//! Reads users, roles and permissions.

use std::collections::BTreeSet;

use roster_model::{CommittedValue, Permission, RoleMember, User, check_account_name};
use serde_json::Value;

use crate::{
    nacos::{Dialect, NacosServer, text},
    remote::BridgeError,
};

fn user(json: &Value) -> Result<CommittedValue, String> {
    let (name, hash) = (text(json, &["username"]), text(json, &["password"]));
    check_account_name("its name", name).map_err(|why| format!("user {name:.64} cannot move: {why}"))?;
    match hash.parse::<bcrypt::HashParts>() {
        Ok(_) => Ok(CommittedValue::User(User::new(name, hash))),
        Err(_) => Err(format!("user {name} cannot move: the source shows no bcrypt hash; create the user in Roster")),
    }
}

fn role(json: &Value) -> Result<CommittedValue, String> {
    let (role, user) = (text(json, &["role"]), text(json, &["username"]));
    check_account_name("its name", role).map_err(|why| format!("role {role:.64} cannot move: {why}"))?;
    Ok(CommittedValue::RoleMember(RoleMember { role: role.into(), user: user.into() }))
}

fn permission(json: &Value) -> Result<CommittedValue, String> {
    let [role, resource, action] = ["role", "resource", "action"].map(|name| text(json, &[name]));
    let refused =
        |why: &dyn std::error::Error| format!("permission {resource:.128} of role {role:.64} cannot move: {why}");
    let (resource, action) =
        (resource.parse().map_err(|why| refused(&why))?, action.parse().map_err(|why| refused(&why))?);
    Ok(CommittedValue::Permission(Permission { role: role.into(), resource, action }))
}

impl NacosServer {
    /// All users, then their roles, then the permissions. An error says why one cannot move.
    pub(super) async fn accounts(&self) -> Result<Vec<Result<CommittedValue, String>>, BridgeError> {
        if self.dialect == Dialect::RNacos {
            return Ok(vec![Err("r-nacos does not list its users; create them in Roster".into())]);
        }
        let mut all = Vec::new();
        for (path, read) in [
            (self.pick("/v1/auth/users", "/v3/auth/user/list"), user as fn(&Value) -> _),
            (self.pick("/v1/auth/roles", "/v3/auth/role/list"), role),
            (self.pick("/v1/auth/permissions", "/v3/auth/permission/list"), permission),
        ] {
            let mut distinct = BTreeSet::new();
            let mut take = |one: &Value| all.extend(distinct.insert(one.to_string()).then(|| read(one)));
            // What the pages have skipped would count as deleted.
            if self.pages(path, &[("search", "accurate")], 1_000, &mut take).await? > distinct.len() as u64 {
                return Err(BridgeError::Malformed(format!("{path} is shorter than its count")));
            }
        }
        Ok(all)
    }
}
