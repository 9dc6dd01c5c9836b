//! The layout that all pages share: navigation, the namespace switch, and the formats of numbers
//! and times.

use std::{borrow::Borrow, fmt::Display};

use compact_str::CompactString;
use roster_model::{Language, Millis, ResourceKind, moment};
use roster_schema::{ClusterVerdict, NamespaceEntry};

use crate::{
    ROOT,
    assets::Assets,
    links::{self, url},
    page_context::{self, PageContext},
    widgets::{Icon, Label, SortableColumn, Texts, Timestamp, grouped, icon},
};

/// Entries per page of a list.
pub(super) const PAGE_SIZE: usize = 50;

/// A part of the console with its own link in the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    None,
    Overview,
    Services,
    Configs,
    Ai,
    Cluster,
    Origins,
    Problems,
    Namespaces,
    Users,
    Audit,
}

impl Section {
    /// The sections in the navigation, from top to bottom.
    const LINKED: [Self; 10] = [
        Self::Overview,
        Self::Services,
        Self::Configs,
        Self::Ai,
        Self::Cluster,
        Self::Origins,
        Self::Problems,
        Self::Namespaces,
        Self::Users,
        Self::Audit,
    ];

    /// The icon and the text of the section's link.
    fn caption(self, context: &PageContext) -> (Icon, Label) {
        match self {
            Self::None | Self::Overview => (icon("layout-dashboard"), context.t("overview")),
            Self::Services => (icon("boxes"), context.t("services")),
            Self::Configs => (icon("file-code"), context.t("configs")),
            Self::Ai => (icon("radio-tower"), context.t("ai-registries")),
            Self::Cluster => (icon("server"), context.t("cluster")),
            Self::Origins => (icon("arrow-left-right"), context.t("origins")),
            Self::Problems => (icon("stethoscope"), context.t("problems")),
            Self::Namespaces => (icon("layers"), context.t("namespaces")),
            Self::Users => (icon("users"), context.t("users")),
            Self::Audit => (icon("scroll-text"), context.t("audit")),
        }
    }

    /// Whether the section has anything that the visitor may read.
    fn is_visible(self, context: &PageContext) -> bool {
        match self {
            Self::None | Self::Overview | Self::Cluster | Self::Namespaces => true,
            Self::Services => context
                .principal
                .may_read_some(ResourceKind::Services, None),
            Self::Configs => context.principal.may_read_some(ResourceKind::Configs, None),
            Self::Ai => context.console.ops.ai(&context.principal).has_entries(),
            Self::Problems => context.principal.may_get_doctor_report(),
            Self::Origins | Self::Users | Self::Audit => context.is_admin,
        }
    }

    /// The path of the first page of the section.
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::None | Self::Overview => ROOT,
            Self::Services => "/console/services",
            Self::Configs => "/console/configs",
            Self::Ai => "/console/ai",
            Self::Cluster => "/console/cluster",
            Self::Origins => "/console/origins",
            Self::Problems => "/console/problems",
            Self::Namespaces => "/console/namespaces",
            Self::Users => "/console/users",
            Self::Audit => "/console/audit",
        }
    }
}

/// A link in the navigation, and whether it leads to the section of this page.
pub(super) struct NavLink {
    pub(super) href: String,
    pub(super) icon: Icon,
    pub(super) name: Label,
    pub(super) is_here: bool,
}

/// The parts of a page around its content.
pub(super) struct Frame<'a> {
    pub(super) language: Language,
    pub(super) assets: &'static Assets,
    pub(super) title: String,
    /// Why the cluster is read-only, if it is. Each page begins with this.
    pub(super) outage: Option<Label>,
    pub(super) user: &'a str,
    /// What the provider of single sign-on calls the visitor.
    pub(super) display_name: Option<CompactString>,
    pub(super) is_admin: bool,
    pub(super) sections: Vec<NavLink>,
    /// The first page of this page's section. The namespace switch leads there.
    pub(super) section_path: &'static str,
    /// This page in the other language, and the code of that language.
    pub(super) other_language: (String, &'static str),
    /// The address of this node, as the browser knows it.
    pub(super) host: &'a str,
    /// The namespace of the page.
    pub(super) namespace: &'a str,
    /// The namespaces in which the visitor may read something.
    pub(super) namespaces: &'a [NamespaceEntry],
    context: &'a PageContext,
}

impl PageContext {
    /// Builds the data for the layout around a page: title, user, switches, and links to the
    /// sections that the visitor may see, with `section` as the current one.
    pub(super) fn frame(&self, section: Section, title: impl Into<String>) -> Frame<'_> {
        // All links keep a namespace that the URL names. `*`, a search in all of them, names none.
        let named = match self.param("namespace") {
            "*" => "",
            namespace => namespace,
        };

        Frame {
            language: self.language,
            assets: Assets::get(),
            title: title.into(),
            outage: match self.verdict {
                Some(ClusterVerdict::NoQuorum) => Some(self.t("no-quorum")),
                Some(ClusterVerdict::NoLeader) => Some(self.t("no-leader")),
                _ => None,
            },
            user: self.user.as_deref().unwrap_or_default(),
            display_name: self.principal.display_name(),
            is_admin: self.is_admin,
            sections: self.navigation(section, named),
            section_path: section.path(),
            other_language: self.other_language(),
            host: self.host(),
            namespace: if named.is_empty() { &self.home } else { named },
            namespaces: &self.namespaces,
            context: self,
        }
    }

    /// The links to the sections that the visitor may see, in `namespace` unless that is empty.
    fn navigation(&self, current: Section, namespace: &str) -> Vec<NavLink> {
        let mut navigation = Vec::new();
        for section in Section::LINKED {
            if section.is_visible(self) {
                let (icon, name) = section.caption(self);
                navigation.push(NavLink {
                    href: links::in_namespace(section.path(), namespace),
                    icon,
                    name,
                    is_here: section == current,
                });
            }
        }
        navigation
    }

    /// The URL of this page in the other language, and the code of that language.
    fn other_language(&self) -> (String, &'static str) {
        let code = match self.language {
            Language::English => Language::Chinese.code(),
            Language::Chinese => Language::English.code(),
        };
        let separator = match self.uri.query() {
            None | Some("") => '?',
            Some(_) => '&',
        };

        let here = self.uri.path_and_query().map_or("", |here| here.as_str());
        (format!("{here}{separator}language={code}"), code)
    }
}

impl Texts for Frame<'_> {
    fn language(&self) -> Language {
        self.language
    }
}

/// What templates call to format values.
impl Frame<'_> {
    pub(super) fn icon(&self, name: &'static str) -> Icon {
        icon(name)
    }

    /// The markup for a time in milliseconds since 1970.
    pub(super) fn time(&self, at: impl Borrow<Millis>) -> Timestamp {
        Timestamp {
            moment: moment(*at.borrow()),
        }
    }

    /// A number with a comma between thousands.
    pub(super) fn number(&self, number: impl Display) -> String {
        grouped(number)
    }

    /// A duration in milliseconds, rounded down to its greatest unit, such as `3 min`.
    pub(super) fn duration(&self, millis: impl Borrow<Millis>) -> Label {
        match *millis.borrow() {
            millis @ ..1_000 => self.t_with("milliseconds", "count", millis),
            millis @ ..60_000 => self.t_with("seconds", "count", millis / 1_000),
            millis @ ..3_600_000 => self.t_with("minutes", "count", millis / 60_000),
            millis @ ..86_400_000 => self.t_with("hours", "count", millis / 3_600_000),
            millis => self.t_with("days", "count", millis / 86_400_000),
        }
    }

    /// The head of a column by which the server sorts. Its link leads to the first page, and
    /// reverses the order if the table is sorted by this column already.
    pub(super) fn column(&self, name: &str, label: Label, class: &'static str) -> SortableColumn {
        let order = self.context.sort_order();
        let (direction, next) = if order.column != name {
            ("none", name.to_owned())
        } else if order.is_descending {
            ("descending", name.to_owned())
        } else {
            ("ascending", format!("-{name}"))
        };

        let uri = &self.context.uri;
        let mut query = page_context::params(uri);
        query.retain(|(key, _)| !["sort", "page", "after"].contains(&key.as_str()));
        query.push(("sort".into(), next));
        let pairs = query
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        SortableColumn {
            label,
            href: url(uri.path(), pairs),
            class,
            direction,
        }
    }

    /// The pager for the list of this page, which has `entries` entries.
    pub(super) fn pager(&self, entries: usize) -> Pager {
        Pager::new(self.context, entries)
    }

    /// The URL of this page with another value for one parameter.
    pub(super) fn url_with(&self, name: &str, value: &str) -> String {
        self.context.url_with(name, value)
    }

    /// Whether the page is about all namespaces.
    pub(super) fn is_about_all_namespaces(&self) -> bool {
        self.context.namespace() == "*"
    }

    /// Whether the page is about this namespace alone.
    pub(super) fn is_about(&self, namespace: &str) -> bool {
        self.context.namespace() == namespace
    }

    /// The name of a namespace as the switch shows it.
    pub(super) fn namespace_name<'a>(&'a self, id: &'a str) -> &'a str {
        let entry = self.namespaces.iter().find(|entry| entry.id == id);
        entry.map_or(id, |entry| &entry.name)
    }

    /// The namespaces of the page in which the visitor may register instances.
    pub(super) fn namespaces_for_instances(&self) -> Vec<CompactString> {
        let mut ids = vec![self.namespace.into()];
        if self.is_about_all_namespaces() {
            ids = Vec::from_iter(self.namespaces.iter().map(|entry| entry.id.clone()));
        }
        ids.retain(|id| self.context.may_write_in(ResourceKind::Services, id));
        ids
    }

    /// Whether applications can use a namespace without credentials.
    pub(super) fn allows_anonymous_access(&self, namespace: &str) -> bool {
        let mut namespaces = self.namespaces.iter();
        namespaces.any(|entry| entry.id == namespace && entry.anonymous_access)
    }

    /// Whether the namespace of the page is missing in the switch, because nothing exists in it
    /// yet.
    pub(super) fn is_unlisted_namespace(&self) -> bool {
        self.namespaces.iter().all(|one| one.id != self.namespace)
    }
}

/// Links to the other pages of a list.
pub(super) struct Pager {
    pub(super) number: usize,
    pub(super) count: usize,
    pub(super) previous: Option<String>,
    pub(super) next: Option<String>,
}

impl Pager {
    /// The pager for the list of a page, which has `entries` entries.
    pub(super) fn new(context: &PageContext, entries: usize) -> Self {
        let link = |number: usize| context.url_with("page", &number.to_string());
        Self::linking(context.page_number(), entries, link)
    }

    /// Builds the links to the neighbors of page `number`, which counts from 1.
    fn linking(number: usize, entries: usize, link: impl Fn(usize) -> String) -> Self {
        let count = entries.div_ceil(PAGE_SIZE).max(1);
        Self {
            number,
            count,
            previous: (number > 1).then(|| link((number - 1).min(count))),
            next: (number < count).then(|| link(number + 1)),
        }
    }

    /// The entries of a whole list that are on this page.
    pub(super) fn part_of<'a, T>(&self, all: &'a [T]) -> &'a [T] {
        all.chunks(PAGE_SIZE)
            .nth(self.number - 1)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_page_has_no_next_one() {
        let links = |number, entries| {
            let pager = Pager::linking(number, entries, |number| number.to_string());
            (pager.count, pager.previous, pager.next)
        };
        let link = |number: usize| Some(number.to_string());
        assert_eq!(links(1, 0), (1, None, None));
        assert_eq!(links(1, 51), (2, None, link(2)));
        assert_eq!(links(2, 100), (2, link(1), None));
        assert_eq!(links(9, 100), (2, link(2), None), "after the end");
    }
}
