//! The external identities that this node has seen. Roster stores no record of an identity, but an
//! operator must find one in order to revoke it.

use std::collections::HashMap;

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_engine::acl::{AccessRules, Account, Session};
use roster_model::{Millis, limits};

use crate::{AuthError, Authorizer, oidc::OidcError};

/// Each identity by its name, as it was in its last request, with the time of that request.
#[derive(Default)]
pub(super) struct SeenIdentities(Mutex<HashMap<CompactString, (Account, Millis)>>);

impl SeenIdentities {
    fn note(&self, account: &Account, now: Millis) {
        let mut table = self.0.lock();
        if let Some(entry) = table.get_mut(account.name()) {
            *entry = (account.clone(), now);
            return;
        }

        if table.len() >= limits::SEEN_IDENTITIES
            && let Some((idlest, _)) = table.values().min_by_key(|(_, at)| *at).cloned()
        {
            table.remove(idlest.name());
        }
        table.insert(account.name().clone(), (account.clone(), now));
    }
}

impl Authorizer {
    /// Notes that an external identity has shown a verified token, and fails if it is revoked. Does
    /// nothing for a local user.
    pub(super) fn admit_identity(
        &self,
        rules: &AccessRules,
        session: &Session,
    ) -> Result<(), OidcError> {
        if session.user.is_external() {
            self.identities.note(&session.user, self.now());
        }
        if rules.is_identity_revoked(session) {
            return Err(OidcError::Revoked(session.user.name().clone()));
        }
        Ok(())
    }

    /// The external identities that this node has seen since its start, each with the wall clock
    /// time of its last request.
    pub fn seen_identities(&self) -> Vec<(Account, Millis)> {
        self.identities.0.lock().values().cloned().collect()
    }

    /// The full name of the identity that `text` names, with or without its issuer. Fails without
    /// single sign-on.
    pub fn identity_name(&self, text: &str) -> Result<CompactString, AuthError> {
        let provider = self.oidc.as_ref().ok_or(OidcError::Off)?;
        if provider.has_named(text) {
            Ok(text.into())
        } else {
            Ok(provider.name_of(text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_forgets_the_identity_that_was_idle_longest() {
        let seen = SeenIdentities::default();
        let numbers = (0..limits::SEEN_IDENTITIES).chain([0, limits::SEEN_IDENTITIES]);
        for (now, number) in (0..).zip(numbers) {
            let account = Account::new(number.to_string().into(), vec!["shop".into()]);
            seen.note(&account, now);
        }

        let table = seen.0.lock();
        assert_eq!(table.len(), limits::SEEN_IDENTITIES);
        assert!(table.contains_key("0") && !table.contains_key("1"));
    }
}
