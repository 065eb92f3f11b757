//! Encodes the gRPC `Frame` messages of bulk streams (`proto/member.proto`) without copying their payloads.
//! tonic's encoder copies each payload into a growing buffer, which costs a sixth of the CPU for a 100 KiB
//! message.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use prost::encoding::{encode_varint, encoded_len_varint};
use tonic::body::Body;
use tonic::codegen::http::header::{CONTENT_TYPE, HeaderValue, TE};
use tonic::codegen::http::{HeaderMap, Method, Request, Response, Uri, Version};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::MAX_MESSAGE_BYTES;
use crate::rope::Rope;

/// The paths of the methods that stream frames.
pub(crate) const APPEND_PATH: &str = "/warren.member.v1.Member/Append";
pub(crate) const SESSION_PATH: &str = "/warren.member.v1.Member/Session";
pub(crate) const BODIES_PATH: &str = "/warren.member.v1.Member/Bodies";
pub(crate) const RELAY_PATH: &str = "/warren.member.v1.Member/Relay";

const GRPC_CONTENT_TYPE: &str = "application/grpc";
/// The protobuf tag of the field `bytes payload = 1`.
pub(crate) const PAYLOAD_TAG: u8 = 0x0a;
/// The size below which pieces are coalesced, because copying them is cheaper than sending a separate HTTP/2
/// frame.
const PIECE_BYTES: usize = 2048;
/// Maximum bytes of ready frames to coalesce into one write.
const BATCH_BYTES: usize = 64 * 1024;

/// A request or response body that streams frames.
pub(crate) struct FrameBody<S> {
    frames: S,
    /// Encoded data that is ready to be sent, in order. The contents of `buffer` are sent after it.
    ready: VecDeque<Bytes>,
    buffer: BytesMut,
    ended: bool,
    /// Whether the body is a response whose final status has not been sent yet.
    needs_trailers: bool,
}

impl<S> FrameBody<S> {
    pub(crate) fn new(frames: S) -> Self {
        Self { frames, ready: VecDeque::new(), buffer: BytesMut::new(), ended: false, needs_trailers: false }
    }

    /// Encodes a frame and returns its length. A frame above the size limit ends the stream.
    fn push(&mut self, rope: &Rope) -> usize {
        let length = rope.remaining();
        let message = 1 + encoded_len_varint(length as u64) + length;
        let Some(announced) = u32::try_from(message).ok().filter(|_| message <= MAX_MESSAGE_BYTES) else {
            tracing::error!(length, "frame is too large to send; closing the stream");
            self.ended = true;
            return 0;
        };
        // The flag for an uncompressed message.
        self.buffer.put_u8(0);
        self.buffer.put_u32(announced);
        self.buffer.put_u8(PAYLOAD_TAG);
        encode_varint(length as u64, &mut self.buffer);
        for piece in rope.pieces() {
            if piece.len() < PIECE_BYTES {
                self.buffer.put_slice(piece);
            } else {
                // An empty chunk becomes an empty DATA frame, and h2 closes a connection after 100 of them.
                if !self.buffer.is_empty() {
                    self.ready.push_back(self.buffer.split().freeze());
                }
                self.ready.push_back(piece.clone());
            }
        }
        message
    }
}

impl<S: Stream<Item = Rope> + Unpin> http_body::Body for FrameBody<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let mut batched = 0;
        while this.ready.is_empty() && !this.ended && batched < BATCH_BYTES {
            match this.frames.poll_next_unpin(context) {
                Poll::Ready(Some(rope)) => batched += this.push(&rope),
                Poll::Ready(None) => this.ended = true,
                // Flush the tail of a large frame without waiting for the next frame.
                Poll::Pending if !this.buffer.is_empty() => break,
                Poll::Pending => return Poll::Pending,
            }
        }
        if let Some(piece) = this.ready.pop_front() {
            return Poll::Ready(Some(Ok(http_body::Frame::data(piece))));
        }
        let rest = this.buffer.split().freeze();
        if !rest.is_empty() {
            return Poll::Ready(Some(Ok(http_body::Frame::data(rest))));
        }
        let ok = || HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
        Poll::Ready(std::mem::take(&mut this.needs_trailers).then(|| Ok(http_body::Frame::trailers(ok()))))
    }
}

/// Returns a response that streams `frames`.
pub(crate) fn respond(frames: impl Stream<Item = Bytes> + Send + Unpin + 'static) -> Response<Body> {
    let body = FrameBody { needs_trailers: true, ..FrameBody::new(frames.map(Rope::from)) };
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC_CONTENT_TYPE));
    response
}

/// Opens a bidirectional stream, and returns the body of the response.
pub(crate) async fn open(
    channel: Channel,
    path: &'static str,
    metadata: MetadataMap,
    frames: impl Stream<Item = Rope> + Send + Unpin + 'static,
) -> Result<Body, Status> {
    let mut request = Request::new(Body::new(FrameBody::new(frames)));
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = Uri::from_static(path);
    *request.headers_mut() = metadata.into_headers();
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC_CONTENT_TYPE));
    let broken = |error: tonic::transport::Error| Status::from_error(error.into());
    let (head, body) = channel.oneshot(request).await.map_err(broken)?.into_parts();
    match Status::from_header_map(&head.headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        Some(_) | None if head.status.is_success() => Ok(body),
        Some(_) | None => Err(Status::unknown(format!("unexpected HTTP status {}", head.status))),
    }
}

#[cfg(test)]
mod tests {
    use http_body::Body as _;
    use prost::Message;

    use super::*;
    use crate::generated::Frame;

    /// Returns the bytes of a body with these frames, and checks that they are the same whether the stream
    /// ends or stays open.
    fn bytes_of(ropes: Vec<Rope>) -> Vec<u8> {
        let ropes = futures_util::stream::iter(ropes);
        let ended = sent(FrameBody::new(ropes.clone()));
        assert_eq!(sent(FrameBody::new(ropes.chain(futures_util::stream::pending()))), ended);
        ended
    }

    fn sent(mut body: FrameBody<impl Stream<Item = Rope> + Unpin>) -> Vec<u8> {
        let mut context = Context::from_waker(std::task::Waker::noop());
        let mut bytes = Vec::new();
        while let Poll::Ready(Some(frame)) = Pin::new(&mut body).poll_frame(&mut context) {
            let chunk = frame.expect("no error").into_data().expect("data");
            assert!(!chunk.is_empty(), "h2 treats empty DATA frames as an attack");
            bytes.extend(chunk);
        }
        bytes
    }

    fn encode_with_prost(payload: Bytes) -> Vec<u8> {
        let message = Frame { payload }.encode_to_vec();
        let length = u32::try_from(message.len()).expect("small");
        [&[0], &length.to_be_bytes()[..], &message].concat()
    }

    #[test]
    fn frames_are_encoded_as_tonic_encodes_them() {
        let piece = |length: usize| Bytes::from((0..length).map(|at| at as u8).collect::<Vec<_>>());
        for lengths in [
            &[1][..],
            &[127],
            &[128],
            &[2047],
            &[2048, 3],
            &[5, 100_000, 7, 9000, 1],
            &[0, 3],
            &[70_000, 70_000],
        ] {
            let pieces: Vec<Bytes> = lengths.iter().map(|length| piece(*length)).collect();
            let expected = encode_with_prost(pieces.concat().into());
            assert_eq!(bytes_of(vec![pieces.clone().into()]), expected, "{lengths:?}");
            let twice = vec![pieces.into(), Rope::from(piece(300))];
            assert_eq!(bytes_of(twice), [expected, encode_with_prost(piece(300))].concat(), "{lengths:?}");
        }
    }

    #[tokio::test]
    async fn tonic_decodes_a_response_and_its_status() {
        use tonic::codec::{Codec, Streaming};
        let payloads = [Bytes::from_static(b"a"), Bytes::new(), vec![7; 100_000].into()];
        let (head, body) = respond(futures_util::stream::iter(payloads.clone())).into_parts();
        let decoder = tonic_prost::ProstCodec::<Frame, Frame>::default().decoder();
        let mut frames = Streaming::new_response(decoder, body, head.status, None, None);
        for payload in payloads {
            assert_eq!(frames.message().await.expect("a frame"), Some(Frame { payload }));
        }
        assert_eq!(frames.message().await.expect("an OK status"), None);
    }

    #[test]
    fn an_oversized_frame_ends_the_stream() {
        let large = Rope::from(vec![Bytes::from(vec![0; MAX_MESSAGE_BYTES / 2]); 3]);
        let bytes =
            bytes_of(vec![Rope::from(Bytes::from_static(b"a")), large, Rope::from(Bytes::from_static(b"b"))]);
        assert_eq!(bytes, encode_with_prost(Bytes::from_static(b"a")));
    }
}
