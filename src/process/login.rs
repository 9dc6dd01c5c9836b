//! The login of commands such as `roster status`.

use std::io;

use roster_model::FIRST_ADMIN;
use roster_platform::input::read_variable;

/// The user and the password with which commands log in: from `ROSTER_LOGIN` (`user:password`), or
/// else the first admin with `ROSTER_ADMIN_PASSWORD`, so that commands in a node's container need
/// no login of their own. `None` if neither is set. Fails if the variable is not text.
pub fn login_of_commands() -> io::Result<Option<(String, String)>> {
    if let Some(login) = read_variable("ROSTER_LOGIN")? {
        let (user, password) = login.split_once(':').unwrap_or((&login, ""));
        return Ok(Some((user.to_owned(), password.to_owned())));
    }

    let password = read_variable("ROSTER_ADMIN_PASSWORD")?.filter(|password| !password.is_empty());
    Ok(password.map(|password| (FIRST_ADMIN.to_owned(), password)))
}
