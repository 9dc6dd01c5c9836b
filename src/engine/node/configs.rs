//! Config listeners and their notifications.

use compact_str::CompactString;

use crate::{
    engine::node::{Node, NodeError, Output},
    model::{Cause, ClientId, CommittedChange, CommittedKey, ConfigKey, Now},
};

impl Node {
    /// A client listens to configs.
    pub(super) fn listen(
        &mut self,
        now: Now,
        client: &ClientId,
        configs: &[(ConfigKey, CompactString)],
    ) -> Result<(), NodeError> {
        Ok(self.change(now, Cause::Client, |registry| registry.listen(client, configs))?)
    }

    /// A client does not listen to configs any more.
    pub(super) fn unlisten(&mut self, now: Now, client: &ClientId, configs: &[ConfigKey]) {
        self.change(now, Cause::Client, |registry| configs.iter().for_each(|key| registry.unlisten(client, key)));
    }

    /// Readers see another text of a config, or another former version.
    pub(super) fn config_changed(&mut self, now: Now, change: CommittedChange) {
        let (CommittedChange::PutConfig(CommittedKey::Config(key), _)
        | CommittedChange::Gone(CommittedKey::Config(key))) = change
        else {
            return;
        };
        let configs = self.reader.configs();
        self.config_size = (configs.len(), configs.bytes());
        self.change(now, Cause::Committed, |registry| registry.config_changed(&key));
        self.outputs.push(Output::ConfigChanged(key));
    }
}
