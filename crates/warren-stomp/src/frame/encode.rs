//! Encodes frames.

use bytes::{BufMut, BytesMut};

/// Appends a frame to the output.
#[derive(Debug)]
pub struct FrameWriter<'a> {
    out: &'a mut BytesMut,
}

impl<'a> FrameWriter<'a> {
    /// Begins a frame.
    #[must_use]
    pub fn new(out: &'a mut BytesMut, command: &str) -> Self {
        out.put_slice(command.as_bytes());
        out.put_u8(b'\n');
        Self { out }
    }

    /// Appends a header. It is escaped in every STOMP version, or a value could inject headers.
    #[must_use]
    pub fn header(self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.raw_header(key.as_bytes(), value.as_ref())
    }

    /// Appends a header whose key may be arbitrary bytes. A header that contains NUL is skipped, because NUL
    /// terminates a frame and STOMP has no escape for it.
    #[must_use]
    pub fn raw_header(mut self, key: &[u8], value: &[u8]) -> Self {
        if memchr::memchr(0, key).is_none() && memchr::memchr(0, value).is_none() {
            self.escape(key);
            self.out.put_u8(b':');
            self.escape(value);
            self.out.put_u8(b'\n');
        }
        self
    }

    fn escape(&mut self, text: &[u8]) {
        let mut rest = text;
        while let Some(index) = rest.iter().position(|byte| matches!(byte, b':' | b'\\' | b'\n' | b'\r')) {
            let (plain, special) = rest.split_at(index);
            self.out.put_slice(plain);
            let Some((byte, after)) = special.split_first() else { break };
            self.out.put_slice(match byte {
                b':' => b"\\c",
                b'\n' => b"\\n",
                b'\r' => b"\\r",
                _ => b"\\\\",
            });
            rest = after;
        }
        self.out.put_slice(rest);
    }

    /// Writes the body and ends the frame. A line feed is appended, because RabbitMQ sends one and clients
    /// rely on it.
    pub fn body(self, body: &[u8]) {
        if !body.is_empty() {
            self.out.put_slice(format!("content-length:{}\n", body.len()).as_bytes());
        }
        self.out.put_u8(b'\n');
        self.out.put_slice(body);
        self.out.put_slice(b"\0\n");
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::super::Decoder;
    use super::*;

    #[test]
    fn a_frame_is_written_as_rabbitmq_writes_it() {
        let mut out = BytesMut::new();
        FrameWriter::new(&mut out, "MESSAGE").header("a:b", "c\r\n\\d").header("nul", "\0").body(b"x\0");
        FrameWriter::new(&mut out, "RECEIPT").header("receipt-id", "1").body(b"");
        assert_eq!(
            &out[..],
            b"MESSAGE\na\\cb:c\\r\\n\\\\d\ncontent-length:2\n\nx\0\0\nRECEIPT\nreceipt-id:1\n\n\0\n"
        );
    }

    proptest! {
        #[test]
        fn frames_round_trip(
            headers in vec((vec(1_u8.., 0..9), vec(1_u8.., 0..9)), 0..5),
            body in vec(any::<u8>(), 0..40),
        ) {
            let mut out = BytesMut::new();
            let mut writer = FrameWriter::new(&mut out, "SEND");
            for (key, value) in &headers {
                writer = writer.raw_header(key, value);
            }
            writer.body(&body);
            let frame = Decoder::default().next(&mut out, 4096).unwrap().unwrap();
            let read = frame.headers.iter().map(|(key, value)| (key.to_vec(), value.to_vec()));
            let read: Vec<_> = read.filter(|(key, _)| key != b"content-length").collect();
            prop_assert_eq!(read, headers);
            prop_assert_eq!(&frame.body[..], &body[..]);
            prop_assert_eq!(&out[..], b"\n");
        }
    }
}
