//! Applies what all nodes agreed on. It is never refused here, because it was checked before it was agreed on.

use std::collections::BTreeMap;

use crate::{
    engine::node::{Input, Node, NodeError, Poll, Reply},
    model::{
        Agreed, AgreedChange, AgreedKey, Cause, MetadataOperation, Now, PersistentOperation, Proposal, RegistryError,
        SteadyTime, Switches,
    },
};

impl Node {
    /// Applies changes that all nodes agreed on.
    pub(super) fn agreed(&mut self, now: Now, changes: Vec<AgreedChange>) {
        for change in changes {
            match change {
                AgreedChange::Put(Agreed::Namespace(namespace)) => {
                    self.reader.change_namespaces(|all| drop(all.insert(namespace.id.clone(), namespace)));
                }
                AgreedChange::Gone(AgreedKey::Namespace(id)) => {
                    self.reader.change_namespaces(|all| drop(all.remove(&id)));
                }
                AgreedChange::Put(Agreed::Switch(switch)) => self.switch(|all| all.set(switch)),
                AgreedChange::Gone(AgreedKey::Switch(name)) => self.switch(|all| all.reset(&name)),
                change if self.reader.change_access(&change) => {}
                change if self.reader.change_documents(&change) => self.document_changed(now, change),
                change => {
                    let cause = if self.reader.is_recovering() { Cause::Loaded } else { Cause::Agreed };
                    self.change(now, cause, |registry| registry.agree(change));
                }
            }
        }
    }

    /// Checks a proposal. If it registers an instance that needs a generated id, the instance gets it now.
    pub(super) fn judge(&mut self, now: Now, mut proposal: Box<Proposal>) -> Result<Reply, NodeError> {
        if let Proposal::Document(operation) = &*proposal {
            self.reader.documents().check(operation, &self.document_limits).map_err(RegistryError::from)?;
        }
        if !self.registry.judge(&proposal)? {
            return Ok(Reply::Judged(None));
        }
        if let Proposal::Instance(PersistentOperation::Register { service, instance }) = &mut *proposal {
            self.mint(now, service, std::slice::from_mut(instance));
        }
        if let Proposal::Metadata(MetadataOperation::Override { service, amendments }) = &mut *proposal {
            self.registry.stamp_amendments(self.steady_time(now.tick), service, amendments);
        }
        Ok(Reply::Judged(Some(proposal)))
    }

    /// The overrides that have ended here but are still in the Raft group, with their times.
    pub fn ended_overrides(&self) -> &BTreeMap<AgreedKey, SteadyTime> {
        self.registry.ended_overrides()
    }

    /// Changes switches on this node.
    pub(super) fn switch(&mut self, change: impl FnOnce(&mut Switches)) {
        self.reader.change_switches(change);
        let switches = self.reader.switches();
        self.push.switch(switches.pushes(), switches.push_cache());
        self.checks.switch(&switches);
    }

    /// Refuses requests for lists while this node may lack agreed changes that decide them.
    pub(super) fn check_recovered(&self, asked: &Input) -> Result<(), NodeError> {
        match asked {
            _ if !self.reader.is_recovering() => Ok(()),
            Input::Judge(_) => Err(NodeError::Recovering),
            Input::Subscribe { service, .. } | Input::Poll(Poll { service, .. }) => {
                self.reader.service(service).map(drop)
            }
            _ => Ok(()),
        }
    }
}
