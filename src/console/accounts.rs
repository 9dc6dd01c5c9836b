//! Users with their roles, and roles with their permissions.

use askama::Template;
use compact_str::CompactString;
use roster_model::{ADMIN_ROLE, Action};
use roster_schema::{
    AccountList, IdentityEntry, IdentityList, NoInput, RolePermission, RotationList, endpoints,
};

use crate::{
    frame::{Frame, Pager, Section},
    page_context::{PageContext, PageResult},
    widgets::{Label, Texts},
};

/// The most clients that are shown for one old password.
const ROTATION_CLIENTS: usize = 20;

#[derive(Template)]
#[template(path = "users.html")]
struct UsersPage<'a> {
    frame: Frame<'a>,
    /// The part of a name that the visitor searches for.
    query: &'a str,
    accounts: &'a AccountList,
    external: &'a IdentityList,
    old_passwords: &'a RotationList,
    /// The entries of the tables on this page.
    identities: &'a [IdentityEntry],
    users: &'a [CompactString],
    roles: &'a [&'a str],
    permissions: &'a [RolePermission],
    pager: Pager,
}

impl UsersPage<'_> {
    /// The action of a permission in the language of the page.
    fn action(&self, permission: &RolePermission) -> Label {
        match permission.action.parse() {
            Ok(Action::Read) => self.frame.t("may-read"),
            Ok(Action::Write) => self.frame.t("may-write"),
            _ => self.frame.t("may-read-write"),
        }
    }
}

/// `GET /console/users?query=&page=`: one page of the matching users, roles and permissions.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let accounts = context.ask(endpoints::LIST_ACCOUNTS, &NoInput).await?;
    let mut external = if accounts.external_roles.is_empty() {
        IdentityList::default()
    } else {
        context.ask(endpoints::LIST_IDENTITIES, &NoInput).await?
    };
    let old_passwords = context.ask(endpoints::LIST_ROTATIONS, &NoInput).await?;

    let query = context.param("query");
    let words = query.to_lowercase();
    let is_match = |name: &str| name.to_lowercase().contains(&words);
    let mut users = accounts.users.clone();
    users.retain(|user| is_match(user));
    let mut permissions = accounts.permissions.clone();
    permissions.retain(|entry| is_match(&entry.role) || is_match(&entry.resource));
    external
        .identities
        .retain(|entry| is_match(&entry.identity) || is_match(&entry.display_name));

    let order = context.sort_order();
    match order.column.as_str() {
        "user" => order.sort(&mut users, Clone::clone),
        "permission" => order.sort(&mut permissions, |row| row.role.clone()),
        "resource" => order.sort(&mut permissions, |row| row.resource.clone()),
        "identity" => order.sort(&mut external.identities, |row| {
            (row.display_name.clone(), row.identity.clone())
        }),
        "seen" => order.sort(&mut external.identities, |row| row.last_seen_at),
        _ => {}
    }
    let mut roles = Vec::from_iter(accounts.role_names());
    roles.retain(|role| is_match(role));
    if order.column == "role" {
        order.sort(&mut roles, |role| *role);
    }

    let longest = users
        .len()
        .max(roles.len())
        .max(external.identities.len())
        .max(permissions.len());
    let pager = Pager::new(context, longest);

    let page = UsersPage {
        frame: context.frame(Section::Users, context.t("users")),
        query,
        accounts: &accounts,
        external: &external,
        old_passwords: &old_passwords,
        identities: pager.part_of(&external.identities),
        users: pager.part_of(&users),
        roles: pager.part_of(&roles),
        permissions: pager.part_of(&permissions),
        pager,
    };
    Ok(page.render()?)
}

#[derive(Template)]
#[template(path = "account.html")]
struct AccountPage<'a> {
    frame: Frame<'a>,
    /// Empty for a local user.
    external_roles: Vec<CompactString>,
}

/// `GET /console/account`: where users change their own password, and external identities see their
/// roles.
pub(super) async fn own(context: &PageContext) -> PageResult {
    let external_roles = context
        .principal
        .session()
        .map(|session| session.user.external_roles())
        .unwrap_or_default();
    Ok(AccountPage {
        frame: context.frame(Section::None, context.t("account")),
        external_roles,
    }
    .render()?)
}
