//! Users with their roles, and roles with their permissions.

use askama::Template;
use serde::Deserialize;

use crate::{
    frame::{Frame, PAGE_SIZE, Pager, Section},
    namespaces::{NamespaceRow, all_namespaces},
    texts::Texts,
    visit::{PageResult, Visit},
};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NacosList<T> {
    total_count: usize,
    page_items: Vec<T>,
}

#[derive(Deserialize)]
struct UserRow {
    username: String,
}

#[derive(Deserialize)]
struct RoleRow {
    role: String,
    username: String,
}

#[derive(Deserialize)]
struct PermissionRow {
    role: String,
    resource: String,
    action: String,
}

impl PermissionRow {
    /// The action of the permission (`r`, `w` or both) in the language of the page.
    fn action_text(&self, text: &Texts) -> &'static str {
        match self.action.as_str() {
            "r" => text.may_read,
            "w" => text.may_write,
            _ => text.may_both,
        }
    }
}

#[derive(Template)]
#[template(path = "users.html")]
struct UsersPage<'a> {
    frame: Frame<'a>,
    users: Vec<UserRow>,
    pager: Pager,
    members: Vec<RoleRow>,
    permissions: Vec<PermissionRow>,
    namespaces: Vec<NamespaceRow>,
}

impl UsersPage<'_> {
    /// The role assignments of `user`, for the user's row in the table.
    fn roles<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a RoleRow> {
        self.members.iter().filter(move |member| member.username == user)
    }
}

/// The most roles and permissions that are shown.
const FIRST_PAGE: [(&str, &str); 2] = [("pageNo", "1"), ("pageSize", "1000")];

/// `GET /console/users?page=`: one page of the users, with the roles and permissions.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let number = visit.page_number();
    let size = PAGE_SIZE.to_string();
    let wanted = number.to_string();
    let (users, members, permissions) = tokio::join!(
        visit.ask_nacos::<NacosList<UserRow>>("/v3/auth/user/list", [("pageNo", &*wanted), ("pageSize", &size)]),
        visit.ask_nacos::<NacosList<RoleRow>>("/v3/auth/role/list", FIRST_PAGE),
        visit.ask_nacos::<NacosList<PermissionRow>>("/v3/auth/permission/list", FIRST_PAGE),
    );
    let users = users?;
    let page = UsersPage {
        frame: visit.frame(Section::Users, visit.text.users),
        pager: Pager::new("/console/users", &[], number, users.total_count),
        users: users.page_items,
        members: members?.page_items,
        permissions: permissions?.page_items,
        namespaces: all_namespaces(visit).await?,
    };
    Ok(page.render()?)
}

#[derive(Template)]
#[template(path = "account.html")]
struct AccountPage<'a> {
    frame: Frame<'a>,
}

/// `GET /console/account`: where users change their own password.
pub(super) async fn own(visit: &Visit) -> PageResult {
    Ok(AccountPage { frame: visit.frame(Section::None, visit.text.account) }.render()?)
}
