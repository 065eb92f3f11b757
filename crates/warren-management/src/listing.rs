//! Long listings, whose items are shaped one after the other as they are looked at or written: a hundred thousand
//! shaped queues at once would need a gigabyte.

use std::fmt::Display;

use serde_json::Value;

use crate::error::ApiError;
use crate::list::{ListQuery, compare, dotted};

/// Things that can be shaped as often as they are needed.
pub(crate) trait Listing: Send {
    /// How many there are.
    fn count(&self) -> usize;
    /// The name of one, for filters and the usual order.
    fn name(&self, index: usize) -> &str;
    /// One as it is shown.
    fn item(&self, index: usize) -> Value;
}

impl ListQuery {
    /// The indices that are left, in order. Items are shaped only where an option asks for more than names.
    fn choose(&self, listing: &dyn Listing) -> Result<Vec<usize>, ApiError> {
        let mut left: Vec<usize> = (0..listing.count()).collect();
        if self.page.is_some() {
            let mut named: Vec<_> = left.iter().map(|index| (*index, listing.name(*index))).collect();
            self.name.retain(&mut named, |(_, name)| name)?;
            left = named.into_iter().map(|(index, _)| index).collect();
            left.retain(|index| self.search.is_none() || self.matches_search(&listing.item(*index)));
        }
        match self.sort.as_deref() {
            None => {}
            Some("name") => left.sort_by(|one, other| listing.name(*one).cmp(listing.name(*other))),
            Some(field) => {
                let key = |index: usize| (dotted(&listing.item(index), field).cloned(), index);
                let mut keyed: Vec<(Option<Value>, usize)> = left.into_iter().map(key).collect();
                keyed.sort_by(|(one, _), (other, _)| compare(one.as_ref(), other.as_ref()));
                left = keyed.into_iter().map(|(_, index)| index).collect();
            }
        }
        if self.reverse {
            left.reverse();
        }
        Ok(left)
    }

    /// As [`Self::apply`] for a whole listing.
    ///
    /// # Errors
    /// 400 for a page past the end.
    pub(crate) fn document(&self, listing: &dyn Listing) -> Result<Value, ApiError> {
        let left = self.choose(listing)?;
        let shaped = |index: &usize| self.only_columns(listing.item(*index));
        match self.place(left.len())? {
            None => Ok(Value::Array(left.iter().map(shaped).collect())),
            Some(place) => {
                let items = left.iter().skip(place.start).take(self.page_size).map(shaped).collect();
                Ok(self.paged(&place, items, listing.count()))
            }
        }
    }

    /// Writes [`Self::document`] item by item.
    ///
    /// # Errors
    /// As [`Self::document`].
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
        for (written, index) in self.choose(listing)?.into_iter().enumerate() {
            if written > 0 {
                out(&',');
            }
            out(&self.only_columns(listing.item(index)));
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
    fn it_is_answered_as_the_same_list_that_is_shaped_at_once() {
        let letters = Letters(vec![("b", 3), ("a", 1), ("Bc", 2), ("d", 3)]);
        let shaped: Vec<Value> = (0..4).map(|index| letters.item(index)).collect();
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
            let query = ListQuery::read(&crate::query::pairs(query).unwrap()).unwrap();
            let expected = query.apply(shaped.clone());
            assert_eq!(query.document(&letters), expected, "{query:?}");
            let mut text = String::new();
            let written = query.write(&letters, &mut |part| text += &part.to_string());
            assert_eq!(written.map(|()| text), expected.map(|list| list.to_string()), "{query:?}");
        }
    }
}
