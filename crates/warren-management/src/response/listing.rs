//! Long lists whose items are converted to JSON one at a time. Converting 100,000 queues at once would take a
//! gigabyte of memory.

use std::fmt::Display;

use serde_json::Value;

use super::list::{ListQuery, compare, get_path};
use crate::error::ApiError;

/// A list whose items are converted to JSON on demand.
pub(crate) trait Listing: Send {
    /// Returns the number of items.
    fn count(&self) -> usize;
    /// Returns an item's name, for filtering and sorting.
    fn name(&self, index: usize) -> &str;
    /// Converts an item to JSON.
    fn item(&self, index: usize) -> Value;
}

impl ListQuery {
    /// Returns the indices of the matching items, in order. Items are converted to JSON only if a parameter
    /// needs more than their names.
    fn select(&self, listing: &dyn Listing) -> Result<Vec<usize>, ApiError> {
        let mut matching: Vec<usize> = (0..listing.count()).collect();
        if self.page.is_some() {
            let mut named: Vec<_> = matching.iter().map(|index| (*index, listing.name(*index))).collect();
            self.name.retain(&mut named, |(_, name)| name)?;
            matching = named.into_iter().map(|(index, _)| index).collect();
            matching.retain(|index| self.search.is_none() || self.matches_search(&listing.item(*index)));
        }
        match self.sort.as_deref() {
            None => {}
            Some("name") => matching.sort_by(|one, other| listing.name(*one).cmp(listing.name(*other))),
            Some(field) => {
                let key = |index: usize| (get_path(&listing.item(index), field).cloned(), index);
                let mut keyed: Vec<(Option<Value>, usize)> = matching.into_iter().map(key).collect();
                keyed.sort_by(|(one, _), (other, _)| compare(one.as_ref(), other.as_ref()));
                matching = keyed.into_iter().map(|(_, index)| index).collect();
            }
        }
        if self.reverse {
            matching.reverse();
        }
        Ok(matching)
    }

    /// Like [`Self::apply`], but for a [`Listing`].
    ///
    /// # Errors
    /// Returns 400 if the page is past the end of the list.
    pub(crate) fn document(&self, listing: &dyn Listing) -> Result<Value, ApiError> {
        let matching = self.select(listing)?;
        let converted = |index: &usize| self.select_columns(listing.item(*index));
        match self.position(matching.len())? {
            None => Ok(Value::Array(matching.iter().map(converted).collect())),
            Some(position) => {
                let items =
                    matching.iter().skip(position.start).take(self.page_size).map(converted).collect();
                Ok(self.build_page(&position, items, listing.count()))
            }
        }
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
        for (written, index) in self.select(listing)?.into_iter().enumerate() {
            if written > 0 {
                out(&',');
            }
            out(&self.select_columns(listing.item(index)));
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

        fn item(&self, index: usize) -> Value {
            let (name, number) = self.0[index];
            json!({ "name": name, "a": { "n": number }, "text": format!("t{number}") })
        }
    }

    #[test]
    fn a_listing_gives_the_same_response_as_a_plain_list() {
        let letters = Letters(vec![("b", 3), ("a", 1), ("Bc", 2), ("d", 3)]);
        let converted: Vec<Value> = (0..4).map(|index| letters.item(index)).collect();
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
