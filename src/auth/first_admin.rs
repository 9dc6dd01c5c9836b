//! Creates the first admin of a new cluster, because there is no default password.

use std::{
    fs, io,
    io::{IsTerminal, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use roster_model::{AccessOperation, FIRST_ADMIN, Proposal};
use roster_platform::files::{PRIVATE, create_with_mode};

use crate::{AuthMode, Authorizer};

/// The file with the password, in the data directory.
pub const PASSWORD_FILE: &str = "admin-password";
/// Pause between attempts. A new cluster first has to find its nodes.
const PAUSE: Duration = Duration::from_secs(1);

/// The task that creates the first admin.
pub struct FirstAdmin {
    /// The authorizer of this node.
    pub authorizer: Arc<Authorizer>,
    /// The data directory.
    pub dir: PathBuf,
    /// The password that an operator chose. Without one it is random.
    pub password: Option<String>,
}

impl FirstAdmin {
    /// Creates the first admin if authentication is on and the cluster has no admin yet. A failure
    /// is logged.
    pub async fn create(self) {
        if self.authorizer.mode() != AuthMode::On {
            return;
        }
        // Before that, this node may not know the users of its cluster.
        self.authorizer.group.recovered().await;
        if self.authorizer.rules().has_admin() {
            return;
        }
        if let Err(error) = self.create_one().await {
            tracing::error!(%error, "cannot create the first admin; restart this node to try again");
        }
    }

    /// Proposes the first admin until one exists. All nodes of a new cluster do this at once and
    /// the first proposal wins, so only the winner keeps the file with its random password.
    async fn create_one(&self) -> anyhow::Result<()> {
        let chosen = self.password.clone();
        let password = match &chosen {
            Some(password) => password.clone(),
            None => Authorizer::random_password()?,
        };
        let file = self.dir.join(PASSWORD_FILE);
        // Written first. Otherwise nobody would know the password if this process ended in between.
        if chosen.is_none() {
            write_private(&file, &password)?;
        }
        let user = self
            .authorizer
            .user_with(FIRST_ADMIN, &password, &self.authorizer.node())
            .await?;
        while !self.authorizer.rules().has_admin() {
            let operation = AccessOperation::CreateFirstAdmin(user.clone());
            if let Err(error) = self
                .authorizer
                .group
                .propose(Proposal::Access(operation))
                .await
            {
                tracing::debug!(%error, "the first admin is not created yet; trying again");
                tokio::time::sleep(PAUSE).await;
            }
        }
        let is_own = self.authorizer.rules().password(FIRST_ADMIN) == Some(&user.password);
        match (is_own, chosen) {
            (_, Some(_)) => {}
            (true, None) => tracing::warn!(
                user = FIRST_ADMIN,
                // A log that is not a terminal is kept, and many people read it.
                password = io::stderr().is_terminal().then_some(password),
                file = %file.display(),
                "created the first admin; the file has its password"
            ),
            (false, None) => fs::remove_file(&file)?,
        }
        Ok(())
    }
}

/// Writes a password to a file that only this account can read, and syncs it.
fn write_private(path: &Path, password: &str) -> io::Result<()> {
    let mut file = create_with_mode(PRIVATE).truncate(true).open(path)?;
    writeln!(file, "{password}")?;
    file.sync_all()
}
