//! Splits lists into pages.

use std::ops::Range;

use serde::Serialize;

use crate::nacos::http::{NacosCall, NacosError};

/// Default page size of the v3 API.
const DEFAULT_SIZE: i32 = 100;

/// The requested page.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageRange {
    /// Page number, from 1. Where 0 is allowed, it means the first page too.
    pub(super) number: usize,
    /// Entries per page.
    pub(super) size: usize,
}

impl PageRange {
    /// The indices of this page's entries in the whole list, from 0. They may lie beyond its end.
    pub(super) fn range(self) -> Range<usize> {
        let start = self.number.saturating_sub(1).saturating_mul(self.size);
        start..start.saturating_add(self.size)
    }

    /// Keeps only this page's entries of the whole list `all`. Empty if the page lies beyond the
    /// end.
    pub(super) fn of<T>(self, all: Vec<T>) -> Vec<T> {
        all.into_iter()
            .skip(self.range().start)
            .take(self.size)
            .collect()
    }
}

/// A page in the form of the v3 API.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PagedList<T> {
    pub(super) total_count: usize,
    pub(super) page_number: usize,
    pub(super) pages_available: usize,
    pub(super) page_items: Vec<T>,
}

impl<T> PagedList<T> {
    /// Wraps the `items` of one page of a list with `count` entries in total. If the last page is
    /// full, `pages_available` is one too high, as in Nacos. The page size must not be 0.
    pub(super) fn new(page: PageRange, count: usize, items: Vec<T>) -> Self {
        let available = if count == 0 { 0 } else { count / page.size + 1 };
        Self {
            total_count: count,
            page_number: page.number,
            pages_available: available,
            page_items: items,
        }
    }

    /// Creates a page with the correct `pages_available`, as the config API of Nacos does.
    pub(super) fn exact(page: PageRange, count: usize, items: Vec<T>) -> Self {
        Self {
            pages_available: count.div_ceil(page.size),
            ..Self::new(page, count, items)
        }
    }
}

impl NacosCall<'_> {
    /// Parses `pageNo` and `pageSize`, with the defaults 1 and 100. Fails unless both are positive.
    pub(super) fn page(&self) -> Result<PageRange, NacosError> {
        let number = self.integer("pageNo")?.unwrap_or(1);
        let number = positive("pageNo", number)?;
        Ok(PageRange {
            number,
            size: self.size()?,
        })
    }

    /// Parses `pageNo` and `pageSize` for the console API, with the defaults 1 and 100. A page
    /// number below 1 is no error here, and means the first page.
    pub(super) fn console_page(&self) -> Result<PageRange, NacosError> {
        let number = self.integer("pageNo")?.unwrap_or(1);
        Ok(PageRange {
            number: usize::try_from(number).unwrap_or(0),
            size: self.size()?,
        })
    }

    /// The parameter `pageSize`, or its default. It must be positive.
    fn size(&self) -> Result<usize, NacosError> {
        positive(
            "pageSize",
            self.integer("pageSize")?.unwrap_or(DEFAULT_SIZE),
        )
    }

    /// Parses `pageNo` and `pageSize`, and fails if one is missing. Values below `min` become
    /// `min`.
    pub(super) fn required_page_at_least(&self, min: usize) -> Result<PageRange, NacosError> {
        let required = |name| -> Result<usize, NacosError> {
            self.required_spring_param(name, "int")?;
            Ok(self
                .integer(name)?
                .map_or(min, |given| usize::try_from(given).unwrap_or(0).max(min)))
        };
        Ok(PageRange {
            number: required("pageNo")?,
            size: required("pageSize")?,
        })
    }
}

/// Checks that the value of the parameter `name` is above zero.
fn positive(name: &str, given: i32) -> Result<usize, NacosError> {
    usize::try_from(given)
        .ok()
        .filter(|number| *number > 0)
        .ok_or_else(|| {
            NacosError::validation(format!(
                "Required parameter '{name}' should be positive integer, current is {given}"
            ))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_start_at_one_and_are_empty_after_the_end() {
        let of = |number, size| PageRange { number, size }.of(vec!['a', 'b', 'c']);
        assert_eq!(of(1, 2), ['a', 'b']);
        assert_eq!(of(2, 2), ['c']);
        assert_eq!(of(0, 2), ['a', 'b']);
        assert_eq!(of(3, 2), [' '; 0]);
        assert_eq!(of(usize::MAX, usize::MAX), [' '; 0]);
        assert_eq!(of(1, 0), [' '; 0]);
    }

    #[test]
    fn a_full_last_page_counts_as_two() {
        let available = |count, size| {
            PagedList::<()>::new(PageRange { number: 1, size }, count, Vec::new()).pages_available
        };
        assert_eq!(
            [
                available(0, 2),
                available(1, 2),
                available(4, 2),
                available(4, 3)
            ],
            [0, 1, 3, 2]
        );
    }
}
