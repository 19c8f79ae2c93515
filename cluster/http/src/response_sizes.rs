//! Predicts the size of a response from the last one to a similar request, so that no handler has to know it.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, Hash as _, Hasher as _, RandomState},
    sync::LazyLock,
};

use super::{params::QueryParams, reply::ReplyBody, response_memory::MIN_LARGE_BYTES};

/// Entries of each table. A full one starts over.
const MAX_ENTRIES: usize = 1 << 16;

/// The parts of a request that decide the size of its response.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestShape {
    pub route: &'static str,
    /// Hash of the path.
    path: u64,
    /// Hash of the path, the token and the parameters that select items.
    selection: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExpectedSize {
    Small,
    /// The path has had no large response.
    Unknown,
    /// Other selections of the path have had large responses.
    LikelyLarge,
    Large,
}

/// The part that has produced a large body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RenderedBy {
    Handler,
    /// The handler has left it to [`super::shared_replies`].
    SharedReplies,
}

#[derive(Default)]
pub(super) struct ResponseSizes {
    large_paths: HashMap<u64, RenderedBy>,
    /// Has only selections of large paths, and those that were queued.
    selections: HashMap<u64, ExpectedSize>,
}

impl RequestShape {
    pub(crate) fn new(route: &'static str, path_param: &str, params: &QueryParams, token: &str) -> Self {
        static KEYS: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let mut hasher = KEYS.build_hasher();
        (route, path_param).hash(&mut hasher);
        let path = hasher.finish();
        token.hash(&mut hasher);
        params.content_pairs().filter(|(name, _)| name != "near").for_each(|pair| pair.hash(&mut hasher));
        Self { route, path, selection: hasher.finish() }
    }
}

impl ResponseSizes {
    /// `None` unless the path has had a large response, and this request may get one, too.
    pub(super) fn large_rendering(&self, shape: RequestShape) -> Option<RenderedBy> {
        let rendered_by = *self.large_paths.get(&shape.path)?;
        (self.selections.get(&shape.selection) != Some(&ExpectedSize::Small)).then_some(rendered_by)
    }

    /// The size for a request that is queued. Its next response is recorded.
    pub(super) fn predict(&mut self, shape: RequestShape) -> ExpectedSize {
        match *with_room(&mut self.selections).entry(shape.selection).or_insert(ExpectedSize::Unknown) {
            ExpectedSize::Unknown if self.large_paths.contains_key(&shape.path) => ExpectedSize::LikelyLarge,
            size => size,
        }
    }

    pub(super) fn record(&mut self, shape: RequestShape, body: &ReplyBody) {
        let rendered_by = match body {
            ReplyBody::Json(bytes) | ReplyBody::Text(_, bytes) if bytes.len() >= MIN_LARGE_BYTES => RenderedBy::Handler,
            ReplyBody::Shared(..) | ReplyBody::Pieces(..) => RenderedBy::SharedReplies,
            _ => {
                self.selections.entry(shape.selection).and_modify(|size| *size = ExpectedSize::Small);
                return;
            }
        };
        with_room(&mut self.large_paths).insert(shape.path, rendered_by);
        with_room(&mut self.selections).insert(shape.selection, ExpectedSize::Large);
    }
}

fn with_room<T>(table: &mut HashMap<u64, T>) -> &mut HashMap<u64, T> {
    if table.len() >= MAX_ENTRIES {
        table.clear();
    }
    table
}

#[cfg(test)]
mod tests {
    use super::{ExpectedSize::*, *};

    #[test]
    fn a_small_selection_of_a_large_list_is_told_apart() {
        let shape = |query, token| RequestShape::new("/", "web", &QueryParams::parse(query).unwrap(), token);
        let mut sizes = ResponseSizes::default();
        sizes.record(shape("", ""), &ReplyBody::Json(vec![0; MIN_LARGE_BYTES]));
        let others = [shape("near=a&index=7", ""), shape("tag=v1", ""), shape("", "narrow")];
        assert_eq!(others.map(|shape| sizes.predict(shape)), [Large, LikelyLarge, LikelyLarge]);
        sizes.record(shape("tag=v1", ""), &ReplyBody::Empty);
        assert_eq!(others.map(|shape| sizes.predict(shape)), [Large, Small, LikelyLarge]);
        assert_eq!(others.map(|shape| sizes.large_rendering(shape).is_some()), [true, false, true]);
    }
}
