//! Resets a lost admin password for whoever can write the data directory of a node.
//!
//! `roster user reset-admin` leaves a file there with the user and the hash of the new password.
//! The node proposes that change like any other, and removes the file. So authentication stays on
//! all the time.
//!
//! An admin can read all data. So a node that encrypts its data takes only a request that is sealed
//! with its key.

use std::{
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use roster_cluster::raft::check_keys;
use roster_engine::acl::{Account, OperationId};
use roster_model::{ADMIN_ROLE, AccessOperation, Proposal, RoleMember, User};
use roster_platform::durable;
use roster_runtime::DataDir;
use roster_store::encryption::KeyRing;
use serde_json::json;
use tokio::{fs, task::spawn_blocking};

use crate::{Authorizer, Writer, password::hash_password};

/// The file is in the directory of Raft, which only the node's account can write, even if the data
/// directory is shared.
const NAME: &str = "admin-reset";
/// How often the node checks whether the file exists.
const INTERVAL: Duration = Duration::from_secs(2);

/// Asks the node with this data directory to make `user` an admin with this password. Returns the
/// file of the request, which exists until the change is committed. Fails if the directory is not
/// that of a node, if `keys` lack the key of its data, or if the password is too long.
pub fn request_admin_reset(
    data: &Path,
    keys: &KeyRing,
    user: &str,
    password: &str,
) -> anyhow::Result<PathBuf> {
    let dir = DataDir::raft_in(data);
    let request = serde_json::to_vec(&User::new(user, &hash_password(password)?))?;
    // The key file may have a newer primary key, which the running node does not know yet.
    let request = check_keys(&dir, keys)?.seal(NAME, request)?;

    durable::replace(&dir, NAME, |file| {
        // The command may run as root, and the node must be able to read the file.
        roster_platform::files::copy_owner(&dir, file)?;
        file.write_all(&request)
    })?;
    Ok(dir.join(NAME))
}

impl Authorizer {
    /// Polls the data directory every 2 s for the file that `request_admin_reset` leaves there, and
    /// resets that admin's password through Raft. A failure is logged and retried. Never returns.
    pub async fn apply_admin_resets(self: Arc<Self>, data: PathBuf, keys: KeyRing) {
        let file = DataDir::raft_in(&data).join(NAME);
        loop {
            self.wait_for_users().await;
            if fs::metadata(&file).await.is_ok()
                && let Err(error) = self.apply_admin_reset(&file, &keys).await
            {
                tracing::warn!(
                    %error,
                    file = %file.display(),
                    "the admin password is not reset yet"
                );
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Commits the request in `file`: creates the user or sets the password, and grants the admin
    /// role. Then removes the file.
    async fn apply_admin_reset(
        self: &Arc<Self>,
        file: &Path,
        keys: &KeyRing,
    ) -> anyhow::Result<()> {
        let request = fs::read(file).await?;
        let json = keys.unseal(NAME, &request).context(
            "the request was made without this node's encryption key; remove the file, or run \
             `roster user reset-admin` with --encryption-key-file",
        )?;
        let user: User = serde_json::from_slice(&json)?;
        let name = user.name.clone();

        let agent = "roster user reset-admin";
        let operation = OperationId::SetPassword;
        let writer = Writer::new(&self.group, &self.node(), operation, agent, json!({}));

        self.group.catch_up().await?;
        let rules = self.rules();
        let set_password = if rules.password(&name).is_some() {
            AccessOperation::SetPassword(user)
        } else {
            AccessOperation::CreateUser(user)
        };
        writer.apply(Proposal::Access(set_password)).await?;

        if !rules.is_admin(&Account::Local(name.clone())) {
            let add_role = AccessOperation::AddRole(RoleMember {
                role: ADMIN_ROLE.into(),
                user: name.clone(),
            });
            writer.apply(Proposal::Access(add_role)).await?;
        }

        tracing::warn!(user = %name, "reset an admin password, as requested in the data directory");

        // A newer request may have replaced this one.
        if fs::read(file).await? == request {
            let file = file.to_owned();
            spawn_blocking(move || durable::remove(&file)).await??;
        }
        Ok(())
    }
}
