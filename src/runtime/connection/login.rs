//! Who uses a connection. Only requests contain a login, so the node has to remember it to act on a
//! change of permissions.

use std::{sync::Arc, time::Duration};

use roster_engine::acl::{AccessRules, AccessTarget, OperationId, Session};

/// The maximum number of rejections that are remembered of a connection. The client has to repeat
/// all of them anyway.
const MAX_REJECTIONS: usize = 16;

/// The users of a connection, and what was refused to them.
#[derive(Clone, Debug, Default)]
pub struct ConnectionLogin {
    /// The last session of each user. SDKs have one user.
    pub sessions: Vec<Session>,
    /// What they were not allowed to do.
    pub rejected: Vec<(OperationId, AccessTarget)>,
    /// Whether the client listens to configs.
    pub listens: bool,
    /// Whether the client has begun a fuzzy watch, which keeps the roles of that moment.
    pub watches_names: bool,
    /// Whether a renewed token has brought other roles, and the connection was not reviewed since.
    pub has_new_roles: bool,
    /// Whether the client is believed to fetch the provider's tokens by itself. The node sees a
    /// renewed token only with the next request.
    pub fetches_tokens: bool,
    /// When the client's certificate expires, since 1970: the maximum if it has shown none. `None`
    /// without TLS.
    pub tls_expires: Option<Duration>,
    /// The rules at the first login, or at the last review. Earlier changes do not affect the
    /// connection.
    pub rules: Option<Arc<AccessRules>>,
}

impl ConnectionLogin {
    /// Remembers the session of a request, so that the connection can be closed when that session
    /// is revoked. It replaces the session of the same user or external identity, unless that has a
    /// newer token of the provider: requests may overtake each other during a renewal.
    pub fn record(&mut self, session: &Session) {
        let mut sessions = self.sessions.iter_mut();
        let Some(known) = sessions.find(|known| known.user.is_same_subject(&session.user)) else {
            self.sessions.push(session.clone());
            return;
        };
        if session.user.is_external() && session.issued < known.issued {
            return;
        }

        self.has_new_roles |= known.user != session.user;
        known.clone_from(session);
    }

    /// The session of the external identity with this name.
    pub fn external_session(&self, identity: &str) -> Option<&Session> {
        self.sessions
            .iter()
            .find(|session| session.user.is_external() && session.user.name().as_str() == identity)
    }

    /// Remembers a rejected operation, so that the client can be made to repeat it when its user
    /// gets the permission. Only the first 16 different ones are kept.
    pub fn reject(&mut self, operation: OperationId, target: AccessTarget) {
        let rejected = (operation, target);
        if self.rejected.len() < MAX_REJECTIONS && !self.rejected.contains(&rejected) {
            self.rejected.push(rejected);
        }
    }
}
