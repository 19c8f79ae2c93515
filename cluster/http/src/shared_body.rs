//! A response body that many responses send, with its indented and compressed forms.

use std::{
    borrow::Cow,
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use tokio::sync::{OnceCell, mpsc};
use usher_platform::blocking;

use super::body_encoding::{PIECE_SIZE, compress, pretty_print};

/// Counts the bytes of shared bodies, until the last response has sent them. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct HeldBytes(Arc<AtomicUsize>);

struct CountedBuffer {
    buffer: Vec<u8>,
    held: HeldBytes,
}

impl HeldBytes {
    pub(crate) fn total(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    fn count(&self, mut buffer: Vec<u8>) -> Bytes {
        buffer.shrink_to_fit();
        self.0.fetch_add(buffer.len(), Ordering::Relaxed);
        Bytes::from_owner(CountedBuffer { buffer, held: self.clone() })
    }
}

impl AsRef<[u8]> for CountedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for CountedBuffer {
    fn drop(&mut self) {
        self.held.0.fetch_sub(self.buffer.len(), Ordering::Relaxed);
    }
}

pub struct SharedBody {
    pub content_type: Cow<'static, str>,
    /// Whether it is compact JSON, which a request may ask to have indented.
    pub(crate) may_indent: bool,
    pub plain: Bytes,
    compressed: OnceCell<Bytes>,
    indented: OnceCell<Bytes>,
    indented_and_compressed: OnceCell<Bytes>,
    held: HeldBytes,
}

impl SharedBody {
    pub(crate) fn new(content_type: Cow<'static, str>, may_indent: bool, plain: Vec<u8>, held: &HeldBytes) -> Self {
        Self {
            content_type,
            may_indent,
            plain: held.count(plain),
            compressed: OnceCell::new(),
            indented: OnceCell::new(),
            indented_and_compressed: OnceCell::new(),
            held: held.clone(),
        }
    }

    /// The body in the requested form. Each form is computed once, on a blocking thread.
    pub async fn encoded(&self, pretty: bool, gzip: bool) -> io::Result<Bytes> {
        let pretty = pretty && self.may_indent;
        let form = match (pretty, gzip) {
            (false, false) => return Ok(self.plain.clone()),
            (false, true) => &self.compressed,
            (true, false) => &self.indented,
            (true, true) => &self.indented_and_compressed,
        };
        let plain = self.plain.clone();
        let encode = move || match (pretty, gzip) {
            (true, true) => compress(&pretty_print(&plain)),
            (true, false) => Ok(pretty_print(&plain)),
            (false, _) => compress(&plain),
        };
        form.get_or_try_init(async || Ok(self.held.count(blocking::run(encode).await??))).await.cloned()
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
