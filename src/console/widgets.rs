//! Small pieces of markup that code chooses and templates print: icons, times and badges.

use std::{borrow::Cow, fmt::Display};

use askama::{Template, filters::HtmlSafe};
use roster_model::Language;

use crate::CATALOG;

/// A text of the console in the language of a page.
pub(super) type Label = Cow<'static, str>;

/// Looks up the texts of the console.
pub(super) trait Texts {
    /// The language of the page.
    fn language(&self) -> Language;

    /// The text `id` from `src/locales/*/console.ftl`. Always write the id as a literal, so that a
    /// test can find it.
    fn t(&self, id: &str) -> Label {
        CATALOG.format(self.language(), id, &[])
    }

    /// Like [`Texts::t`], for a text with one variable.
    fn t_with(&self, id: &str, variable: &str, value: impl std::fmt::Display) -> Label {
        CATALOG.format(self.language(), id, &[(variable, &value)])
    }
}

impl Texts for Language {
    fn language(&self) -> Language {
        *self
    }
}

/// An icon of Lucide, by its name. `vendor/update` collects the icons in use into
/// `templates/icons.html`.
#[derive(Template)]
#[template(
    ext = "html",
    source = r##"<svg class="icon" aria-hidden="true"><use href="#icon-{{ name }}"/></svg>"##
)]
pub(super) struct Icon {
    name: &'static str,
}

impl HtmlSafe for Icon {}

pub(super) fn icon(name: &'static str) -> Icon {
    Icon { name }
}

/// A time. The browser shows it in the time zone of the visitor.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<time datetime="{{ moment }}">{{ moment }}</time>"#
)]
pub(super) struct Timestamp {
    pub(super) moment: String,
}

impl HtmlSafe for Timestamp {}

/// The head of a column, with a link that sorts all pages of its table.
#[derive(Template)]
#[template(path = "column.html")]
pub(super) struct SortableColumn {
    pub(super) label: Label,
    pub(super) href: String,
    pub(super) class: &'static str,
    /// How the table is sorted by this column now, as a value of `aria-sort`.
    pub(super) direction: &'static str,
}

impl HtmlSafe for SortableColumn {}

/// A state in a word, with the color of its meaning.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<span class="state {{ color }}">{{ label }}</span>"#
)]
pub(super) struct Badge {
    pub(super) label: Label,
    /// The CSS class of the color.
    pub(super) color: &'static str,
}

impl HtmlSafe for Badge {}

impl Badge {
    /// Green: it works.
    pub(super) fn good(label: Label) -> Self {
        Self {
            label,
            color: "good",
        }
    }

    /// Amber: it works in part, or is about to change.
    pub(super) fn weak(label: Label) -> Self {
        Self {
            label,
            color: "weak",
        }
    }

    /// Red: it has failed.
    pub(super) fn bad(label: Label) -> Self {
        Self {
            label,
            color: "bad",
        }
    }

    /// Gray: it is out of use on purpose.
    pub(super) fn idle(label: Label) -> Self {
        Self {
            label,
            color: "idle",
        }
    }
}

/// A key figure in a card at the top of a page.
pub(super) struct KeyFigure {
    pub(super) label: Label,
    pub(super) value: String,
    /// Where the details are. Empty if there are none.
    pub(super) href: String,
    /// Whether the figure counts something that is wrong, and is not 0.
    pub(super) is_alarming: bool,
}

impl KeyFigure {
    pub(super) fn new(label: Label, count: usize, href: impl Into<String>) -> Self {
        Self::text(label, grouped(count), href)
    }

    pub(super) fn text(label: Label, value: impl Into<String>, href: impl Into<String>) -> Self {
        Self {
            label,
            value: value.into(),
            href: href.into(),
            is_alarming: false,
        }
    }

    /// A sum over the nodes. Unless all have answered, it is shown as a lower bound.
    pub(super) fn of_nodes(label: Label, sum: u64, is_complete: bool, href: &str) -> Self {
        Self::text(label, sum_of_nodes(sum, is_complete), href)
    }

    /// The number of things that are wrong. It is red unless it is 0.
    pub(super) fn of_failures(label: Label, count: usize, href: impl Into<String>) -> Self {
        Self {
            is_alarming: count > 0,
            ..Self::new(label, count, href)
        }
    }
}

/// Formats a sum over the nodes. Unless all have answered, it is a lower bound.
pub(super) fn sum_of_nodes(sum: impl Display, is_complete: bool) -> String {
    let sign = if is_complete { "" } else { "≥ " };
    format!("{sign}{}", grouped(sum))
}

/// A number with a comma between thousands.
pub(super) fn grouped(number: impl Display) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_separated() {
        assert_eq!(
            [0, 999, 1_000, 1_234_567].map(grouped),
            ["0", "999", "1,000", "1,234,567"]
        );
    }
}
