//! The dialog before a config changes: the diff, how many listeners it reaches, and what somebody
//! else has changed meanwhile.
//!
//! The form in the dialog names the MD5 that the diff was made against. So the API refuses the
//! change if the config changes once more, and the browser asks for a new review.

use askama::Template;
use compact_str::CompactString;
use roster_model::{Audience, Recipient};
use roster_ops::configs::compare::compare;
use roster_schema::{
    ConfigContentParams, ConfigDocument, ConfigListenerList, ConfigReference, ConfigVersion,
    ContentDiff, ErrorCode, SyntaxError, endpoints,
};

use crate::{
    config::{read_document, read_listeners},
    frame::{Frame, Section},
    links,
    visit::{PageError, PageResult, Visit, none_if},
    widgets::Texts,
};

/// The revision that selects the current version of a config.
const CURRENT_REVISION: &str = "";

/// What the form in the dialog does.
enum ReviewedChange {
    /// Publishes the draft in the editor, to all clients or as a gray release. A config that
    /// `is_new` has no stored attributes, so those in the form are sent even if they were not
    /// edited.
    Publish { is_new: bool },
    /// Restores this former version.
    Restore(u64),
    /// Promotes this version of a gray release.
    Promote(Box<ConfigVersion>),
}

/// What somebody else did to a config while the visitor was editing it.
struct ConcurrentChange {
    /// The version that is current now. `None` if the config was removed.
    version: Option<ConfigVersion>,
    /// The changes since the version from which the draft began.
    diff: ContentDiff,
}

#[derive(Template)]
#[template(path = "review.html")]
struct ReviewDialog<'a> {
    frame: Frame<'a>,
    config: &'a ConfigReference,
    change: ReviewedChange,
    /// The MD5 of the content that the change replaces. Empty if there is none.
    md5: CompactString,
    diff: &'a ContentDiff,
    syntax_error: Option<&'a SyntaxError>,
    concurrent: Option<ConcurrentChange>,
    /// The running gray release that a new one would replace, and how it differs from the config.
    replaced_gray: Option<(ConfigVersion, ContentDiff)>,
    listeners: &'a ConfigListenerList,
    /// The number of listeners that would get the new content.
    reached: usize,
}

impl ReviewDialog<'_> {
    /// Makes this the review of the gray release `gray`. The form then expects the MD5 of the
    /// running release of that name, or that there is none.
    async fn switch_to_gray(&mut self, visit: &Visit, gray: &str) -> Result<(), PageError> {
        self.frame.title = visit.t("start-gray").into_owned();
        self.replaced_gray = running_gray(visit, self.config, gray).await?;
        self.md5 = match &self.replaced_gray {
            Some((running, _)) => running.md5.clone(),
            None => CompactString::default(),
        };
        Ok(())
    }
}

/// How many listeners a new content for `audience` would reach. The clients of a gray release keep
/// their content when the config itself changes.
fn count_reached(list: &ConfigListenerList, audience: &Audience) -> usize {
    let all = list.listeners.iter();
    match audience {
        Audience::All => all.filter(|one| one.gray.is_empty()).count(),
        some => all
            .filter(|one| {
                some.includes(&Recipient {
                    address: (&one.address).into(),
                    tag: (&one.tag).into(),
                })
            })
            .count(),
    }
}

/// Reads what has happened to a config since the revision `base`, which is 0 if the config did not
/// exist then.
async fn concurrent_change(
    visit: &Visit,
    config: &ConfigReference,
    base: u64,
) -> Result<ConcurrentChange, PageError> {
    let current = read_document(visit, config, CURRENT_REVISION).await?;
    // The history has no revision 0, and may have dropped an old one. Then all of the current
    // content is shown as new.
    let before = match read_document(visit, config, &base.to_string()).await {
        Err(error) if error.is(ErrorCode::RevisionNotFound) => ConfigDocument::default(),
        found => found?,
    };
    let diff = compare(&before.content, &current.content);
    Ok(ConcurrentChange {
        version: Some(current.version).filter(|version| version.revision != 0),
        diff,
    })
}

/// Reads the running gray release with the name `gray`, and how it differs from the config.
async fn running_gray(
    visit: &Visit,
    config: &ConfigReference,
    gray: &str,
) -> Result<Option<(ConfigVersion, ContentDiff)>, PageError> {
    let params = ConfigContentParams {
        config: config.clone(),
        gray: gray.into(),
        ..Default::default()
    };
    let running = visit.ask(endpoints::GET_CONFIG, &params).await;
    let running = none_if(ErrorCode::GrayReleaseNotFound, running);
    let Some(running) = none_if(ErrorCode::ConfigNotFound, running)?.flatten() else {
        return Ok(None);
    };

    let current = read_document(visit, config, CURRENT_REVISION).await?;
    let diff = compare(&current.content, &running.content);
    Ok(Some((running.version, diff)))
}

/// `POST /console/config/review?namespace=&group=&dataId=&base=&betaIps=&tag=`, with the body of
/// `/roster/v1/configs/compare`: the review of a draft that began with the revision `base`.
pub(super) async fn review_draft(visit: &Visit) -> PageResult {
    let config = visit.config();
    // The API compares the draft with the stored config, whose revision and MD5 it also returns.
    let comparison = visit.forward(endpoints::COMPARE_CONFIG).await?;
    let listeners = read_listeners(visit, &config).await?;

    let mut dialog = ReviewDialog {
        frame: visit.frame(Section::Configs, visit.t("review")),
        config: &config,
        change: ReviewedChange::Publish {
            is_new: comparison.revision.is_none(),
        },
        md5: comparison.md5,
        diff: &comparison.diff,
        syntax_error: comparison.syntax_error.as_ref(),
        concurrent: None,
        replaced_gray: None,
        reached: 0,
        listeners: &listeners,
    };

    // Somebody else may have changed the config since the editor was opened. Revision 0 stands for
    // a config that does not exist.
    let opened_revision = visit.param("base").parse().unwrap_or_default();
    let current_revision = comparison.revision.unwrap_or_default();
    if current_revision != opened_revision {
        dialog.concurrent = Some(concurrent_change(visit, &config, opened_revision).await?);
    }

    // The API says what is wrong with an invalid audience when the form is sent.
    let Ok(audience) = Audience::new(visit.param("betaIps"), visit.param("tag")) else {
        return Ok(dialog.render()?);
    };
    dialog.reached = count_reached(&listeners, &audience);

    // A gray release replaces the running one of its name, and not the config itself.
    let gray = audience.gray_name();
    if !gray.is_empty() {
        dialog.switch_to_gray(visit, &gray).await?;
    }
    Ok(dialog.render()?)
}

/// `GET /console/config/review?namespace=&group=&dataId=&revision=`: the review before a former
/// version is restored, or before the version of a gray release is promoted.
pub(super) async fn review_version(visit: &Visit) -> PageResult {
    let config = visit.config();
    let (current, chosen, listeners) = tokio::try_join!(
        read_document(visit, &config, CURRENT_REVISION),
        read_document(visit, &config, visit.param("revision")),
        read_listeners(visit, &config),
    )?;

    let title;
    let change;
    if chosen.version.gray.is_empty() {
        title = visit.t_with("restore-version", "revision", chosen.version.revision);
        change = ReviewedChange::Restore(chosen.version.revision);
    } else {
        title = visit.t("promote");
        change = ReviewedChange::Promote(Box::new(chosen.version));
    }

    let dialog = ReviewDialog {
        frame: visit.frame(Section::Configs, title),
        config: &config,
        change,
        md5: current.version.md5,
        diff: &compare(&current.content, &chosen.content),
        syntax_error: None,
        concurrent: None,
        replaced_gray: None,
        reached: count_reached(&listeners, &Audience::All),
        listeners: &listeners,
    };
    Ok(dialog.render()?)
}
