//! Long lists whose items are converted to JSON one at a time. Converting 100,000 queues at once would take a
//! gigabyte of memory.

use std::fmt::Display;

use serde_json::Value;

use super::list::{ListQuery, PagePosition, compare, sort_value};
use super::name_filter::NameFilter;
use super::order::{SortKey, Window};
use crate::error::ApiError;

/// A list whose items are converted to JSON on demand.
pub(crate) trait Listing: Send {
    /// Returns the number of items.
    fn count(&self) -> usize;
    /// Returns an item's name, for filtering and sorting.
    fn name(&self, index: usize) -> &str;
    /// Converts an item to JSON, or returns `None` if its object has been deleted in the meantime.
    fn item(&self, index: usize) -> Option<Value>;
    /// Returns a key that orders items like the JSON field does, if it can be computed without the JSON.
    fn sort_key(&self, _field: &str) -> Option<SortKey<'_>> {
        None
    }
}

impl ListQuery {
    /// Returns the indices of the items to send, in order, and the position of the page. Items are converted to
    /// JSON only for `search`, or for a sort field that has no [`SortKey`].
    pub(crate) fn select(
        &self,
        listing: &dyn Listing,
    ) -> Result<(Vec<usize>, Option<PagePosition>), ApiError> {
        let mut matching: Vec<usize> = (0..listing.count()).collect();
        if self.page.is_some() {
            if !matches!(self.name, NameFilter::All) {
                let mut matcher = self.name.matcher()?;
                matching.retain(|index| matcher.matches(listing.name(*index)));
                matcher.finish()?;
            }
            if self.search.is_some() {
                matching.retain(|index| listing.item(*index).is_some_and(|item| self.matches_search(&item)));
            }
        }
        let position = self.position(matching.len())?;
        let ranks =
            position.as_ref().map_or(0..matching.len(), |page| page.start..page.start + self.page_size);
        let (window, matching) = (Window { ranks, is_reverse: self.reverse }, matching.into_iter());
        let selected = match self.sort.as_deref() {
            None => window.select(matching, None),
            Some("name") => {
                window.select(matching, Some(&SortKey::Text(Box::new(|index| listing.name(index)))))
            }
            Some(field) => match listing.sort_key(field) {
                Some(key) => window.select(matching, Some(&key)),
                None => {
                    let key = |index: usize| sort_value(&listing.item(index)?, field).cloned();
                    window.select_by(matching, key, |one, other| compare(one.as_ref(), other.as_ref()))
                }
            },
        };
        Ok((selected, position))
    }

    /// Like [`Self::apply`], but for a [`Listing`].
    ///
    /// # Errors
    /// Returns 400 if the page is past the end of the list.
    pub(crate) fn document(&self, listing: &dyn Listing) -> Result<Value, ApiError> {
        let (selected, position) = self.select(listing)?;
        let items = selected.into_iter().filter_map(|index| listing.item(index));
        let items = items.map(|item| self.select_columns(item)).collect();
        Ok(match position {
            None => Value::Array(items),
            Some(position) => self.build_page(&position, items, listing.count()),
        })
    }

    /// Writes the same JSON as [`Self::document`], one item at a time.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::document`].
    pub(crate) fn write(
        &self,
        listing: &dyn Listing,
        out: &mut dyn FnMut(&dyn Display),
    ) -> Result<(), ApiError> {
        if self.page.is_some() {
            out(&self.document(listing)?);
            return Ok(());
        }
        out(&'[');
        let (selected, _) = self.select(listing)?;
        for (written, item) in selected.into_iter().filter_map(|index| listing.item(index)).enumerate() {
            if written > 0 {
                out(&',');
            }
            out(&self.select_columns(item));
        }
        out(&']');
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    struct Letters(Vec<(&'static str, u32)>);

    impl Listing for Letters {
        fn count(&self) -> usize {
            self.0.len()
        }

        fn name(&self, index: usize) -> &str {
            self.0[index].0
        }

        fn item(&self, index: usize) -> Option<Value> {
            let (name, number) = self.0[index];
            Some(json!({ "name": name, "a": { "n": number }, "text": format!("t{number}") }))
        }
    }

    #[test]
    fn a_listing_gives_the_same_response_as_a_plain_list() {
        let letters = Letters(vec![("b", 3), ("a", 1), ("Bc", 2), ("d", 3)]);
        let converted: Vec<Value> = (0..4).filter_map(|index| letters.item(index)).collect();
        for query in [
            "",
            "sort=name",
            "sort=a.n&sort_reverse=true",
            "columns=name,a.n&name=b",
            "page=1&page_size=2&name=b",
            "page=2&page_size=3&sort=a.n",
            "page=1&search=t3",
            "page=9",
        ] {
            let query = ListQuery::read(&crate::request::query::pairs(query).unwrap()).unwrap();
            let expected = query.apply(converted.clone());
            assert_eq!(query.document(&letters), expected, "{query:?}");
            let mut text = String::new();
            let written = query.write(&letters, &mut |part| text += &part.to_string());
            assert_eq!(written.map(|()| text), expected.map(|list| list.to_string()), "{query:?}");
        }
    }
}
