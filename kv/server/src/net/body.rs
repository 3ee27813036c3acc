//! Bodies of requests and replies, which count their bytes while these are in memory
//! (`kv::admission`).

use std::future::Future as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use http_body::{Body, Frame, SizeHint};
use kv::admission::{
    AdmissionResult, ByteShare, ReplyPermit, RequestLimiter, SMALL_BYTES, StopSignal,
};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// Maximum time from the first byte of a message to its last one.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum bytes of a reply that are handed to the connection at once.
const PIECE_BYTES: usize = 64 * 1024;

/// The bytes before each message of gRPC: whether it is compressed, and its length.
const MESSAGE_HEAD_BYTES: usize = 5;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The unfinished message at the end of what has arrived.
#[derive(Debug)]
pub(crate) enum PartialMessage {
    /// The body is one message.
    Whole(u64),
    /// The body has messages of gRPC, one after another.
    Grpc {
        /// The head of the last message, as far as it has arrived.
        head: Vec<u8>,
        /// Number of bytes of the message after this head that have arrived.
        arrived: u64,
    },
}

impl PartialMessage {
    pub(crate) fn grpc() -> Self {
        Self::Grpc { head: Vec::with_capacity(MESSAGE_HEAD_BYTES), arrived: 0 }
    }

    /// Adds more bytes. Returns the size of the unfinished message so far.
    fn advance(&mut self, mut data: &[u8]) -> u64 {
        let (head, arrived) = match self {
            Self::Whole(arrived) => {
                *arrived += data.len() as u64;
                return *arrived;
            }
            Self::Grpc { head, arrived } => (head, arrived),
        };

        loop {
            // Complete the head of the message.
            let missing = MESSAGE_HEAD_BYTES - head.len();
            let (more, rest) = data.split_at(missing.min(data.len()));
            head.extend(more);
            data = rest;
            let Ok([_is_compressed, length @ ..]) =
                <[u8; MESSAGE_HEAD_BYTES]>::try_from(head.as_slice())
            else {
                return head.len() as u64;
            };

            let missing = u64::from(u32::from_be_bytes(length)) - *arrived;
            if missing > data.len() as u64 {
                *arrived += data.len() as u64;
                return *arrived + MESSAGE_HEAD_BYTES as u64;
            }

            // The message is complete. The next one may begin in the same data.
            data.advance(usize::try_from(missing).unwrap_or(usize::MAX));
            head.clear();
            *arrived = 0;
            if data.is_empty() {
                return 0;
            }
        }
    }
}

/// The body of a request. It fails when a message takes too long to arrive, and when there is no
/// room for its bytes.
pub(crate) struct RequestBody<B> {
    body: B,
    unfinished: PartialMessage,
    limiter: RequestLimiter,
    /// The bytes of the unfinished message, unless there are few.
    share: Option<ByteShare>,
    stop: Arc<StopSignal>,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<B> RequestBody<B> {
    pub(crate) fn new(body: B, unfinished: PartialMessage, limiter: &RequestLimiter) -> Self {
        Self {
            body,
            unfinished,
            limiter: limiter.clone(),
            share: None,
            stop: Arc::default(),
            deadline: None,
        }
    }

    /// Counts the bytes of the unfinished message. Returns whether there is room for them.
    fn count(&mut self, unfinished: u64) -> bool {
        if unfinished == 0 {
            self.share = None;
            self.deadline = None;
            return true;
        }

        self.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(MESSAGE_TIMEOUT)));

        if self.share.is_none() && unfinished <= SMALL_BYTES as u64 {
            return true;
        }
        let new_share = || self.limiter.stallable(Arc::clone(&self.stop));
        self.share.get_or_insert_with(new_share).resize(unfinished)
    }
}

/// The request was refused before it was handled. `client/pool.rs` recognizes this status.
fn busy() -> Status {
    kv::server::busy("the node has too many bytes in flight; try again later")
}

impl<B> Body for RequestBody<B>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        // The limiter has taken the bytes of this stalled request for other requests.
        if this.share.is_some() && this.stop.poll(context) {
            return Poll::Ready(Some(Err(busy())));
        }

        if let Some(deadline) = &mut this.deadline
            && deadline.as_mut().poll(context).is_ready()
        {
            this.limiter.count(AdmissionResult::Timeout);
            let late = Status::deadline_exceeded("timed out reading the request");
            return Poll::Ready(Some(Err(late)));
        }

        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        let frame = frame.map(|frame| frame.map_err(|error| Status::from_error(error.into())));

        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            let unfinished = this.unfinished.advance(data);
            if !this.count(unfinished) {
                return Poll::Ready(Some(Err(busy())));
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a reply. Its bytes count until the connection has sent them. A connection that does
/// not read them is closed when others need them.
pub(crate) struct ReplyBody<B> {
    body: B,
    /// Counts the value until it is in the body.
    permit: Option<ReplyPermit>,
    limiter: RequestLimiter,
    connection: Arc<StopSignal>,
    /// Rest of the last frame.
    rest: Bytes,
    share: Option<Arc<ByteShare>>,
    /// Counts the request until this body ends.
    _request: Option<OwnedSemaphorePermit>,
    /// Ends a stream of gRPC that is still open.
    deadline: Option<Pin<Box<Sleep>>>,
    has_timed_out: bool,
}

/// Bytes that the connection has not sent yet.
struct Piece {
    bytes: Bytes,
    _share: Arc<ByteShare>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<B> ReplyBody<B> {
    pub(crate) fn new(
        body: B,
        permit: Option<ReplyPermit>,
        limiter: &RequestLimiter,
        connection: Arc<StopSignal>,
    ) -> Self {
        Self {
            body,
            permit,
            limiter: limiter.clone(),
            connection,
            rest: Bytes::new(),
            share: None,
            _request: None,
            deadline: None,
            has_timed_out: false,
        }
    }

    /// Keeps the permit of a request as long as this body exists.
    pub(crate) fn holding(self, request: Option<OwnedSemaphorePermit>) -> Self {
        Self { _request: request, ..self }
    }

    /// Ends a stream of gRPC with `DEADLINE_EXCEEDED` at this time.
    pub(crate) fn until(self, deadline: Option<Instant>) -> Self {
        Self { deadline: deadline.map(|at| Box::pin(tokio::time::sleep_until(at))), ..self }
    }

    /// The last frame of a stream whose time is over.
    fn time_out(&mut self) -> Frame<Bytes> {
        self.has_timed_out = true;
        self.limiter.count(AdmissionResult::Timeout);

        let mut trailers = HeaderMap::new();
        let status = Status::deadline_exceeded("the stream has reached its time limit; call again");
        status.add_header(&mut trailers).expect("the message is a valid header");
        Frame::trailers(trailers)
    }

    /// The next piece of the last frame.
    fn piece(&mut self) -> Option<Frame<Bytes>> {
        let share = self.share.clone().filter(|_| !self.rest.is_empty())?;
        share.touch();

        let bytes = self.rest.split_to(self.rest.len().min(PIECE_BYTES));
        if self.rest.is_empty() {
            self.share = None;
        }

        let piece = Piece { bytes, _share: share };
        Some(Frame::data(Bytes::from_owner(piece)))
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for ReplyBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        if let Some(piece) = this.piece() {
            return Poll::Ready(Some(Ok(piece)));
        }
        if this.has_timed_out {
            return Poll::Ready(None);
        }
        if this.deadline.as_mut().is_some_and(|deadline| deadline.as_mut().poll(context).is_ready())
        {
            return Poll::Ready(Some(Ok(this.time_out())));
        }

        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        let Some(Ok(frame)) = frame else {
            return Poll::Ready(frame);
        };

        match frame.into_data() {
            Ok(data) if data.len() > SMALL_BYTES => {
                // From here on the share counts the bytes, until their last piece is dropped.
                this.permit = None;
                let share = this.limiter.stallable(Arc::clone(&this.connection));
                share.charge(data.len() as u64);
                this.rest = data;
                this.share = Some(Arc::new(share));
                Poll::Ready(this.piece().map(Ok))
            }
            Ok(data) => Poll::Ready(Some(Ok(Frame::data(data)))),
            Err(frame) => Poll::Ready(Some(Ok(frame))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.len() as u64;
        let body = self.body.size_hint();

        let mut hint = SizeHint::new();
        hint.set_lower(rest + body.lower());
        if let Some(upper) = body.upper() {
            hint.set_upper(rest + upper);
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_message_is_what_follows_the_last_whole_one() {
        let body = [&[0, 0, 0, 0, 3][..], b"abc", &[0, 0, 0, 0, 0, 0, 0, 0, 0, 4], b"defg"];
        let body = body.concat();
        let whole = [0, 8, 13, 22];

        for size in 1..=body.len() {
            let mut unfinished = PartialMessage::grpc();
            let mut end = 0;
            for data in body.chunks(size) {
                end += data.len();
                let last = whole.iter().rfind(|whole| **whole <= end).unwrap();
                assert_eq!(unfinished.advance(data), (end - last) as u64, "{size}, {end}");
            }
        }
    }
}
