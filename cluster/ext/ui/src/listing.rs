//! The parameters of a long list (`?filter=`, `?status=`, `?sort=`, `?page=`), and the links that change them.

use maud::{Html, html};
use usher_http::context::RequestContext;

/// The part of a list that a request asks for.
pub(super) struct ListQuery<'a> {
    /// The path of the list.
    path: String,
    pub(super) filter: &'a str,
    pub(super) status: &'a str,
    /// A column, after `-` for the reverse order.
    pub(super) sort: &'a str,
    /// Counted from 1.
    page: usize,
    rows_per_page: usize,
    words: Vec<String>,
}

impl<'a> ListQuery<'a> {
    pub(super) fn new(cx: &'a RequestContext, path: String, rows_per_page: usize) -> Self {
        let [filter, status, sort] = ["filter", "status", "sort"].map(|name| cx.params.value(name));
        let page = cx.params.value("page").parse::<usize>().unwrap_or(1).max(1);
        let words = filter.to_lowercase().split_whitespace().map(str::to_owned).collect();
        Self { path, filter, status, sort, page, rows_per_page, words }
    }

    /// Whether each word of the filter is part of one of the texts.
    pub(super) fn matches<'t>(&self, texts: &(impl Iterator<Item = &'t str> + Clone)) -> bool {
        self.words.iter().all(|word| texts.clone().any(|text| text.to_lowercase().contains(word)))
    }

    /// The rows of the requested page.
    pub(super) fn page_of<'r, T>(&self, rows: &'r [T]) -> &'r [T] {
        rows.chunks(self.rows_per_page).nth(self.page - 1).unwrap_or_default()
    }

    /// The title of a column as a link that sorts by it, or reverses the order. `default` sorts without `?sort=`.
    pub(super) fn sortable_column(&self, column: &str, title: &str, default: &str, class: Option<&str>) -> Html {
        let sort = if self.sort.is_empty() { default } else { self.sort };
        let next = if sort == column { format!("-{column}") } else { column.to_owned() };
        let order = if sort.starts_with('-') { "descending" } else { "ascending" };
        html! {
            th scope="col" class=[class] aria-sort=[(sort.trim_start_matches('-') == column).then_some(order)] {
                a href=(self.link(&next, 1)) { (title) }
            }
        }
    }

    /// Links to the neighbouring pages of a list of `rows` rows; nothing if they fit on the first.
    pub(super) fn pager(&self, rows: usize) -> Html {
        let page = self.page;
        let pages = rows.div_ceil(self.rows_per_page).max(1);
        html! {
            @if pages > 1 || page > 1 {
                nav.pager aria-label="More rows" {
                    @if page > 1 { a href=(self.link(self.sort, pages.min(page - 1))) { "Previous" } " " }
                    span { "Page " (page) " of " (pages) }
                    @if page < pages { " " a href=(self.link(self.sort, page + 1)) { "Next" } }
                }
            }
        }
    }

    fn link(&self, sort: &str, page: usize) -> String {
        let page = if page == 1 { String::new() } else { page.to_string() };
        let pairs = [("filter", self.filter), ("status", self.status), ("sort", sort), ("page", &page)];
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(pairs.iter().filter(|(_, value)| !value.is_empty()));
        format!("{}?{}", self.path, query.finish())
    }
}
