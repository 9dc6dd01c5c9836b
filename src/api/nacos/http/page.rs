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
    /// The positions of its entries in the whole list.
    pub(super) fn range(self) -> Range<usize> {
        let start = self.number.saturating_sub(1).saturating_mul(self.size);
        start..start.saturating_add(self.size)
    }

    /// The entries of this page.
    pub(super) fn of<T>(self, all: Vec<T>) -> Vec<T> {
        all.into_iter().skip(self.range().start).take(self.size).collect()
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
    /// Creates the page. If the last page is full, `pages_available` is one too high, as in Nacos.
    pub(super) fn new(page: PageRange, count: usize, items: Vec<T>) -> Self {
        let available = if count == 0 { 0 } else { count / page.size + 1 };
        Self { total_count: count, page_number: page.number, pages_available: available, page_items: items }
    }

    /// The same with the true number of pages, as in the config API.
    pub(super) fn exact(page: PageRange, count: usize, items: Vec<T>) -> Self {
        Self { pages_available: count.div_ceil(page.size), ..Self::new(page, count, items) }
    }
}

impl NacosCall<'_> {
    /// The requested page in the v3 API.
    pub(super) fn page(&self) -> Result<PageRange, NacosError> {
        let number = self.integer("pageNo")?.unwrap_or(1);
        let number = positive("pageNo", number)?;
        Ok(PageRange { number, size: self.size()? })
    }

    /// The requested page in the console API, where the page number may be 0.
    pub(super) fn console_page(&self) -> Result<PageRange, NacosError> {
        let number = self.integer("pageNo")?.unwrap_or(1);
        Ok(PageRange { number: usize::try_from(number).unwrap_or(0), size: self.size()? })
    }

    fn size(&self) -> Result<usize, NacosError> {
        positive("pageSize", self.integer("pageSize")?.unwrap_or(DEFAULT_SIZE))
    }

    /// The requested page where both numbers are required. Numbers below `least` become `least`.
    pub(super) fn required_page(&self, least: usize) -> Result<PageRange, NacosError> {
        let required = |name| -> Result<usize, NacosError> {
            self.required_single(name, "int")?;
            Ok(self.integer(name)?.map_or(least, |given| usize::try_from(given).unwrap_or(0).max(least)))
        };
        Ok(PageRange { number: required("pageNo")?, size: required("pageSize")? })
    }
}

fn positive(name: &str, given: i32) -> Result<usize, NacosError> {
    usize::try_from(given).ok().filter(|number| *number > 0).ok_or_else(|| {
        NacosError::validation(format!("Required parameter '{name}' should be positive integer, current is {given}"))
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
        let available =
            |count, size| PagedList::<()>::new(PageRange { number: 1, size }, count, Vec::new()).pages_available;
        assert_eq!([available(0, 2), available(1, 2), available(4, 2), available(4, 3)], [0, 1, 3, 2]);
    }
}
