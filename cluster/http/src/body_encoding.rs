//! Encodes reply bodies: indented JSON and gzip, for whole bodies and streams, and lists serialised while they are
//! sent.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures_util::{Stream, stream};
use hyper::body::Frame;
use tokio::sync::mpsc;
use usher_platform::tasks;

/// Size of a piece of a streamed list in bytes, about.
pub(crate) const PIECE_SIZE: usize = 64 * 1024;
/// Pieces buffered before the writer waits for the client.
const MAX_WAITING_PIECES: usize = 1;

type Pieces = mpsc::Receiver<io::Result<Bytes>>;

/// Serialises one item.
type WriteItem<T> = fn(&T, &mut Vec<u8>) -> serde_json::Result<()>;

/// Serialises a list as JSON.
pub(crate) fn json_list<T>(items: &[T], write: WriteItem<T>) -> serde_json::Result<Vec<u8>> {
    let mut json = vec![b'['];
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            json.push(b',');
        }
        write(item, &mut json)?;
    }
    json.push(b']');
    Ok(json)
}

/// Serialises a list as JSON in pieces, while the client reads them. It stands between `before` and `after`.
pub fn stream_json_list<T: Send + 'static>(items: Vec<T>, write: WriteItem<T>, [before, after]: [String; 2]) -> Pieces {
    let (sender, pieces) = mpsc::channel(MAX_WAITING_PIECES);
    tasks::spawn(async move {
        let mut json = before.into_bytes();
        let mut separator = b'[';
        for item in items {
            json.push(separator);
            separator = b',';
            if let Err(error) = write(&item, &mut json) {
                let _ = sender.send(Err(error.into())).await;
                return;
            }
            // Stops if the client has disconnected. The next piece is rendered only once there is room for it.
            if json.len() >= PIECE_SIZE
                && (sender.send(Ok(std::mem::take(&mut json).into())).await.is_err() || sender.reserve().await.is_err())
            {
                return;
            }
        }
        if separator == b'[' {
            json.push(separator);
        }
        json.push(b']');
        json.extend(after.bytes());
        let _ = sender.send(Ok(json.into())).await;
    });
    pieces
}

/// Indents and compresses the pieces of one body.
pub(crate) struct BodyEncoder {
    indent: Option<JsonIndenter>,
    gzip: Option<GzEncoder<Vec<u8>>>,
}

impl BodyEncoder {
    /// `readable` indents the body, which must be JSON.
    pub(crate) fn new(readable: bool, gzip: bool) -> Self {
        let gzip = gzip.then(|| GzEncoder::new(Vec::new(), Compression::fast()));
        Self { indent: readable.then(JsonIndenter::default), gzip }
    }

    fn piece(&mut self, piece: Bytes) -> io::Result<Bytes> {
        let Some(indent) = &mut self.indent else { return self.pack(piece) };
        let mut text = Vec::with_capacity(piece.len() * 2);
        indent.push(&piece, &mut text);
        self.pack(text.into())
    }

    fn pack(&mut self, piece: Bytes) -> io::Result<Bytes> {
        let Some(gzip) = &mut self.gzip else { return Ok(piece) };
        gzip.write_all(&piece)?;
        Ok(std::mem::take(gzip.get_mut()).into())
    }

    fn end(mut self) -> io::Result<Bytes> {
        let end = if self.indent.is_some() { Bytes::from_static(b"\n") } else { Bytes::new() };
        match self.gzip.take() {
            None => Ok(end),
            Some(mut gzip) => {
                gzip.write_all(&end)?;
                gzip.finish().map(Bytes::from)
            }
        }
    }
}

/// Encodes the pieces of a body. The stream ends after an error.
pub(crate) fn encode_chunks(content: Pieces, encoder: BodyEncoder) -> impl Stream<Item = io::Result<Frame<Bytes>>> {
    stream::unfold(Some((content, encoder)), async |state| {
        let (mut content, mut encoder) = state?;
        loop {
            let piece = match content.recv().await {
                Some(piece) => piece.and_then(|piece| encoder.piece(piece)),
                None => {
                    let end = encoder.end();
                    let has_end = end.as_ref().map_or(true, |end| !end.is_empty());
                    return has_end.then(|| (end.map(Frame::data), None));
                }
            };
            match piece {
                Ok(piece) if piece.is_empty() => {}
                Ok(piece) => return Some((Ok(Frame::data(piece)), Some((content, encoder)))),
                Err(error) => return Some((Err(error), None)),
            }
        }
    })
}

/// Indents compact JSON by four spaces per level and adds a final line feed, as Consul's `?pretty` does.
pub(crate) fn pretty_print(json: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(json.len() * 2);
    JsonIndenter::default().push(json, &mut text);
    text.push(b'\n');
    text
}

/// State of the indentation between pieces.
#[derive(Default)]
struct JsonIndenter {
    depth: usize,
    in_text: bool,
    escaped: bool,
    /// The last byte began a list or object. If that is empty, it stays on one line.
    opened: bool,
}

impl JsonIndenter {
    fn push(&mut self, json: &[u8], text: &mut Vec<u8>) {
        for &byte in json {
            let opened = std::mem::take(&mut self.opened);
            let closes = matches!(byte, b'}' | b']') && !self.in_text;
            if opened && !closes {
                self.depth += 1;
                new_line(text, self.depth);
            }
            if self.in_text {
                self.in_text = self.escaped || byte != b'"';
                self.escaped = !self.escaped && byte == b'\\';
                text.push(byte);
                continue;
            }
            match byte {
                b'}' | b']' if !opened => {
                    self.depth = self.depth.saturating_sub(1);
                    new_line(text, self.depth);
                    text.push(byte);
                }
                b',' => {
                    text.push(byte);
                    new_line(text, self.depth);
                }
                b':' => text.extend_from_slice(b": "),
                byte => {
                    self.opened = matches!(byte, b'{' | b'[');
                    self.in_text = byte == b'"';
                    text.push(byte);
                }
            }
        }
    }
}

fn new_line(text: &mut Vec<u8>, depth: usize) {
    text.push(b'\n');
    text.extend(std::iter::repeat_n(b' ', depth * 4));
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use futures_util::StreamExt as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn readable_json() {
        let table = [
            (json!([]), "[]\n"),
            (json!({}), "{}\n"),
            (json!(["dc1"]), "[\n    \"dc1\"\n]\n"),
            (
                json!({"a": {"b": []}, "c": "x,\\\"{y:"}),
                "{\n    \"a\": {\n        \"b\": []\n    },\n    \"c\": \"x,\\\\\\\"{y:\"\n}\n",
            ),
            (json!(true), "true\n"),
        ];
        for (value, expected) in table {
            let text = String::from_utf8(pretty_print(value.to_string().as_bytes())).unwrap();
            assert_eq!(text, expected);
        }
    }

    fn number(number: &u32, into: &mut Vec<u8>) -> serde_json::Result<()> {
        serde_json::to_writer(into, &json!({ "n": number }))
    }

    #[tokio::test]
    async fn a_list_in_pieces_is_the_whole_list() {
        for count in [0, 1, 2, 30_000] {
            let items: Vec<u32> = (0..count).collect();
            let whole = json_list(&items, number).unwrap();
            assert_eq!(serde_json::from_slice::<Vec<serde_json::Value>>(&whole).unwrap().len(), items.len());
            for (readable, gzip) in [(false, false), (true, false), (false, true), (true, true)] {
                let pieces = encode_chunks(
                    stream_json_list(items.clone(), number, Default::default()),
                    BodyEncoder::new(readable, gzip),
                );
                let pieces: Vec<Bytes> = pieces.map(|piece| piece.unwrap().into_data().unwrap()).collect().await;
                assert!(pieces.iter().all(|piece| !piece.is_empty()), "an empty one would end a chunked body");
                let mut body = pieces.concat();
                if gzip {
                    let packed = std::mem::take(&mut body);
                    flate2::read::GzDecoder::new(packed.as_slice()).read_to_end(&mut body).unwrap();
                }
                assert!(
                    body == if readable { pretty_print(&whole) } else { whole.clone() },
                    "{count} {readable} {gzip}"
                );
            }
        }
    }
}
