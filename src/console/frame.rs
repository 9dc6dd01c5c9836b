//! The layout that all pages share: navigation, the namespace switch, and the formats of numbers
//! and times.

use std::fmt::Display;

use std::borrow::Borrow;

use roster_model::{Language, Millis, ResourceKind, moment};
use roster_schema::NamespaceEntry;

use crate::{
    ROOT,
    assets::Assets,
    links::{self, url},
    visit::Visit,
    widgets::{Icon, Label, Texts, Timestamp, grouped, icon},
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
    Cluster,
    Origins,
    Problems,
    Namespaces,
    Users,
    Audit,
}

impl Section {
    /// The path of the first page of the section.
    fn path(self) -> &'static str {
        match self {
            Self::None | Self::Overview => ROOT,
            Self::Services => "/console/services",
            Self::Configs => "/console/configs",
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
    pub(super) user: &'a str,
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
}

impl Visit {
    /// Builds the data for the layout around a page: title, user, switches, and links to the
    /// sections that the visitor may see, with `section` as the current one.
    pub(super) fn frame(&self, section: Section, title: impl Into<String>) -> Frame<'_> {
        // All links keep a namespace that the URL names.
        let named = Some(self.param("namespace"))
            .filter(|id| *id != "*")
            .unwrap_or_default();
        let reads = |kind| self.principal.reads_some(kind, None);
        let all = [
            (
                Section::Overview,
                icon("layout-dashboard"),
                self.t("overview"),
                true,
            ),
            (
                Section::Services,
                icon("boxes"),
                self.t("services"),
                reads(ResourceKind::Services),
            ),
            (
                Section::Configs,
                icon("file-code"),
                self.t("configs"),
                reads(ResourceKind::Configs),
            ),
            (Section::Cluster, icon("server"), self.t("cluster"), true),
            (
                Section::Origins,
                icon("arrow-left-right"),
                self.t("origins"),
                self.is_admin,
            ),
            (
                Section::Problems,
                icon("stethoscope"),
                self.t("problems"),
                self.is_admin,
            ),
            (
                Section::Namespaces,
                icon("layers"),
                self.t("namespaces"),
                true,
            ),
            (
                Section::Users,
                icon("users"),
                self.t("users"),
                self.is_admin,
            ),
            (
                Section::Audit,
                icon("scroll-text"),
                self.t("audit"),
                self.is_admin,
            ),
        ];
        let sections =
            all.into_iter()
                .filter(|(.., is_seen)| *is_seen)
                .map(|(of, icon, name, _)| NavLink {
                    href: links::in_namespace(of.path(), named),
                    icon,
                    name,
                    is_here: of == section,
                });
        let other = if self.language == Language::English {
            Language::Chinese
        } else {
            Language::English
        }
        .code();
        let separator = if self.uri.query().is_some_and(|query| !query.is_empty()) {
            '&'
        } else {
            '?'
        };
        let here = self.uri.path_and_query().map_or("", |here| here.as_str());
        Frame {
            language: self.language,
            assets: Assets::get(),
            title: title.into(),
            user: self.user.as_deref().unwrap_or_default(),
            is_admin: self.is_admin,
            sections: sections.collect(),
            section_path: section.path(),
            other_language: (format!("{here}{separator}language={other}"), other),
            host: self.host(),
            namespace: if named.is_empty() { &self.home } else { named },
            namespaces: &self.namespaces,
        }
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
    /// Builds the links to the previous and the next page for page `number`, from 1, of a list with
    /// `entries` entries. They lead to `path`, with `query` and the parameter `page`.
    pub(super) fn new(path: &str, query: &[(&str, &str)], number: usize, entries: usize) -> Self {
        let count = entries.div_ceil(PAGE_SIZE).max(1);
        let link = |number: usize| {
            url(
                path,
                query
                    .iter()
                    .copied()
                    .chain([("page", number.to_string().as_str())]),
            )
        };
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
            let pager = Pager::new("/p", &[("name", "a b"), ("group", "")], number, entries);
            (pager.count, pager.previous, pager.next)
        };
        let link = |number| Some(format!("/p?name=a+b&page={number}"));
        assert_eq!(links(1, 0), (1, None, None));
        assert_eq!(links(1, 51), (2, None, link(2)));
        assert_eq!(links(2, 100), (2, link(1), None));
        assert_eq!(links(9, 100), (2, link(2), None), "after the end");
    }
}
