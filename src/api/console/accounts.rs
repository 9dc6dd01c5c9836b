//! Users with their roles, and roles with their permissions.

use askama::Template;
use serde::{Deserialize, de::DeserializeOwned};

use crate::api::console::{
    frame::{Frame, PAGE_SIZE, Pager, Section},
    texts::Texts,
    visit::{PageError, PageResult, Visit},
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
}

impl UsersPage<'_> {
    fn roles<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a RoleRow> {
        self.members.iter().filter(move |member| member.username == user)
    }
}

/// The most roles and permissions that are shown.
const MOST: &str = "1000";

async fn read<T: DeserializeOwned>(
    visit: &Visit,
    what: &str,
    page: &str,
    size: &str,
) -> Result<NacosList<T>, PageError> {
    visit.ask_nacos(&format!("/v3/auth/{what}/list"), [("pageNo", page), ("pageSize", size)]).await
}

/// `GET /console/users?page=`
pub(super) async fn show(visit: &Visit) -> PageResult {
    let (number, size) = (visit.page_number(), PAGE_SIZE.to_string());
    let wanted = number.to_string();
    let (users, members, permissions) = tokio::join!(
        read::<UserRow>(visit, "user", &wanted, &size),
        read::<RoleRow>(visit, "role", "1", MOST),
        read::<PermissionRow>(visit, "permission", "1", MOST),
    );
    let users = users?;
    let page = UsersPage {
        frame: visit.frame(Section::Users, visit.text.users),
        pager: Pager::new("/console/users", &[], number, users.total_count),
        users: users.page_items,
        members: members?.page_items,
        permissions: permissions?.page_items,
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
