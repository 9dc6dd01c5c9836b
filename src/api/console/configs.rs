//! Configs with their versions.

use askama::Template;
use imara_diff::{Algorithm, Diff, InternedInput, Token};
use serde::Deserialize;

use crate::{
    api::console::{
        frame::{Frame, PAGE_SIZE, Pager, Section, grouped, moment, url},
        namespaces::{NamespaceRow, all_namespaces},
        visit::{PageError, PageResult, Visit},
    },
    model::{DEFAULT_GROUP, Millis},
};

/// Unchanged lines around each change.
const CONTEXT_LINES: usize = 3;

/// A version of a config, as the API returns it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConfigVersionRow {
    group: String,
    data_id: String,
    format: String,
    md5: String,
    revision: u64,
    bytes: usize,
    changed_at: Millis,
    user: String,
    address: String,
    /// Only [`text`] answers it.
    #[serde(default)]
    content: String,
    /// The change that removed the config.
    removed: Option<serde::de::IgnoredAny>,
}

impl ConfigVersionRow {
    fn moment(&self) -> String {
        moment(self.changed_at)
    }

    /// The user, or the address if nobody had to log in.
    fn by(&self) -> &str {
        if self.user.is_empty() { &self.address } else { &self.user }
    }

    fn href(&self, namespace: &str) -> String {
        url("/console/config", [("namespace", namespace), ("group", &self.group), ("dataId", &self.data_id)])
    }
}

#[derive(Template)]
#[template(path = "configs.html")]
struct ConfigsPage<'a> {
    frame: Frame<'a>,
    namespaces: Vec<NamespaceRow>,
    namespace: &'a str,
    name: &'a str,
    group: &'a str,
    total: String,
    rows: Vec<ConfigVersionRow>,
    pager: Pager,
}

/// `GET /console/configs?namespace=&name=&group=&page=`
pub(super) async fn list(visit: &Visit) -> PageResult {
    let (namespace, name, group) = (visit.namespace(), visit.param("name"), visit.param("group"));
    let pattern = |part: &str| if part.is_empty() { String::new() } else { format!("*{part}*") };
    let (names, groups) = (pattern(name), pattern(group));
    let query = [("namespace", namespace), ("dataId", names.as_str()), ("group", &groups)];
    let (all, namespaces) =
        tokio::join!(visit.ask::<Vec<ConfigVersionRow>>("/roster/v1/configs", query), all_namespaces(visit));
    let (all, number) = (all?, visit.page_number());
    let shared = [("namespace", visit.param("namespace")), ("name", name), ("group", group)];
    let page = ConfigsPage {
        frame: visit.frame(Section::Configs, visit.text.configs),
        namespaces: namespaces?,
        namespace,
        name,
        group,
        total: grouped(all.len()),
        pager: Pager::new("/console/configs", &shared, number, all.len()),
        rows: all.into_iter().skip((number - 1).saturating_mul(PAGE_SIZE)).take(PAGE_SIZE).collect(),
    };
    Ok(page.render()?)
}

/// A line of a diff.
struct DiffLine {
    /// The class of its color. Empty for an unchanged line.
    class: &'static str,
    /// What happened to it, for people who do not see the color.
    sign: &'static str,
    text: String,
}

/// The changed lines with some lines around them.
fn compare(before: &str, after: &str) -> Vec<DiffLine> {
    let input = InternedInput::new(before, after);
    let mut diff = Diff::compute(Algorithm::Myers, &input);
    diff.postprocess_lines(&input);
    let (mut lines, mut shown) = (Vec::new(), 0);
    let mut add = |class, sign, tokens: &[Token]| {
        let text = |token: &Token| input.interner[*token].trim_end_matches(['\r', '\n']).to_owned();
        lines.extend(tokens.iter().map(|token| DiffLine { class, sign, text: text(token) }));
    };
    let mut hunks = diff.hunks().peekable();
    while let Some(hunk) = hunks.next() {
        let (start, end) = (hunk.before.start as usize, hunk.before.end as usize);
        add("", " ", &input.before[start.saturating_sub(CONTEXT_LINES).max(shown)..start]);
        add("removed", "-", &input.before[start..end]);
        add("added", "+", &input.after[hunk.after.start as usize..hunk.after.end as usize]);
        shown = hunks.peek().map_or(input.before.len(), |next| next.before.start as usize).min(end + CONTEXT_LINES);
        add("", " ", &input.before[end..shown]);
    }
    lines
}

#[derive(Template)]
#[template(path = "config.html")]
struct ConfigPage<'a> {
    frame: Frame<'a>,
    namespace: &'a str,
    group: &'a str,
    data_id: &'a str,
    /// The version that is shown. None for a new config, and for one that was removed.
    shown: Option<ConfigVersionRow>,
    is_current: bool,
    /// The changes from the shown version to the current one.
    compared: Option<Vec<DiffLine>>,
    versions: Vec<ConfigVersionRow>,
}

impl ConfigPage<'_> {
    fn is_format(&self, format: &str) -> bool {
        self.shown.as_ref().is_some_and(|shown| shown.format == format)
    }

    fn version(&self, revision: &u64, compare: &str) -> String {
        let revision = revision.to_string();
        let names = [("namespace", self.namespace), ("group", self.group), ("dataId", self.data_id)];
        url("/console/config", names.into_iter().chain([("revision", revision.as_str()), ("compare", compare)]))
    }
}

/// A version with its content. None if there is no such config.
async fn text(visit: &Visit, names: [(&str, &str); 3], revision: &str) -> Result<Option<ConfigVersionRow>, PageError> {
    match visit.ask("/roster/v1/configs/content", names.into_iter().chain([("revision", revision)])).await {
        Ok(version) => Ok(Some(version)),
        Err(error) if error.is_not_found() && revision.is_empty() => Ok(None),
        Err(error) => Err(error),
    }
}

/// `GET /console/config?namespace=&group=&dataId=&revision=&compare=`. Without a config it is a form for a new one.
pub(super) async fn show(visit: &Visit) -> PageResult {
    let group = Some(visit.param("group")).filter(|group| !group.is_empty()).unwrap_or(DEFAULT_GROUP);
    let (namespace, data_id, revision) = (visit.namespace(), visit.param("dataId"), visit.param("revision"));
    let names = [("namespace", namespace), ("group", group), ("dataId", data_id)];
    let (mut versions, mut shown, mut is_current, mut compared) = (Vec::new(), None, true, None);
    if !data_id.is_empty() {
        versions = visit.ask("/roster/v1/configs/versions", names).await?;
        shown = text(visit, names, revision).await?;
        let current = if revision.is_empty() { None } else { text(visit, names, "").await? };
        if let (Some(shown), Some(current)) = (&shown, &current) {
            is_current = shown.revision == current.revision;
            compared = (!visit.param("compare").is_empty()).then(|| compare(&shown.content, &current.content));
        } else {
            is_current = revision.is_empty();
        }
    }
    let title = if data_id.is_empty() { visit.text.new_config } else { data_id };
    let frame = visit.frame(Section::Configs, title);
    let page = ConfigPage { frame, namespace, group, data_id, shown, is_current, compared, versions };
    Ok(page.render()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_has_the_changed_lines_and_some_around_them() {
        let many: String = (0..20).map(|line| format!("{line}\n")).collect();
        let signs = |before: &str, after: &str| compare(before, after).iter().map(|line| line.sign).collect::<String>();
        assert_eq!(signs("a\nb\n", "a\nb\n"), "");
        assert_eq!(signs("a\nb\r\nc", "a\nx\nc"), " -+ ");
        assert_eq!(signs(&many, &many.replace("10\n", "x\n")), "   -+   ");
    }
}
