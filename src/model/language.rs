//! The languages of messages for operators. The texts are in `src/locales/`, in the format
//! [Fluent](https://projectfluent.org), one file for each crate and language.

use std::{borrow::Cow, fmt::Display};

use fluent_bundle::{FluentArgs, FluentResource, concurrent::FluentBundle};

/// A language. English unless somebody wants Chinese.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Language {
    /// English.
    #[default]
    English,
    /// Simplified Chinese.
    Chinese,
}

impl Language {
    /// The first supported language in an `Accept-Language` header, ignoring quality values.
    /// English if there is none.
    pub fn accepted(header: &str) -> Self {
        let mut wanted = header.split(',').map(|one| one.trim().to_ascii_lowercase());
        let known = wanted.find(|one| one.starts_with("zh") || one.starts_with("en"));
        if known.is_some_and(|one| one.starts_with("zh")) {
            Self::Chinese
        } else {
            Self::English
        }
    }

    /// The code of the language in HTML and HTTP.
    pub fn code(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::Chinese => "zh",
        }
    }

    /// Joins sentences into one text: with spaces in English, without in Chinese.
    pub fn join(self, sentences: &[String]) -> String {
        match self {
            Self::English => sentences.join(" "),
            Self::Chinese => sentences.concat(),
        }
    }
}

/// The messages of one crate in all languages. [`catalog!`](crate::catalog) defines it, and
/// [`phrase!`](crate::phrase) uses it.
pub struct Catalog {
    english: FluentBundle<FluentResource>,
    chinese: FluentBundle<FluentResource>,
}

/// Parses a Fluent file. Panics if it is malformed, which the tests notice because the files are
/// embedded.
fn bundle(language: Language, source: &str) -> FluentBundle<FluentResource> {
    let resource = FluentResource::try_new(source.to_owned()).map_err(|(_, errors)| errors);
    let mut bundle =
        FluentBundle::new_concurrent(vec![language.code().parse().expect("a language code")]);
    // The invisible marks around values are for right-to-left scripts. They would end up in logs
    // and terminals.
    bundle.set_use_isolating(false);
    bundle
        .add_resource(resource.expect("valid Fluent syntax"))
        .expect("no message is defined twice");
    bundle
}

impl Catalog {
    /// Parses the contents of the two Fluent files of a crate.
    pub fn new(english: &str, chinese: &str) -> Self {
        Self {
            english: bundle(Language::English, english),
            chinese: bundle(Language::Chinese, chinese),
        }
    }

    /// The message `id` in `language`, with `values` for its variables. A missing message or value
    /// is a mistake in the code: it panics in tests, and a release shows the id or the name of the
    /// variable instead.
    pub fn format(
        &self,
        language: Language,
        id: &str,
        values: &[(&str, &dyn Display)],
    ) -> Cow<'_, str> {
        let bundle = match language {
            Language::English => &self.english,
            Language::Chinese => &self.chinese,
        };
        let Some(pattern) = bundle.get_message(id).and_then(|message| message.value()) else {
            debug_assert!(false, "there is no message {id} in {language:?}");
            return id.to_owned().into();
        };

        let arguments: FluentArgs<'_> = values
            .iter()
            .map(|(name, value)| (*name, value.to_string()))
            .collect();
        let mut errors = Vec::new();
        let text = bundle.format_pattern(pattern, Some(&arguments), &mut errors);
        debug_assert!(
            errors.is_empty(),
            "the message {id} in {language:?}: {errors:?}"
        );
        text
    }
}

/// Defines the [`Catalog`] of a crate as `CATALOG`, from the files `src/locales/LANGUAGE/NAME.ftl`.
/// Use it in `lib.rs`.
#[macro_export]
macro_rules! catalog {
    ($name:literal) => {
        static CATALOG: std::sync::LazyLock<$crate::Catalog> = std::sync::LazyLock::new(|| {
            $crate::Catalog::new(
                include_str!(concat!("../locales/en/", $name, ".ftl")),
                include_str!(concat!("../locales/zh/", $name, ".ftl")),
            )
        });
    };
}

/// Formats a message from the catalog of the calling crate as a `String`. The variables of the
/// message follow its id, under the names that they have in the code:
/// `phrase!(language, "member-restarted", address)`.
#[macro_export]
#[expect(clippy::crate_in_macro_def, reason = "each crate has its own catalog")]
macro_rules! phrase {
    ($language:expr, $id:literal $(, $variable:ident)* $(,)?) => {
        crate::CATALOG
            .format($language, $id, &[$((stringify!($variable), &$variable)),*])
            .into_owned()
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_known_language_counts() {
        let code = |header| Language::accepted(header).code();
        assert_eq!(code(""), "en");
        assert_eq!(code("fr-FR,zh-CN;q=0.8,en;q=0.5"), "zh");
        assert_eq!(code("en-GB,zh;q=0.5"), "en");
    }

    #[test]
    fn values_appear_exactly_as_they_are() {
        let catalog = Catalog::new("down = { $node } is down", "down = { $node } 故障");
        let text = |language| catalog.format(language, "down", &[("node", &"{ $a } 01.50")]);
        assert_eq!(text(Language::English), "{ $a } 01.50 is down");
        assert_eq!(text(Language::Chinese), "{ $a } 01.50 故障");
    }
}
