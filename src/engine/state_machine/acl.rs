//! Applies changes of users, roles, permissions and token keys.

use compact_str::CompactString;
use roster_model::{
    ADMIN_ROLE, AccessError, AccessOperation, CommittedKey, CommittedValue, DEFAULT_NAMESPACE,
    Logouts, Millis, OldPassword, Outcome, Permission, RegistryError, Revocation, RoleMember,
    TokenId, TokenKeys, User, limits,
};

use crate::state_machine::{State, apply::Edit, rules::Rules};

impl State {
    /// The permissions that have outlived the deletion of this namespace.
    pub fn orphaned_permissions(&self, namespace: &str) -> Vec<Permission> {
        self.permissions_naming(namespace, CommittedKey::OrphanedPermission)
    }

    /// The permissions in the keys of one `kind` that name a namespace without a wildcard.
    fn permissions_naming(
        &self,
        namespace: &str,
        kind: fn(Permission) -> CommittedKey,
    ) -> Vec<Permission> {
        let mut named = Vec::new();
        for key in self.keys_of_kind_from(kind(Permission::default())) {
            if let CommittedKey::Permission(permission)
            | CommittedKey::OrphanedPermission(permission) = key
                && permission.resource.namespace() == Some(namespace)
            {
                named.push(permission.clone());
            }
        }
        named
    }
}

impl Edit<'_> {
    /// Applies a change of users, roles, permissions or token keys. An error becomes a rejection.
    pub(super) fn apply_access(&mut self, operation: AccessOperation) -> Outcome {
        match self.try_access(operation) {
            Ok(()) => Outcome::Done,
            Err(error) => Outcome::Rejected(RegistryError::Access(error)),
        }
    }

    /// Checks and applies a change of users, roles, permissions or token keys. Fails without
    /// changing anything if, for example, a user is unknown, a name is taken, a limit is reached,
    /// or no admin would be left.
    fn try_access(&mut self, operation: AccessOperation) -> Result<(), AccessError> {
        match operation {
            AccessOperation::CreateUser(user) => self.create_user(user)?,
            AccessOperation::CreateFirstAdmin(user) => {
                if self.users_with(ADMIN_ROLE).next().is_some() {
                    return Err(AccessError::AdminExists);
                }
                let admin = RoleMember {
                    role: ADMIN_ROLE.into(),
                    user: user.name.clone(),
                };
                self.put(CommittedValue::User(user));
                self.put(CommittedValue::RoleMember(admin));
            }
            AccessOperation::SetPassword(user) => {
                self.require_user(&user.name)?;
                self.revoke_nacos_tokens(&user.name);
                self.put(CommittedValue::User(user));
            }
            AccessOperation::RotatePassword {
                name,
                hash,
                now,
                until,
            } => self.rotate_password(&name, hash, now, until)?,
            AccessOperation::ExtendRotation { name, now, until } => {
                self.extend_rotation(name, now, until)?;
            }
            AccessOperation::FinishRotation(name) => {
                let mut user = self.require_user(&name)?;
                user.old_passwords.clear();
                self.put(CommittedValue::User(user));
            }
            AccessOperation::LogOut(name, token) => {
                let mut user = self.require_user(&name)?;
                user.logouts.insert(token);
                self.put(CommittedValue::User(user));
            }
            AccessOperation::LogOutExternal { name, token, now } => {
                self.log_out_external(name, token, now);
            }
            AccessOperation::SetRevocation(revocation) => self.set_revocation(revocation)?,
            AccessOperation::DeleteUser(name) => self.delete_user(name)?,

            AccessOperation::AddRole(member) => {
                self.require_user(&member.user)?;
                let key = CommittedKey::RoleMember(member.clone());
                if self.state.get(&key).is_some() {
                    return Err(AccessError::RoleExists(member.role, member.user));
                }
                self.require_room(CommittedKey::RoleMember(RoleMember::default()))?;
                self.put(CommittedValue::RoleMember(member));
            }
            AccessOperation::RemoveRole(role, user) => self.remove_role(&role, user.as_deref())?,

            AccessOperation::AddPermission(permission) => {
                if self.users_with(&permission.role).next().is_none() {
                    return Err(AccessError::NoRole(permission.role));
                }
                self.add_permission(permission)?;
            }
            // The roles of external identities are not stored, so they cannot be checked.
            AccessOperation::AddExternalPermission(permission) => {
                self.add_permission(permission)?;
            }
            AccessOperation::RemovePermission(permission) => {
                self.remove(CommittedKey::OrphanedPermission(permission.clone()));
                self.remove(CommittedKey::Permission(permission));
            }

            AccessOperation::FirstKey(key) => {
                if self.state.get(&CommittedKey::TokenKeys).is_none() {
                    self.put(CommittedValue::TokenKeys(TokenKeys {
                        current: key,
                        ..TokenKeys::default()
                    }));
                }
            }
            AccessOperation::NewKey { key, now, until } => self.change_key(key, now, until),
        }
        Ok(())
    }

    /// Stores a permission, unless there are too many.
    fn add_permission(&mut self, permission: Permission) -> Result<(), AccessError> {
        self.require_room(CommittedKey::Permission(Permission::default()))?;
        self.remove(CommittedKey::OrphanedPermission(permission.clone()));
        self.put(CommittedValue::Permission(permission));
        Ok(())
    }

    /// Marks the permissions that still name a namespace when it is deleted.
    pub(super) fn orphan_permissions(&mut self, namespace: &str) {
        match self.rules {
            Rules::Format6 | Rules::Version5 => return,
            Rules::Version6 if namespace == DEFAULT_NAMESPACE => return,
            Rules::Version6 => {}
        }
        for permission in self
            .state
            .permissions_naming(namespace, CommittedKey::Permission)
        {
            self.put(CommittedValue::OrphanedPermission(permission));
        }
    }

    /// Removes these marks, because the namespace is created again.
    pub(super) fn adopt_permissions(&mut self, namespace: &str) {
        for permission in self.state.orphaned_permissions(namespace) {
            self.remove(CommittedKey::OrphanedPermission(permission));
        }
    }

    /// Adds a user. Fails if the name is taken or there are too many users.
    fn create_user(&mut self, user: User) -> Result<(), AccessError> {
        if self
            .state
            .get(&CommittedKey::User(user.name.clone()))
            .is_some()
        {
            return Err(AccessError::UserExists(user.name));
        }
        self.require_room(CommittedKey::User("".into()))?;
        self.put(CommittedValue::User(user));
        Ok(())
    }

    /// Replaces the password of a user, and keeps the replaced one until `until`. The logouts stay,
    /// because the tokens of that password do.
    ///
    /// Fails at the limit of old passwords: to drop the oldest would cut off the clients that a
    /// rotation is meant to keep.
    fn rotate_password(
        &mut self,
        name: &CompactString,
        hash: CompactString,
        now: Millis,
        until: Millis,
    ) -> Result<(), AccessError> {
        let mut user = self.require_user(name)?;
        user.drop_expired_passwords(now);
        if user.old_passwords.len() >= limits::OLD_PASSWORDS {
            return Err(AccessError::TooManyOldPasswords(user.name));
        }

        let has_nacos_tokens = matches!(
            self.state.get(&CommittedKey::TokenKeys),
            Some(CommittedValue::TokenKeys(keys)) if keys.accepts_nacos_tokens_of(name)
        );
        let replaced = std::mem::replace(&mut user.password, hash);
        user.old_passwords.push(OldPassword {
            hash: replaced,
            expires_at: until,
            has_nacos_tokens,
        });

        // Readers see one change after the other. In this order, tokens from Nacos are valid all
        // the time.
        self.put(CommittedValue::User(user));
        self.revoke_nacos_tokens(name);
        Ok(())
    }

    /// Lets the old passwords of a user end at `until`. Fails if all have expired at `now`.
    fn extend_rotation(
        &mut self,
        name: CompactString,
        now: Millis,
        until: Millis,
    ) -> Result<(), AccessError> {
        let mut user = self.require_user(&name)?;
        user.drop_expired_passwords(now);
        if user.old_passwords.is_empty() {
            return Err(AccessError::NoRotation(name));
        }

        for old in &mut user.old_passwords {
            old.expires_at = until;
        }
        self.put(CommittedValue::User(user));
        Ok(())
    }

    /// Removes a user with its roles, and revokes its tokens. Fails for the last admin, but not for
    /// an unknown user.
    fn delete_user(&mut self, name: CompactString) -> Result<(), AccessError> {
        self.require_remaining_admin(|admin| admin != name)?;
        let members = self.members().filter(|member| member.user == name);
        let roles: Vec<RoleMember> = members.cloned().collect();
        for member in roles {
            self.remove(CommittedKey::RoleMember(member));
        }

        // The name is remembered, so an unknown one must not have any length.
        if name.len() <= limits::ACCOUNT_NAME || self.require_user(&name).is_ok() {
            self.revoke_nacos_tokens(&name);
        }
        self.remove(CommittedKey::User(name));
        Ok(())
    }

    /// Invalidates the tokens that Nacos issued for a user. Unlike Roster's own they are not tied
    /// to the password, so they would survive its change.
    fn revoke_nacos_tokens(&mut self, user: &str) {
        let Some(CommittedValue::TokenKeys(mut keys)) = self.state.get(&CommittedKey::TokenKeys)
        else {
            return;
        };

        let is_full = keys.has_too_many_changed_users() && !self.predates_limits();
        if !is_full && keys.changed_users.insert(user.into()) {
            self.put(CommittedValue::TokenKeys(keys));
        }
    }

    /// Takes a role from one user, or from all users for `None`. Fails if no admin would be left.
    fn remove_role(&mut self, role: &str, user: Option<&str>) -> Result<(), AccessError> {
        let is_meant = |member: &str| user.is_none_or(|user| user == member);
        if role == ADMIN_ROLE {
            self.require_remaining_admin(|admin| !is_meant(admin))?;
        }
        let users: Vec<CompactString> = self
            .users_with(role)
            .filter(|user| is_meant(user))
            .cloned()
            .collect();
        for user in users {
            self.remove(CommittedKey::RoleMember(RoleMember {
                role: role.into(),
                user,
            }));
        }
        Ok(())
    }

    /// Records a logout of an external identity. Unlike a user, such an identity is never deleted,
    /// so this also removes the records whose tokens have expired at `now`.
    fn log_out_external(&mut self, name: CompactString, token: TokenId, now: Millis) {
        let logouts_of = |key: &CommittedKey| match self.state.get(key) {
            Some(CommittedValue::ExternalLogouts(_, logouts)) => logouts,
            _ => Logouts::default(),
        };
        let mut own = logouts_of(&CommittedKey::ExternalLogouts(name.clone()));
        let all = self
            .state
            .keys_of_kind_from(CommittedKey::ExternalLogouts("".into()));
        let expired: Vec<_> = all
            .filter(|key| logouts_of(key).have_expired(now))
            .cloned()
            .collect();
        for key in expired {
            self.remove(key);
        }
        own.insert(token);
        self.put(CommittedValue::ExternalLogouts(name, own));
    }

    /// Stores a revocation. At the limit, it takes the place of the identity that was restored
    /// longest ago, and fails if there is none.
    fn set_revocation(&mut self, revocation: Revocation) -> Result<(), AccessError> {
        let key = CommittedKey::Revocation(revocation.identity.clone());
        let first = CommittedKey::Revocation("".into());
        if self.state.get(&key).is_none()
            && let Err(full) = self.require_room(first.clone())
        {
            let keys = self.state.keys_of_kind_from(first);
            let restored = keys.filter_map(|key| match self.state.get(key)? {
                CommittedValue::Revocation(stored) => Some((stored.restored?, stored.identity)),
                _ => None,
            });
            let (_, oldest) = restored.min().ok_or(full)?;
            self.remove(CommittedKey::Revocation(oldest));
        }

        self.put(CommittedValue::Revocation(revocation));
        Ok(())
    }

    /// Rotates the key that signs tokens. Earlier keys stay valid until `until` at the latest.
    /// Those that have expired at `now` are dropped, and so are the oldest beyond
    /// [`limits::TOKEN_KEYS`].
    fn change_key(&mut self, key: Box<[u8]>, now: Millis, until: Millis) {
        let mut keys = TokenKeys {
            current: key,
            ..TokenKeys::default()
        };

        // The current key becomes a previous one, and none of those outlasts `until`.
        if let Some(CommittedValue::TokenKeys(stored)) = self.state.get(&CommittedKey::TokenKeys) {
            keys.changed_users = stored.changed_users;
            for (old_key, end) in stored.previous {
                keys.previous.push((old_key, end.min(until)));
            }
            keys.previous.push((stored.current, until));
        }

        // Keep only the newest of the previous keys that are still valid.
        keys.previous
            .retain(|(old_key, end)| *end > now && *old_key != keys.current);
        let excess = keys.previous.len().saturating_sub(limits::TOKEN_KEYS);
        keys.previous.drain(..excess);

        self.put(CommittedValue::TokenKeys(keys));
    }

    /// All pairs of role and user.
    fn members(&self) -> impl Iterator<Item = &RoleMember> {
        self.state
            .keys_of_kind_from(CommittedKey::RoleMember(RoleMember::default()))
            .filter_map(|key| match key {
                CommittedKey::RoleMember(member) => Some(member),
                _ => None,
            })
    }

    /// The names of the users that have a role.
    fn users_with(&self, role: &str) -> impl Iterator<Item = &CompactString> {
        self.members()
            .filter(move |member| member.role == role)
            .map(|member| &member.user)
    }

    /// Fails unless `stays` is true for at least one admin, so that nobody removes the last one.
    /// Passes if there is no admin now.
    fn require_remaining_admin(&self, stays: impl Fn(&str) -> bool) -> Result<(), AccessError> {
        let mut admins = self.users_with(ADMIN_ROLE).peekable();
        let Some(first) = admins.peek().copied().cloned() else {
            return Ok(());
        };
        if admins.any(|admin| stays(admin)) {
            Ok(())
        } else {
            Err(AccessError::LastAdmin(first))
        }
    }

    /// The stored user with this name, or the error that there is none.
    fn require_user(&self, name: &CompactString) -> Result<User, AccessError> {
        match self.state.get(&CommittedKey::User(name.clone())) {
            Some(CommittedValue::User(user)) => Ok(user),
            _ => Err(AccessError::NoUser(name.clone())),
        }
    }

    /// Fails if the users, role assignments or permissions have reached [`limits::ACCESS_ENTRIES`].
    /// `first` is the smallest key of the kind to count.
    fn require_room(&self, first: CommittedKey) -> Result<(), AccessError> {
        let count = self.state.keys_of_kind_from(first).count();
        if count < limits::ACCESS_ENTRIES {
            Ok(())
        } else {
            Err(AccessError::TooMany(count))
        }
    }
}

#[cfg(test)]
mod tests {
    use roster_model::{ClusterVersion, Proposal, ProposalId};

    use super::*;
    use crate::{state_machine::EntryFormat, test_support::StandaloneMachine};

    fn user(name: &str) -> User {
        User::new(name, "hash")
    }

    fn member(role: &str, user: &str) -> RoleMember {
        RoleMember {
            role: role.into(),
            user: user.into(),
        }
    }

    /// Why an operation is rejected. None if it is done.
    fn rejected(group: &mut StandaloneMachine, operation: AccessOperation) -> Option<AccessError> {
        match group.propose(Proposal::Access(operation)).0 {
            Outcome::Done => None,
            Outcome::Rejected(RegistryError::Access(error)) => Some(error),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn somebody_always_stays_an_admin() {
        let group = &mut StandaloneMachine::default();
        assert_eq!(
            rejected(group, AccessOperation::CreateFirstAdmin(user("ann"))),
            None
        );
        assert_eq!(
            rejected(group, AccessOperation::CreateFirstAdmin(user("eve"))),
            Some(AccessError::AdminExists)
        );
        let last = |name: &str| Some(AccessError::LastAdmin(name.into()));
        assert_eq!(
            rejected(group, AccessOperation::DeleteUser("ann".into())),
            last("ann")
        );
        assert_eq!(
            rejected(group, AccessOperation::RemoveRole(ADMIN_ROLE.into(), None)),
            last("ann")
        );
        assert_eq!(
            rejected(group, AccessOperation::CreateUser(user("bob"))),
            None
        );
        assert_eq!(
            rejected(group, AccessOperation::AddRole(member(ADMIN_ROLE, "bob"))),
            None
        );
        assert_eq!(
            rejected(group, AccessOperation::DeleteUser("ann".into())),
            None
        );
        assert_eq!(
            rejected(group, AccessOperation::DeleteUser("bob".into())),
            last("bob")
        );
    }

    #[test]
    fn a_deleted_user_loses_its_roles() {
        let group = &mut StandaloneMachine::default();
        let add = AccessOperation::AddRole(member("shop", "ann"));
        assert_eq!(
            rejected(group, add.clone()),
            Some(AccessError::NoUser("ann".into()))
        );
        let create = AccessOperation::CreateUser(user("ann"));
        assert_eq!(rejected(group, create.clone()), None);
        assert_eq!(
            rejected(group, create.clone()),
            Some(AccessError::UserExists("ann".into()))
        );
        assert_eq!(rejected(group, add.clone()), None);
        assert_eq!(
            rejected(group, add),
            Some(AccessError::RoleExists("shop".into(), "ann".into()))
        );
        assert_eq!(
            rejected(group, AccessOperation::DeleteUser("ann".into())),
            None
        );
        // Otherwise somebody who gets the name later would have the roles, too.
        assert_eq!(rejected(group, create), None);
        assert_eq!(
            group
                .state
                .get(&CommittedKey::RoleMember(member("shop", "ann"))),
            None
        );
    }

    fn rotation(hash: &str, now: Millis, until: Millis) -> AccessOperation {
        AccessOperation::RotatePassword {
            name: "ann".into(),
            hash: hash.into(),
            now,
            until,
        }
    }

    fn extension(now: Millis, until: Millis) -> AccessOperation {
        let name = "ann".into();
        AccessOperation::ExtendRotation { name, now, until }
    }

    fn stored_ann(group: &StandaloneMachine) -> User {
        match group.state.get(&CommittedKey::User("ann".into())) {
            Some(CommittedValue::User(user)) => user,
            other => panic!("{other:?}"),
        }
    }

    /// The old passwords of `ann`, each as `hash@end`.
    fn old_passwords(group: &StandaloneMachine) -> Vec<String> {
        let passwords = stored_ann(group).old_passwords.into_iter();
        passwords
            .map(|old| format!("{}@{}", old.hash, old.expires_at))
            .collect()
    }

    #[test]
    fn a_rotation_neither_ends_nor_prolongs_the_passwords_of_earlier_ones() {
        let group = &mut StandaloneMachine::default();
        let unknown = AccessError::NoUser("ann".into());
        assert_eq!(rejected(group, rotation("b", 0, 10)), Some(unknown));

        rejected(group, AccessOperation::CreateUser(User::new("ann", "a")));
        for (hash, until) in [("b", 10), ("c", 90), ("d", 20)] {
            assert_eq!(rejected(group, rotation(hash, 0, until)), None);
        }
        let full = AccessError::TooManyOldPasswords("ann".into());
        assert_eq!(rejected(group, rotation("e", 9, 30)), Some(full));
        assert_eq!(old_passwords(group), ["a@10", "b@90", "c@20"]);

        assert_eq!(rejected(group, rotation("e", 10, 30)), None);
        assert_eq!(old_passwords(group), ["b@90", "c@20", "d@30"]);
        assert_eq!(stored_ann(group).password, "e");
    }

    #[test]
    fn an_extension_revives_no_password() {
        let group = &mut StandaloneMachine::default();
        rejected(group, AccessOperation::CreateUser(User::new("ann", "a")));
        rejected(group, rotation("b", 0, 10));
        rejected(group, rotation("c", 0, 20));

        assert_eq!(rejected(group, extension(10, 50)), None);
        assert_eq!(old_passwords(group), ["b@50"]);
        let over = AccessError::NoRotation("ann".into());
        assert_eq!(rejected(group, extension(50, 90)), Some(over));
    }

    #[test]
    fn old_passwords_can_be_ended_at_once() {
        for (end, password) in [
            (AccessOperation::FinishRotation("ann".into()), "b"),
            (AccessOperation::SetPassword(User::new("ann", "c")), "c"),
        ] {
            let group = &mut StandaloneMachine::default();
            rejected(group, AccessOperation::CreateUser(User::new("ann", "a")));
            rejected(group, rotation("b", 0, 10));

            assert_eq!(rejected(group, end), None);
            assert_eq!(stored_ann(group), User::new("ann", password));
        }
    }

    #[test]
    fn old_keys_are_kept_until_their_tokens_end() {
        let group = &mut StandaloneMachine::default();
        assert_eq!(rejected(group, AccessOperation::FirstKey([1].into())), None);
        assert_eq!(
            rejected(group, AccessOperation::FirstKey([2].into())),
            None,
            "another node was faster"
        );
        for (key, now) in [(3, 100), (4, 105), (5, 111)] {
            let operation = AccessOperation::NewKey {
                key: [key].into(),
                now,
                until: now + 10,
            };
            assert_eq!(rejected(group, operation), None);
        }
        let Some(CommittedValue::TokenKeys(keys)) = group.state.get(&CommittedKey::TokenKeys)
        else {
            panic!("no keys")
        };
        let previous: Vec<(u8, Millis)> = keys
            .previous
            .iter()
            .map(|(key, until)| (key[0], *until))
            .collect();
        assert_eq!((keys.current[0], previous), (5, vec![(3, 115), (4, 121)]));
    }

    #[test]
    fn the_names_of_deleted_users_are_limited_and_no_revoked_token_returns() {
        let group = &mut StandaloneMachine::default();
        let names = (0..limits::CHANGED_USERS).map(|number| number.to_string().into());
        let keys = TokenKeys {
            changed_users: names.collect(),
            ..TokenKeys::default()
        };
        assert!(keys.accepts_nacos_tokens_of("bob") && !keys.accepts_nacos_tokens_of("7"));
        group.state.insert(&CommittedValue::TokenKeys(keys));

        for name in ["ann", "bob"] {
            assert_eq!(
                rejected(group, AccessOperation::DeleteUser(name.into())),
                None
            );
        }

        let Some(CommittedValue::TokenKeys(keys)) = group.state.get(&CommittedKey::TokenKeys)
        else {
            panic!("the keys are stored")
        };
        assert_eq!(keys.changed_users.len(), limits::CHANGED_USERS + 1);
        assert!(!keys.accepts_nacos_tokens_of("bob"));
    }

    #[test]
    fn format_6_limits_the_names_of_deleted_users_only_after_the_first_raise() {
        for (version, beyond_limit) in [(ClusterVersion::FIRST, 2), (ClusterVersion::OLDEST, 1)] {
            let mut state = State::default();
            let names = (0..limits::CHANGED_USERS).map(|number| number.to_string().into());
            state.insert(&CommittedValue::TokenKeys(TokenKeys {
                changed_users: names.collect(),
                ..TokenKeys::default()
            }));

            let delete = |name: &str| Proposal::Access(AccessOperation::DeleteUser(name.into()));
            let log = [
                Proposal::RaiseVersion(version),
                delete("ann"),
                delete("bob"),
            ];
            for (proposal, number) in log.into_iter().zip(0..) {
                let id = ProposalId {
                    origin: 1,
                    number,
                    oldest: number,
                };
                state.apply_in_format(&id, proposal.into(), EntryFormat::Format6);
            }

            let Some(CommittedValue::TokenKeys(keys)) = state.get(&CommittedKey::TokenKeys) else {
                panic!("the keys are stored")
            };
            assert_eq!(
                keys.changed_users.len(),
                limits::CHANGED_USERS + beyond_limit
            );
        }
    }
}
