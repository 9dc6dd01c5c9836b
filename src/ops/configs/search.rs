//! Finds configs by their names, attributes and contents.

use std::{borrow::Cow, ops::Range};

use compact_str::CompactString;
use roster_auth::Principal;
use roster_engine::{acl::OperationId, configs::Configs};
use roster_model::{Config, ConfigKey, ParamError, matches_pattern};
use roster_schema::{AppliedConfigEntry, AppliedConfigList, ConfigReference, ConfigVersion};

use crate::{OpsError, configs::ConfigOps};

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
    /// Whether the patterns and the application match in any case.
    pub ignores_case: bool,
    /// Any of these serial numbers, sorted.
    pub serials: Vec<u64>,
    /// Only the configs whose names sort after these, for a later page.
    pub after: Option<ConfigKey>,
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

    /// The configs that match and that the principal may read, sorted by name.
    fn select<'a>(
        &'a self,
        configs: &'a Configs,
        principal: &'a Principal,
    ) -> impl Iterator<Item = &'a Config> {
        configs
            .namespaces()
            .filter(move |namespace| self.namespace == "*" || self.namespace == **namespace)
            .flat_map(move |namespace| configs.of_namespace(namespace))
            .skip_while(move |config| self.after.as_ref().is_some_and(|last| config.key <= *last))
            // The content comes last, because it is costly to search.
            .filter(move |config| {
                self.matches_name(&config.key)
                    && self.matches_attributes(config)
                    && principal
                        .filter(OperationId::GetConfig, &config.key)
                        .is_some()
                    && self.matches_content(config)
            })
    }

    /// The form in which the filter compares a text.
    fn fold_case<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if self.ignores_case {
            text.to_lowercase().into()
        } else {
            text.into()
        }
    }

    fn matches(&self, pattern: &str, text: &str) -> bool {
        matches_pattern(&self.fold_case(pattern), &self.fold_case(text))
    }

    /// Whether the group and the `dataId` match their patterns, and contain all words.
    fn matches_name(&self, ConfigKey { group, id, .. }: &ConfigKey) -> bool {
        (self.group.is_empty() || self.matches(&self.group, group))
            && (self.id.is_empty() || self.matches(&self.id, id))
            && self
                .words
                .iter()
                .all(|word| id.to_lowercase().contains(word) || group.to_lowercase().contains(word))
    }

    /// Whether a config passes the conditions on application, tags, format and serial number.
    fn matches_attributes(&self, config: &Config) -> bool {
        let attributes = &config.attributes;
        let app_matches = self.app.is_empty()
            || attributes
                .app
                .as_ref()
                .is_some_and(|app| self.fold_case(app) == self.fold_case(&self.app));
        let tag_matches = is_empty_or_any(&self.tags, |pattern| {
            attributes.each_tag().any(|tag| self.matches(pattern, tag))
        });
        let format_matches = is_empty_or_any(&self.formats, |format| {
            format.eq_ignore_ascii_case(attributes.format.name())
        });
        let serial_matches =
            self.serials.is_empty() || self.serials.binary_search(&config.serial).is_ok();

        app_matches && tag_matches && format_matches && serial_matches
    }

    fn matches_content(&self, config: &Config) -> bool {
        self.content.is_empty() || self.matches(&self.content, &config.content.text())
    }
}

/// Whether a comma-separated list is empty, or has an item that passes `test`.
fn is_empty_or_any(list: &str, test: impl Fn(&str) -> bool) -> bool {
    list.is_empty() || list.split(',').map(str::trim).any(test)
}

impl ConfigOps<'_> {
    /// Searches the configs that the principal may read. Returns the number of all matches, and
    /// those whose index is in the range `page`, sorted by namespace, group and `dataId`.
    pub async fn find_configs(
        self,
        principal: &Principal,
        filter: ConfigFilter,
        page: Range<usize>,
    ) -> Result<(usize, Vec<Config>), OpsError> {
        let configs = self.ops.all_configs()?;
        let reader = principal.clone();
        self.ops
            .work_on_configs(principal, move || {
                let matches = Vec::from_iter(filter.select(&configs, &reader));
                let total = matches.len();
                let on_page = matches.into_iter().take(page.end).skip(page.start);
                (total, on_page.cloned().collect())
            })
            .await
    }

    /// Like [`ConfigOps::find_configs`], but stops after `limit` matches, and describes each with the
    /// names of its running gray releases. If there are more, it also returns the
    /// [`ConfigFilter::after`] that finds them.
    pub async fn list_configs(
        self,
        principal: &Principal,
        filter: ConfigFilter,
        limit: usize,
    ) -> Result<(Vec<ConfigVersion>, Option<ConfigKey>), OpsError> {
        let configs = self.ops.all_configs()?;
        let reader = principal.clone();
        self.ops
            .work_on_configs(principal, move || {
                let mut matches = filter.select(&configs, &reader).fuse();
                let mut versions = Vec::new();
                let mut last = None;
                for config in matches.by_ref().take(limit) {
                    versions.push(ConfigVersion {
                        gray_releases: configs.gray_names(&config.key),
                        ..ConfigVersion::from(config)
                    });
                    last = Some(&config.key);
                }

                let has_more = matches.next().is_some();
                (versions, last.filter(|_| has_more).cloned())
            })
            .await
    }

    /// What was last applied to the configs of a namespace that the principal may read.
    pub async fn applied_configs(
        self,
        principal: &Principal,
        namespace: CompactString,
    ) -> Result<AppliedConfigList, OpsError> {
        let configs = self.ops.all_configs()?;
        let reader = principal.clone();
        self.ops
            .work_on_configs(principal, move || {
                let mut list = AppliedConfigList::default();
                for applied in configs.applied_in(&namespace) {
                    if reader
                        .filter(OperationId::GetConfig, &applied.key)
                        .is_none()
                    {
                        continue;
                    }

                    // Somebody may have created the config again after its removal.
                    let removal = match configs.get(&applied.key, "") {
                        Some(_) => None,
                        None => applied.removal.as_ref(),
                    };
                    list.configs.push(AppliedConfigEntry {
                        config: ConfigReference::from(&applied.key),
                        md5: applied.md5.clone(),
                        removed_at: removal.map(|removal| removal.at),
                        removed_by: removal.map(|removal| removal.author.clone()),
                    });
                }
                list
            })
            .await
    }
}
