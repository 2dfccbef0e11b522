//! A streamed gateway response: one line of JSON for each message.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use http_body::{Body as _, Frame};
use tonic::{Code, Status};

use super::errors::stream_error;
use super::json::Translator;
use crate::grpc::Body;

/// See the module's description.
pub(super) struct Lines {
    translator: Translator,
    inner: Body,
    received: BytesMut,
    /// The line that was waited for, until it is sent.
    first: Option<Bytes>,
}

impl Lines {
    /// Waits for the stream's first message, as etcd does: until then a failure can still decide the HTTP status.
    pub(super) async fn start(translator: Translator, inner: Body) -> Result<Lines, Status> {
        let mut lines = Lines { translator, inner, received: BytesMut::new(), first: None };
        lines.first = poll_fn(|cx| lines.poll_line(cx)).await.transpose()?;
        Ok(lines)
    }

    /// An error is the last item.
    fn poll_line(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(line) =
                self.first.take().map(Ok).or_else(|| self.translator.next_line(&mut self.received))
            {
                if line.is_err() {
                    (self.inner, self.received) = Default::default();
                }
                return Poll::Ready(Some(line));
            }
            let status = match ready!(Pin::new(&mut self.inner).poll_frame(cx)) {
                None => None,
                Some(Err(status)) => Some(status),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => {
                        self.received.extend_from_slice(&data);
                        continue;
                    }
                    Err(frame) => frame.trailers_ref().and_then(Status::from_header_map),
                },
            };
            self.inner = Body::Empty;
            return Poll::Ready(status.filter(|status| status.code() != Code::Ok).map(Err));
        }
    }
}

impl http_body::Body for Lines {
    type Data = Bytes;
    type Error = Status;

    /// An error of the stream is a line, too.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let line = ready!(self.poll_line(cx));
        Poll::Ready(line.map(|line| Ok(Frame::data(line.unwrap_or_else(|status| stream_error(&status))))))
    }
}
