//! Finds configs by their names, attributes and contents.

use std::ops::Range;

use compact_str::CompactString;
use roster_auth::Principal;
use roster_engine::acl::OperationId;
use roster_model::{Config, ConfigKey, ParamError, matches_pattern};

use crate::{Ops, OpsError};

/// Which configs of a namespace to find. An empty field matches all. In names, tags and contents
/// `*` stands for any text.
#[derive(Clone, Debug, Default)]
pub struct ConfigFilter {
    /// `*` for all.
    pub namespace: CompactString,
    /// Words in lower case. The name or the group must contain each of them.
    pub words: Vec<String>,
    /// A pattern for the group.
    pub group: CompactString,
    /// A pattern for the `dataId`.
    pub id: CompactString,
    /// The exact name of the application.
    pub app: CompactString,
    /// Any of these tags, separated by commas.
    pub tags: CompactString,
    /// Any of these formats, separated by commas.
    pub formats: CompactString,
    /// A pattern for the content.
    pub content: CompactString,
    /// Any of these serial numbers, sorted.
    pub serials: Vec<u64>,
}

impl ConfigFilter {
    /// Builds a filter that matches all configs of a namespace. A blank name means the default
    /// namespace. Fails for an illegal name, so handlers also use this to validate a namespace.
    pub fn all_of(namespace: &str) -> Result<Self, ParamError> {
        Ok(Self {
            namespace: ConfigKey::new(namespace, "", "any")?.namespace,
            ..Self::default()
        })
    }

    /// Whether a config passes all conditions except the namespace and the content, which is costly
    /// to search.
    fn matches_attributes(
        &self,
        Config {
            key,
            attributes,
            serial,
            ..
        }: &Config,
    ) -> bool {
        let matches = |pattern: &str, name| pattern.is_empty() || matches_pattern(pattern, name);
        let any = |list: &str, test: &dyn Fn(&str) -> bool| {
            list.is_empty() || list.split(',').map(str::trim).any(test)
        };
        let has = |word: &String| {
            [&key.id, &key.group]
                .iter()
                .any(|name| name.to_lowercase().contains(word.as_str()))
        };
        matches(&self.group, &key.group)
            && self.words.iter().all(has)
            && matches(&self.id, &key.id)
            && (self.app.is_empty() || attributes.app.as_ref() == Some(&self.app))
            && any(&self.tags, &|pattern| {
                attributes
                    .each_tag()
                    .any(|tag| matches_pattern(pattern, tag))
            })
            && any(&self.formats, &|format| {
                format.eq_ignore_ascii_case(attributes.format.name())
            })
            && (self.serials.is_empty() || self.serials.binary_search(serial).is_ok())
    }

    fn matches_content(&self, config: &Config) -> bool {
        self.content.is_empty() || matches_pattern(&self.content, &config.content.text())
    }
}

impl Ops {
    /// Searches the configs that the principal may read. Returns the number of all matches, and
    /// those whose index is in the range `page`, sorted by namespace, group and `dataId`.
    pub async fn find_configs(
        &self,
        principal: &Principal,
        filter: ConfigFilter,
        page: Range<usize>,
    ) -> Result<(usize, Vec<Config>), OpsError> {
        let configs = self.all_configs()?;
        let reader = principal.clone();
        let search = move || {
            let may_read =
                |config: &Config| reader.filter(OperationId::GetConfig, &config.key).is_some();
            let matches = |one: &&Config| {
                filter.matches_attributes(one) && may_read(one) && filter.matches_content(one)
            };
            let namespaces = configs
                .namespaces()
                .filter(|id| filter.namespace == "*" || filter.namespace == **id);
            let all: Vec<&Config> = namespaces
                .flat_map(|id| configs.of_namespace(id))
                .filter(matches)
                .collect();
            (
                all.len(),
                all.into_iter()
                    .take(page.end)
                    .skip(page.start)
                    .cloned()
                    .collect(),
            )
        };
        self.work_on_configs(principal, search).await
    }
}
