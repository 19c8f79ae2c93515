//! A response body that many responses send, with its indented and compressed forms.

use std::{borrow::Cow, io};

use bytes::Bytes;
use tokio::sync::{OnceCell, mpsc};
use usher_platform::blocking;

use super::{
    body_encoding::{PIECE_SIZE, pretty_print},
    gzip::compress,
    limits::COMPRESS_INLINE,
};

pub struct SharedBody {
    pub content_type: Cow<'static, str>,
    /// Whether it is compact JSON, which a request may ask to have indented.
    pub(crate) may_indent: bool,
    pub plain: Bytes,
    compressed: OnceCell<Bytes>,
    indented: OnceCell<Bytes>,
    indented_and_compressed: OnceCell<Bytes>,
}

impl SharedBody {
    pub(crate) fn new(content_type: Cow<'static, str>, may_indent: bool, mut plain: Vec<u8>) -> Self {
        plain.shrink_to_fit();
        Self {
            content_type,
            may_indent,
            plain: plain.into(),
            compressed: OnceCell::new(),
            indented: OnceCell::new(),
            indented_and_compressed: OnceCell::new(),
        }
    }

    /// The body in the requested form. Each form is computed once, for a large body on a blocking thread.
    pub async fn encoded(&self, pretty: bool, gzip: bool) -> io::Result<Bytes> {
        let pretty = pretty && self.may_indent;
        let form = match (pretty, gzip) {
            (false, false) => return Ok(self.plain.clone()),
            (false, true) => &self.compressed,
            (true, false) => &self.indented,
            (true, true) => &self.indented_and_compressed,
        };
        if let Some(encoded) = form.get() {
            return Ok(encoded.clone());
        }
        let plain = self.plain.clone();
        let encode = move || match (pretty, gzip) {
            (true, true) => compress(&pretty_print(&plain)),
            (true, false) => Ok(pretty_print(&plain)),
            (false, _) => compress(&plain),
        };
        let init = async || {
            let encoded = if self.plain.len() <= COMPRESS_INLINE { encode()? } else { blocking::run(encode).await?? };
            Ok(encoded.into_boxed_slice().into())
        };
        Box::pin(form.get_or_try_init(init)).await.cloned()
    }

    /// Bytes of all its forms.
    pub(crate) fn size(&self) -> usize {
        let encoded = [&self.compressed, &self.indented, &self.indented_and_compressed];
        self.plain.len() + encoded.into_iter().filter_map(OnceCell::get).map(Bytes::len).sum::<usize>()
    }

    pub(crate) fn has_content_of(&self, other: &Self) -> bool {
        (&self.content_type, self.may_indent, &self.plain) == (&other.content_type, other.may_indent, &other.plain)
    }
}

/// A body as a stream of pieces, which share its memory.
pub(crate) fn pieces_of(body: &Bytes) -> mpsc::Receiver<io::Result<Bytes>> {
    let (sender, pieces) = mpsc::channel(body.len() / PIECE_SIZE + 1);
    for piece in body.chunks(PIECE_SIZE) {
        // The channel has room for all of them.
        let _sent = sender.try_send(Ok(body.slice_ref(piece)));
    }
    pieces
}
