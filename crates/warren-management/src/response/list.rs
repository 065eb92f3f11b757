//! The query parameters of lists: pagination, name filter, sorting and column selection.

use std::cmp::Ordering;

use serde_json::{Map, Value};
use warren_api::Page;
use warren_types::scalar::{parse_boolean, parse_integer};

use super::name_filter::NameFilter;
use crate::error::{ApiError, INVALID_LIST_QUERY};
use crate::offload::{offload, offload_regex_search};

const PAGE_SIZE_DEFAULT: usize = 100;
const PAGE_SIZE_MAX: usize = 500;
/// Maximum number of columns that can be selected. The number is limited because every column is looked up in
/// every item.
const COLUMNS_MAX: usize = 256;
/// Maximum number of alternatives in `sort`, each of which is looked up in every comparison.
const SORT_FIELDS_MAX: usize = 2;
/// How many levels of nested objects `search` inspects. Two are enough to find `queue.name` and
/// `client_properties.product`.
const SEARCH_DEPTH: usize = 2;

/// The query parameters of a list request.
#[derive(Debug, Default)]
pub(crate) struct ListQuery {
    pub(crate) page: Option<usize>,
    pub(crate) page_size: usize,
    pub(crate) name: NameFilter,
    /// A lowercase substring that one of an item's strings must contain.
    pub(crate) search: Option<String>,
    /// The fields that `search` inspects, or none for all strings. The values of an inner list are joined by colons.
    search_fields: Vec<Vec<String>>,
    /// Whether a page past the end stands for the last one.
    clamps_page: bool,
    pub(crate) sort: Option<String>,
    pub(crate) reverse: bool,
    columns: Vec<String>,
}

/// The position of a page in its list.
pub(crate) struct PagePosition {
    page: usize,
    pub(crate) start: usize,
    filtered: usize,
}

impl ListQuery {
    /// Parses the parameters. Unknown ones are ignored, because clients send many.
    ///
    /// # Errors
    /// Returns 400 for an invalid page, or a filter or column list that is too long.
    pub(crate) fn read(pairs: &[(String, String)]) -> Result<Self, ApiError> {
        let get = |key: &str| pairs.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str());
        let bad = || ApiError::BadRequest(INVALID_LIST_QUERY.to_owned());
        let number = |key: &str| get(key).map(|text| parse_integer::<i64>(text).ok_or_else(bad)).transpose();
        let (page, size) = (number("page")?, number("page_size")?);
        let positive = |number: i64| usize::try_from(number).ok().filter(|number| *number > 0);
        let page_size = size.map_or(Some(PAGE_SIZE_DEFAULT), positive).filter(|size| *size <= PAGE_SIZE_MAX);
        let (page, page_size) = match (page, page.and_then(positive), page_size) {
            (None, _, _) => (None, PAGE_SIZE_DEFAULT),
            (Some(_), Some(page), Some(page_size)) => (Some(page), page_size),
            (Some(page), None, _) | (Some(page), Some(_), None) => {
                let size = size.map_or("undefined".to_owned(), |size| size.to_string());
                let reason = format!("Invalid pagination parameters: page number {page}, page size {size}");
                return Err(ApiError::BadPage("invalid_pagination_parameters", reason));
            }
        };
        let name = NameFilter::new(
            get("name").unwrap_or_default(),
            get("use_regex").and_then(parse_boolean) == Some(true),
        )?;
        let columns = get("columns").unwrap_or_default().split(',').filter(|column| !column.is_empty());
        let columns: Vec<String> = columns.map(str::to_owned).collect();
        if columns.len() > COLUMNS_MAX {
            return Err(ApiError::BadRequest(format!("at most {COLUMNS_MAX} columns can be selected")));
        }
        let search_fields = get("search_fields").unwrap_or_default().split(',').filter(|one| !one.is_empty());
        let search_fields: Vec<Vec<String>> =
            search_fields.map(|joined| joined.split(':').map(str::to_owned).collect()).collect();
        if search_fields.iter().map(Vec::len).sum::<usize>() > COLUMNS_MAX {
            return Err(ApiError::BadRequest(format!("at most {COLUMNS_MAX} fields can be searched")));
        }
        Ok(Self {
            search_fields,
            clamps_page: get("clamp_page").and_then(parse_boolean) == Some(true),
            page,
            page_size,
            name,
            search: get("search").filter(|text| !text.is_empty()).map(str::to_lowercase),
            sort: get("sort").filter(|field| !field.is_empty()).map(str::to_owned),
            reverse: get("sort_reverse").and_then(parse_boolean) == Some(true),
            columns,
        })
    }

    pub(crate) fn uses_regex(&self) -> bool {
        matches!(self.name, NameFilter::Regex(_))
    }

    /// Runs `job` with these parameters on a blocking thread.
    pub(crate) async fn offload<T: Send + 'static>(
        self,
        job: impl FnOnce(&Self) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        if self.uses_regex() {
            offload_regex_search(move || job(&self)).await?
        } else {
            offload(move || job(&self)).await?
        }
    }

    /// Returns the page number (starting at 1) and the page size.
    pub(crate) fn page(&self) -> (usize, usize) {
        (self.page.unwrap_or(1), self.page_size)
    }

    /// Applies the parameters to a whole list. With `page`, the result is a [`Page`]. Without it, the result
    /// is a plain list and the filters are ignored, as in RabbitMQ.
    ///
    /// # Errors
    /// Returns 400 for a page past the end.
    pub(crate) fn apply(&self, mut items: Vec<Value>) -> Result<Value, ApiError> {
        let total = items.len();
        if self.page.is_some() {
            self.name
                .retain(&mut items, |item| item.get("name").and_then(Value::as_str).unwrap_or_default())?;
            items.retain(|item| self.matches_search(item));
        }
        if let Some(field) = &self.sort {
            items.sort_by(|one, other| compare(sort_value(one, field), sort_value(other, field)));
        }
        if self.reverse {
            items.reverse();
        }
        let Some(position) = self.position(items.len())? else {
            return Ok(Value::Array(items.into_iter().map(|item| self.select_columns(item)).collect()));
        };
        let items = items.into_iter().skip(position.start).take(self.page_size);
        Ok(self.build_page(&position, items.map(|item| self.select_columns(item)).collect(), total))
    }

    /// Locates the requested page in a list of `filtered` items. Returns `None` if no page was requested.
    ///
    /// # Errors
    /// Returns 400 if the page is past the end of the list.
    pub(crate) fn position(&self, filtered: usize) -> Result<Option<PagePosition>, ApiError> {
        let Some(page) = self.page else { return Ok(None) };
        let page = if self.clamps_page { page.min(filtered.div_ceil(self.page_size).max(1)) } else { page };
        let start = page.saturating_sub(1).saturating_mul(self.page_size);
        // As in RabbitMQ, a page that starts exactly at the end of the list is empty rather than an error.
        if start > filtered {
            let size = self.page_size;
            let reason = format!("Page out of range, page: {page} page size: {size}, len: {filtered}");
            return Err(ApiError::BadPage("page_out_of_range", reason));
        }
        Ok(Some(PagePosition { page, start, filtered }))
    }

    /// Builds a page of results, including the item and page counts.
    pub(crate) fn build_page(&self, position: &PagePosition, items: Vec<Value>, total: usize) -> Value {
        let page = Page::<Value> {
            items: Vec::new(),
            item_count: items.len() as u64,
            filtered_count: position.filtered as u64,
            total_count: total as u64,
            page: position.page as u64,
            page_count: position.filtered.div_ceil(self.page_size) as u64,
            page_size: self.page_size as u64,
            unresponsive_nodes: None,
        };
        serde_json::to_value(Page { items, ..page }).unwrap_or_default()
    }

    /// Whether the selected columns include any of these top-level fields, or a part of one.
    pub(crate) fn selects_any(&self, fields: &[&str]) -> bool {
        let is_selected =
            |column: &String| column.split('.').next().is_some_and(|first| fields.contains(&first));
        self.columns.is_empty() || self.columns.iter().any(is_selected)
    }

    /// Keeps the requested columns of an object, or all of them if none were requested.
    pub(crate) fn select_columns(&self, item: Value) -> Value {
        if self.columns.is_empty() {
            return item;
        }
        let mut selected = Map::new();
        for column in &self.columns {
            if let Some(value) = get_path(&item, column) {
                put(&mut selected, column, value.clone());
            }
        }
        Value::Object(selected)
    }

    pub(crate) fn matches_search(&self, item: &Value) -> bool {
        let Some(text) = &self.search else { return true };
        if self.search_fields.is_empty() {
            return contains_text(item, text, SEARCH_DEPTH);
        }
        self.search_fields.iter().any(|joined| {
            let values: Vec<String> =
                joined.iter().filter_map(|field| as_text(get_path(item, field)?)).collect();
            values.join(":").to_lowercase().contains(text)
        })
    }
}

fn as_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Returns whether any string in the item contains `text`, searching at most `depth` levels deep.
fn contains_text(item: &Value, text: &str, depth: usize) -> bool {
    match item {
        Value::String(own) => own.to_lowercase().contains(text),
        Value::Object(inner) => {
            depth > 0 && inner.values().any(|value| contains_text(value, text, depth - 1))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) => false,
    }
}

/// Returns the first of the fields in `a|b` that the item has.
pub(super) fn sort_value<'a>(item: &'a Value, fields: &str) -> Option<&'a Value> {
    fields
        .splitn(SORT_FIELDS_MAX, '|')
        .find_map(|field| get_path(item, field).filter(|value| !value.is_null()))
}

pub(crate) fn get_path<'a>(item: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(item, |value, part| value.get(part))
}

/// Inserts a value at a dotted path, creating the intermediate objects.
fn put(object: &mut Map<String, Value>, path: &str, value: Value) {
    match path.split_once('.') {
        None => {
            object.insert(path.to_owned(), value);
        }
        Some((first, rest)) => {
            let inner = object.entry(first).or_insert_with(|| Value::Object(Map::new()));
            if let Value::Object(inner) = inner {
                put(inner, rest, value);
            }
        }
    }
}

/// Orders absent values first, then by JSON type, then by value.
pub(crate) fn compare(one: Option<&Value>, other: Option<&Value>) -> Ordering {
    fn rank(value: Option<&Value>) -> u8 {
        match value {
            None | Some(Value::Null) => 0,
            Some(Value::Bool(_)) => 1,
            Some(Value::Number(_)) => 2,
            Some(Value::String(_)) => 3,
            Some(Value::Array(_)) => 4,
            Some(Value::Object(_)) => 5,
        }
    }
    match (one, other) {
        (Some(Value::Bool(one)), Some(Value::Bool(other))) => one.cmp(other),
        (Some(Value::String(one)), Some(Value::String(other))) => one.cmp(other),
        (Some(Value::Number(one)), Some(Value::Number(other))) => {
            let (one, other) = (one.as_f64().unwrap_or(0.0), other.as_f64().unwrap_or(0.0));
            one.total_cmp(&other)
        }
        (one, other) => rank(one).cmp(&rank(other)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(query: &str) -> Result<ListQuery, ApiError> {
        ListQuery::read(&crate::request::query::pairs(query).unwrap())
    }

    fn names(query: &str, names: &[&str]) -> Value {
        let items = names
            .iter()
            .enumerate()
            .map(|(i, name)| json!({ "name": name, "a": { "n": i }, "b": 1 }))
            .collect();
        read(query).unwrap().apply(items).unwrap()
    }

    #[test]
    fn without_page_the_whole_list_is_returned() {
        assert_eq!(names("name=x&columns=name", &["x", "y"]), json!([{ "name": "x" }, { "name": "y" }]));
    }

    #[test]
    fn with_page_the_response_is_an_object_with_counts() {
        assert_eq!(
            names("page=2&page_size=2&name=Q&columns=name&pagination=false", &["q1", "other", "q2", "Q3"]),
            json!({ "filtered_count": 3, "item_count": 1, "items": [{ "name": "Q3" }],
                "page": 2, "page_count": 2,
                "page_size": 2, "total_count": 4 })
        );
        assert_eq!(names("page=1", &[])["page_count"], 0);
        assert_eq!(names("page=2&page_size=1", &["q"])["items"], json!([]));
        assert_eq!(
            names("page=1&name=%5Eq%5B12%5D%24&use_regex=true", &["q1", "q3", "aq1"])["filtered_count"],
            1
        );
    }

    #[test]
    fn invalid_pages_are_refused() {
        for (query, numbers) in [
            ("page=0", "page number 0, page size undefined"),
            ("page=-1", "page number -1, page size undefined"),
            ("page=1&page_size=501", "page number 1, page size 501"),
            ("page=1&page_size=0", "page number 1, page size 0"),
        ] {
            let reason = format!("Invalid pagination parameters: {numbers}");
            let expected = ApiError::BadPage("invalid_pagination_parameters", reason);
            assert_eq!(read(query).unwrap_err(), expected, "{query}");
        }
        let reason = "Page out of range, page: 2 page size: 100, len: 1".to_owned();
        let past = read("page=2").unwrap().apply(vec![json!({})]);
        assert_eq!(past.unwrap_err(), ApiError::BadPage("page_out_of_range", reason));
        assert!(matches!(read("page=x"), Err(ApiError::BadRequest(_))));
        // A page size without a page is ignored.
        assert!(read("page_size=501").is_ok());
        let invalid = read("page=1&use_regex=true&name=(").unwrap().apply(Vec::new());
        assert!(matches!(invalid, Err(ApiError::BadRequest(_))));
        assert!(read(&format!("columns={}", "a,".repeat(COLUMNS_MAX + 1))).is_err());
        assert!(matches!(read(&format!("name={}", "a".repeat(1025))), Err(ApiError::BadRequest(_))));
    }

    #[test]
    fn search_matches_nested_strings() {
        let list =
            vec![json!({ "name": "a", "queue": { "name": "Orders" } }), json!({ "name": "b", "n": 1 })];
        let found = |text: &str| {
            let page =
                read(&format!("page=1&columns=name&search={text}")).unwrap().apply(list.clone()).unwrap();
            page["items"].clone()
        };
        assert_eq!(found("ORD"), json!([{ "name": "a" }]));
        assert_eq!(found("b"), json!([{ "name": "b" }]));
        assert_eq!(found("1"), json!([]));
    }

    #[test]
    fn a_search_can_be_limited_to_fields() {
        let list = vec![json!({ "host": "Web", "port": 41, "client": { "product": "pika" } })];
        let found = |text: &str| {
            let query = read(&format!("page=1&search_fields=host:port,user&search={text}")).unwrap();
            query.apply(list.clone()).unwrap()["filtered_count"] == 1
        };
        assert!(found("web:4") && found("41") && !found("pika"));
    }

    #[test]
    fn a_clamped_page_past_the_end_is_the_last_one() {
        let page = names("page=9&page_size=2&clamp_page=true&columns=name", &["a", "b", "c"]);
        assert_eq!((&page["page"], &page["items"]), (&json!(2), &json!([{ "name": "c" }])));
        assert_eq!(names("page=9&clamp_page=true", &[])["page"], 1);
    }

    #[test]
    fn sorting_by_a_dotted_field_puts_absent_values_first() {
        let list = vec![json!({ "a": { "n": 10 } }), json!({ "a": { "n": 9 } }), json!({})];
        let sorted = |query: &str| read(query).unwrap().apply(list.clone()).unwrap();
        assert_eq!(sorted("sort=a.n"), json!([{}, { "a": { "n": 9 } }, { "a": { "n": 10 } }]));
        assert_eq!(
            sorted("sort=a.n&sort_reverse=true"),
            json!([{ "a": { "n": 10 } }, { "a": { "n": 9 } }, {}])
        );
    }

    #[test]
    fn sorting_falls_back_to_a_second_field() {
        let list = vec![json!({ "label": "c", "name": "a" }), json!({ "label": null, "name": "b" })];
        let sorted = read("sort=label%7Cname&columns=name").unwrap().apply(list).unwrap();
        assert_eq!(sorted, json!([{ "name": "b" }, { "name": "a" }]));
    }

    #[test]
    fn dotted_columns_keep_their_nesting() {
        assert_eq!(names("columns=a.n,b,nothing.here", &["x"]), json!([{ "a": { "n": 0 }, "b": 1 }]));
    }
}
