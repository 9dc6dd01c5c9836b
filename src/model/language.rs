//! The languages of messages for operators.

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
    /// The first supported language in an `Accept-Language` header, ignoring quality values. English if there is none.
    pub fn accepted(header: &str) -> Self {
        let mut wanted = header.split(',').map(|one| one.trim().to_ascii_lowercase());
        let known = wanted.find(|one| one.starts_with("zh") || one.starts_with("en"));
        if known.is_some_and(|one| one.starts_with("zh")) { Self::Chinese } else { Self::English }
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

/// Formats a text in one of the languages, with the variables in scope.
#[macro_export]
macro_rules! phrase {
    ($language:expr, $english:literal, $chinese:literal $(,)?) => {
        match $language {
            $crate::Language::English => format!($english),
            $crate::Language::Chinese => format!($chinese),
        }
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
}
