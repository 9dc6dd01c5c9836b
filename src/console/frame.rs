//! The layout that all pages share: navigation, links, and the formats of numbers and times.

pub(super) use roster_model::moment;
use roster_model::{Millis, ResourceKind};

use crate::{assets::Assets, texts::Texts, visit::Visit};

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

/// A link, and whether it leads to this page.
pub(super) struct NavLink {
    pub(super) href: String,
    pub(super) name: String,
    pub(super) is_here: bool,
}

/// The parts of a page around its content.
pub(super) struct Frame<'a> {
    pub(super) text: &'static Texts,
    pub(super) assets: &'static Assets,
    pub(super) title: String,
    pub(super) user: &'a str,
    pub(super) is_admin: bool,
    pub(super) sections: Vec<NavLink>,
    /// This page in the other language.
    pub(super) other_language: String,
    /// The address of this node, as the browser knows it.
    pub(super) host: &'a str,
    /// The namespace of the page.
    pub(super) namespace: &'a str,
}

impl Visit {
    /// Builds the data for the layout around a page: title, user, language switch, and links to the sections that the
    /// visitor may see, with `section` as the current one.
    pub(super) fn frame(&self, section: Section, title: impl Into<String>) -> Frame<'_> {
        let text = self.text;
        let namespace = Some(self.param("namespace")).filter(|id| *id != "*").unwrap_or_default();
        let reads = |kind| self.principal.reads_some(kind, None);
        let of_namespace = |path| url(path, [("namespace", namespace)]);
        let all = [
            (Section::Overview, super::ROOT.to_owned(), text.overview, true),
            (Section::Services, of_namespace("/console/services"), text.services, reads(ResourceKind::Services)),
            (Section::Configs, of_namespace("/console/configs"), text.configs, reads(ResourceKind::Configs)),
            (Section::Cluster, "/console/cluster".to_owned(), text.cluster, true),
            (Section::Origins, "/console/origins".to_owned(), text.origins, self.is_admin),
            (Section::Problems, "/console/problems".to_owned(), text.problems, self.is_admin),
            (Section::Namespaces, "/console/namespaces".to_owned(), text.namespaces, true),
            (Section::Users, "/console/users".to_owned(), text.users, self.is_admin),
            (Section::Audit, "/console/audit".to_owned(), text.audit, self.is_admin),
        ];
        let seen = all.into_iter().filter(|(.., is_seen)| *is_seen);
        let sections =
            seen.map(|(of, href, name, _)| NavLink { href, name: name.to_owned(), is_here: of == section }).collect();
        let separator = if self.uri.query().is_some_and(|query| !query.is_empty()) { '&' } else { '?' };
        let here = self.uri.path_and_query().map_or("", |here| here.as_str());
        Frame {
            text,
            assets: Assets::get(),
            title: title.into(),
            user: self.user.as_deref().unwrap_or_default(),
            is_admin: self.is_admin,
            sections,
            other_language: format!("{here}{separator}language={}", text.other_code),
            host: self.host(),
            namespace: Some(self.namespace()).filter(|id| *id != "*").unwrap_or(&self.home),
        }
    }
}

/// A path with a query. Empty values are left out.
pub(super) fn url<'a>(path: &str, query: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut encoded = form_urlencoded::Serializer::new(String::new());
    encoded.extend_pairs(query.into_iter().filter(|(_, value)| !value.is_empty()));
    let query = encoded.finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

/// The URL of a service's page in the console.
pub(super) fn service_url(namespace: &str, group: &str, service: &str) -> String {
    url("/console/service", [("namespace", namespace), ("group", group), ("service", service)])
}

/// Formats a duration in the language of `text`, rounded down to its greatest unit, such as `3 min`.
pub(super) fn duration(text: &Texts, millis: Millis) -> String {
    let units = [(86_400_000, text.days), (3_600_000, text.hours), (60_000, text.minutes), (1_000, text.seconds)];
    match units.into_iter().find(|(length, _)| millis >= *length) {
        Some((length, unit)) => format!("{} {unit}", millis / length),
        None => format!("{millis} ms"),
    }
}

/// A number with a comma between thousands.
pub(super) fn grouped(number: usize) -> String {
    let digits = number.to_string();
    let mut shown = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            shown.push(',');
        }
        shown.push(digit);
    }
    shown
}

/// Links to the other pages of a list.
pub(super) struct Pager {
    pub(super) number: usize,
    pub(super) count: usize,
    pub(super) previous: Option<String>,
    pub(super) next: Option<String>,
}

impl Pager {
    /// Builds the links to the previous and the next page for page `number`, from 1, of a list with `entries` entries.
    /// They lead to `path`, with `query` and the parameter `page`.
    pub(super) fn new(path: &str, query: &[(&str, &str)], number: usize, entries: usize) -> Self {
        let count = entries.div_ceil(PAGE_SIZE).max(1);
        let link = |number: usize| url(path, query.iter().copied().chain([("page", number.to_string().as_str())]));
        Self {
            number,
            count,
            previous: (number > 1).then(|| link((number - 1).min(count))),
            next: (number < count).then(|| link(number + 1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::texts::Texts;

    #[test]
    fn numbers_times_and_durations_are_short() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!(moment(1_700_000_000_000), "2023-11-14T22:13:20Z");
        let english = Texts::of("en");
        assert_eq!([5, 59_999, 7_200_000].map(|millis| duration(english, millis)), ["5 ms", "59 s", "2 h"]);
    }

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
