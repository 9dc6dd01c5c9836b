//! The login of commands such as `roster status`.

use std::env;

use roster_model::FIRST_ADMIN;

/// The user and the password with which commands log in: from `ROSTER_LOGIN` (`user:password`), or
/// else the first admin with `ROSTER_ADMIN_PASSWORD`, so that commands in a node's container need
/// no login of their own. `None` if neither is set.
pub fn login_of_commands() -> Option<(String, String)> {
    if let Ok(login) = env::var("ROSTER_LOGIN") {
        let (user, password) = login.split_once(':').unwrap_or((&login, ""));
        return Some((user.to_owned(), password.to_owned()));
    }
    let password = env::var("ROSTER_ADMIN_PASSWORD")
        .ok()
        .filter(|password| !password.is_empty())?;
    Some((FIRST_ADMIN.to_owned(), password))
}
