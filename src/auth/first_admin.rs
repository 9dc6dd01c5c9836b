//! Creates the signing key and the first admin of a new cluster, because neither has a default.

use std::{
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use roster_model::{AccessOperation, FIRST_ADMIN, Proposal, User};
use roster_platform::files::{PRIVATE, create_with_mode};
use tokio::{fs, task::spawn_blocking};

use crate::{
    AuthMode, Authorizer, Writer, example_password::is_example_password, password::hash_password,
};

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
    /// Whether other machines can connect to this node.
    pub is_exposed: bool,
}

impl FirstAdmin {
    /// Creates the first admin if authentication is on and the cluster has no admin yet. A failure
    /// is logged.
    pub async fn create(self) {
        if self.authorizer.mode() != AuthMode::On {
            return;
        }
        self.authorizer.wait_for_users().await;

        // The key comes first in the log. So a node that knows the admin, and is therefore ready,
        // accepts the first token that any node issues.
        self.create_signing_key().await;
        if self.authorizer.rules().has_admin() {
            return;
        }
        if let Err(error) = self.create_admin().await {
            tracing::error!(
                %error,
                "cannot create the first admin; restart this node to try again"
            );
        }
    }

    /// Proposes a signing key until the cluster has one.
    async fn create_signing_key(&self) {
        while let Err(error) = self.authorizer.ensure_signing_key().await {
            tracing::debug!(%error, "the signing key is not created yet; trying again");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Creates the first admin with the operator's password, or with a random one. All nodes of a
    /// new cluster do this at once, so only the winner keeps the file with its random password.
    async fn create_admin(&self) -> anyhow::Result<()> {
        match &self.password {
            // A cluster must not stay without an admin, because anybody could then create one.
            Some(password) if self.is_exposed && is_example_password(password) => tracing::error!(
                "ignoring admin_password, which is an example that everybody knows; the first \
                 admin gets a random password"
            ),
            Some(password) => return self.propose_admin(password).await.map(drop),
            None => {}
        }

        // The file comes first, or nobody would know the password if this process ended in between.
        let password = Authorizer::random_password()?;
        let file = self.dir.join(PASSWORD_FILE);
        let (path, content) = (file.clone(), password.clone());
        spawn_blocking(move || write_private(&path, &content)).await??;

        let has_won = self.propose_admin(&password).await?;
        if has_won {
            tracing::warn!(
                user = FIRST_ADMIN,
                // A log that is not a terminal is kept, and many people read it.
                password = io::stderr().is_terminal().then_some(password),
                file = %file.display(),
                "created the first admin, and wrote its password to a file"
            );
        } else {
            fs::remove_file(&file).await?;
        }
        Ok(())
    }

    /// Proposes the first admin until one exists. Returns whether this node's proposal has won.
    async fn propose_admin(&self, password: &str) -> anyhow::Result<bool> {
        let authorizer = &self.authorizer;

        // Clients may try to log in already. In their queue, this hash could time out.
        let password = password.to_owned();
        let hash = spawn_blocking(move || hash_password(&password)).await??;
        let user = User::new(FIRST_ADMIN, &hash);

        while !authorizer.rules().has_admin() {
            let proposal = Proposal::Access(AccessOperation::CreateFirstAdmin(user.clone()));
            if let Err(error) = Writer::apply_for_node(&*authorizer.group, proposal).await {
                tracing::debug!(%error, "the first admin is not created yet; trying again");
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(authorizer.rules().password(FIRST_ADMIN) == Some(&user.password))
    }
}

/// Writes a password to a file that only this account can read, and syncs it.
fn write_private(path: &Path, password: &str) -> io::Result<()> {
    let mut file = create_with_mode(PRIVATE).truncate(true).open(path)?;
    writeln!(file, "{password}")?;
    file.sync_all()
}
