//! Applies changes of origins, and the copies of a migration.

use roster_model::{
    CommittedKey, CommittedValue, Origin, OriginOperation, Outcome, ServiceKey, ValueCopy,
};

use super::{State, apply::Edit};

impl State {
    /// The source of imports with this name. `None` if it is unknown or has ended.
    fn origin(&self, name: &str) -> Option<Box<Origin>> {
        match self.get(&CommittedKey::Origin(name.into()))? {
            CommittedValue::Origin(origin) if origin.settings.is_some() => Some(origin),
            _ => None,
        }
    }

    /// The digest that a value had when it was last equal in Nacos and in Roster. `None` if no
    /// migration tracks it.
    pub fn copied(&self, key: &CommittedKey) -> Option<u64> {
        let found = self.get(&CommittedKey::Copied(Box::new(key.clone())))?;
        if let CommittedValue::Copied(_, digest) = found {
            Some(digest)
        } else {
            None
        }
    }

    /// The sorted keys of the values that a migration from Nacos tracks as copied. Begins at
    /// `first`, or at the smallest key for `None`.
    pub fn copied_keys(&self, first: Option<CommittedKey>) -> impl Iterator<Item = &CommittedKey> {
        let first = first.unwrap_or_else(|| CommittedKey::Service(ServiceKey::default()));
        let all = self.keys_of_kind_from(CommittedKey::Copied(Box::new(first)));
        all.filter_map(|key| {
            if let CommittedKey::Copied(key) = key {
                Some(&**key)
            } else {
                None
            }
        })
    }
}

impl Edit<'_> {
    /// Applies an operation on an origin. Copies that arrive after the migration has ended are
    /// ignored.
    pub(super) fn apply_origin(&mut self, operation: OriginOperation) -> Outcome {
        match operation {
            OriginOperation::Start(origin) if self.state.origin(&origin.name).is_some() => {
                let Origin { name, settings, .. } = *origin;
                self.change_origin(&name, |stored| stored.settings = settings);
            }
            OriginOperation::Start(origin) => self.put(CommittedValue::Origin(origin)),
            OriginOperation::End(name) => self.end_origin(&name),
            OriginOperation::Finish => self.finish_migration(),
            OriginOperation::MarkStale(name, since) => {
                self.change_origin(&name, |origin| origin.stale_since = since);
            }
            OriginOperation::SwitchConfigs(to) => {
                self.change_origin(Origin::NACOS, |origin| origin.configs_switched = to);
            }

            // A copy that arrives after the end of the migration is ignored.
            OriginOperation::Copy(_) | OriginOperation::Archive(_)
                if self.state.origin(Origin::NACOS).is_none() => {}
            OriginOperation::Copy(copy) => return self.copy(*copy),
            OriginOperation::Archive(former) => self.archive(*former),
        }
        Outcome::Done
    }

    /// Marks an origin as ended: it stays stored, but without settings.
    fn end_origin(&mut self, name: &str) {
        self.change_origin(name, |origin| origin.settings = None);
    }

    /// Ends the migration from Nacos, and forgets which values it has copied. The values stay.
    fn finish_migration(&mut self) {
        self.end_origin(Origin::NACOS);
        let copied_keys: Vec<_> = self.state.copied_keys(None).cloned().collect();
        for key in copied_keys {
            self.remove(CommittedKey::Copied(Box::new(key)));
        }
    }

    /// Modifies and stores an origin. Does nothing if it is unknown or has ended.
    fn change_origin(&mut self, name: &str, change: impl FnOnce(&mut Origin)) {
        if let Some(mut origin) = self.state.origin(name) {
            change(&mut origin);
            self.put(CommittedValue::Origin(origin));
        }
    }

    /// Applies a change that a migration copies from Nacos, and stores the digest that both sides
    /// now share. If the value has changed here since the copy was planned, does nothing and still
    /// returns `Done`. A rejected change stores no digest.
    fn copy(
        &mut self,
        ValueCopy {
            key,
            expected,
            change,
            digest,
        }: ValueCopy,
    ) -> Outcome {
        if change.is_some() && self.state.fingerprint(&key) != expected {
            return Outcome::Done;
        }
        self.is_copy = true;
        match (change.map(|change| self.apply_proposal(change)), digest) {
            (Some(rejected @ Outcome::Rejected(_)), _) => return rejected,
            (_, Some(digest)) => self.put(CommittedValue::Copied(Box::new(key), digest)),
            (_, None) => self.remove(CommittedKey::Copied(Box::new(key))),
        }
        Outcome::Done
    }
}
