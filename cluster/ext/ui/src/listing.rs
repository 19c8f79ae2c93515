//! The parameters of a long list (`?filter=`, `?status=`, `?sort=`, `?page=`), and the links that change them.

use maud::{Html, html};
use usher_http::context::RequestContext;
use usher_syntax::counted;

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
        let words = filter.split_whitespace().map(str::to_lowercase).collect();
        Self { path, filter, status, sort, page, rows_per_page, words }
    }

    /// For a list of services or nodes, in which a DNS name finds what it stands for.
    pub(super) fn with_dns_names(self, cx: &RequestContext) -> Self {
        Self { words: self.words.iter().map(|word| searched_name(cx, word)).collect(), ..self }
    }

    /// Whether each word of the filter is part of one of the texts.
    pub(super) fn matches<'t>(&self, texts: &(impl Iterator<Item = &'t str> + Clone)) -> bool {
        self.words.iter().all(|word| texts.clone().any(|text| text.to_lowercase().contains(word)))
    }

    /// The rows of the requested page.
    pub(super) fn page_of<'r, T>(&self, rows: &'r [T]) -> &'r [T] {
        rows.chunks(self.rows_per_page).nth(self.page_among(rows.len()) - 1).unwrap_or_default()
    }

    /// The requested page, or the last one.
    fn page_among(&self, rows: usize) -> usize {
        self.page.min(rows.div_ceil(self.rows_per_page)).max(1)
    }

    /// Whether a search is for exactly this name.
    pub(super) fn is_exact(&self, name: &str) -> bool {
        self.words.join(" ") == name.to_lowercase()
    }

    /// Moves the exact match of a search to the top, and the names that begin with it below that.
    pub(super) fn rank<T>(&self, rows: &mut [T], name_of: impl Fn(&T) -> &str) {
        let searched = self.words.join(" ");
        if !searched.is_empty() && self.sort.is_empty() {
            rows.sort_by_cached_key(|row| {
                let name = name_of(row).to_lowercase();
                (name != searched, !name.starts_with(&searched))
            });
        }
    }

    /// The number of all things, after that of the matches if the list is filtered.
    pub(super) fn heading(&self, matches: usize, all: usize, noun: &str) -> String {
        let all = counted(all, noun);
        if self.words.is_empty() && self.status.is_empty() { all } else { format!("{matches} of {all}") }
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
        let page = self.page_among(rows);
        let pages = rows.div_ceil(self.rows_per_page).max(1);
        html! {
            @if pages > 1 {
                nav.pager aria-label="More rows" {
                    @if page > 1 { a href=(self.link(self.sort, page - 1)) { "Previous" } " " }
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

/// The service or the node that a DNS name stands for. Any other word stays as it is.
fn searched_name(cx: &RequestContext, word: &str) -> String {
    let node = word.trim_suffix('.').strip_suffix(&*cx.options.ui.domain).and_then(|name| name.rsplit_once(".node."));
    let service = || cx.dns.as_ref()?.service_of(word);
    node.map(|(node, _)| node.to_owned()).or_else(service).unwrap_or_else(|| word.to_owned())
}
