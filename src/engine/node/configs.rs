//! Config listeners and their notifications.

use compact_str::CompactString;

use crate::{
    engine::{
        configs::ConfigChange,
        node::{Node, NodeError, Output},
    },
    model::{Cause, ClientId, ConfigKey, Now},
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

    /// Tells listeners and watchers of a change that readers see.
    pub(super) fn config_changed(&mut self, now: Now, change: ConfigChange) {
        if let ConfigChange::Existence(key) = &change {
            self.names.changed(|| key.clone().into());
        }
        let (ConfigChange::Content(key) | ConfigChange::Existence(key)) = change else { return };
        self.change(now, Cause::Committed(None), |registry| registry.config_changed(&key));
        self.outputs.push(Output::ConfigChanged(key));
    }
}
