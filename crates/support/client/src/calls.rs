//! Sends gRPC calls, and decides when one goes on to the next endpoint.
//!
//! Invariants:
//! - `ReadEverywhere`: a read goes to every endpoint before it fails.
//! - `WriteOnce`: a write whose response is lost may have been executed, so it is reported as such and not sent again. The next
//!   endpoint is tried only if this one cannot be connected to, or answers that it has no leader, is still catching up, or
//!   refuses for a reason of its own.
//! - `PasswordOnce`: a rejected password is not tried at further endpoints.
//!
//! The generic functions only encode and decode. The rest returns boxed futures, so that callers do not compile it again.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use etcd_proto::{Channel, Grpc, Unary};
use futures_util::future::BoxFuture;
use report::failure::Failure;
use tokio::time::timeout;
use tonic::{Code, Request, Status};

use crate::connect::Client;
use crate::errors::{CallError, Cause, failed_write, is_outage, refused};
use crate::proto::pb::MaintenanceClient;
use crate::proto::pb::StatusRequest;

/// The responses of these services grow with the data, so their size is not limited.
const UNLIMITED_SERVICES: [&str; 2] = ["/etcdserverpb.KV/", "/etcdserverpb.Lease/"];

/// A request that is encoded once, however often it is sent.
pub struct EncodedRequest {
    path: &'static str,
    message: Bytes,
    /// The name of metadata that is sent without a meaningful value.
    flag: Option<&'static str>,
    times_sent: AtomicUsize,
}

impl EncodedRequest {
    /// Encodes `request`.
    pub fn of<R: Unary>(request: &R) -> EncodedRequest {
        EncodedRequest {
            path: R::PATH,
            message: request.to_bytes(),
            flag: None,
            times_sent: AtomicUsize::new(0),
        }
    }

    /// The number of attempts that got a connection, and so may have been executed.
    pub fn times_sent(&self) -> usize {
        self.times_sent.load(Ordering::Relaxed)
    }

    async fn send(&self, channel: Channel) -> Result<Bytes, Status> {
        self.times_sent.fetch_add(1, Ordering::Relaxed);
        let mut grpc = Grpc::new(channel);
        if UNLIMITED_SERVICES.iter().any(|service| self.path.starts_with(service)) {
            grpc = grpc.max_decoding_message_size(usize::MAX);
        }
        let mut request = Request::new(self.message.clone());
        if let Some(flag) = self.flag {
            request.metadata_mut().insert(flag, tonic::metadata::MetadataValue::from_static("true"));
        }
        Ok(grpc.unary_encoded(self.path, request).await?.into_inner())
    }
}

impl Client {
    /// A connection to the first endpoint that takes one.
    ///
    /// # Errors
    /// None does, or the password is wrong.
    pub fn channel(&self) -> BoxFuture<'_, Result<Channel, Failure>> {
        Box::pin(async move { Ok(self.read_with(|channel| std::future::ready(Ok(channel))).await?) })
    }

    /// A connection to the first endpoint that answers now, for a stream or a call without a deadline.
    ///
    /// # Errors
    /// None does, or the password is wrong.
    pub fn live_channel(&self) -> BoxFuture<'_, Result<Channel, CallError>> {
        Box::pin(self.read_with(|channel| async move {
            match MaintenanceClient::new(channel.clone()).status(StatusRequest {}).await {
                Err(status) if is_outage(&status) => Err(status),
                // A user who may not ask for the status has reached the member all the same.
                _ => Ok(channel),
            }
        }))
    }

    /// Sends a request that changes nothing, to every endpoint until one answers (`ReadEverywhere`).
    ///
    /// # Errors
    /// A refusal, or no answer from any.
    pub async fn read<R: Unary>(&self, request: &R) -> Result<R::Response, Failure> {
        R::decode_response(self.read_encoded(EncodedRequest::of(request)).await?)
            .map_err(|status| refused(&status))
    }

    /// As [`Client::read`], with the gRPC metadata `flag`.
    ///
    /// # Errors
    /// A refusal, or no answer from any.
    pub async fn read_flagged<R: Unary>(
        &self,
        request: &R,
        flag: &'static str,
    ) -> Result<R::Response, Failure> {
        let request = EncodedRequest { flag: Some(flag), ..EncodedRequest::of(request) };
        R::decode_response(self.read_encoded(request).await?).map_err(|status| refused(&status))
    }

    /// As [`Client::read`], for callers that act on the kind of failure.
    ///
    /// # Errors
    /// A refusal, or no answer from any.
    pub async fn try_read<R: Unary>(&self, request: &R) -> Result<R::Response, CallError> {
        let response = self.read_encoded(EncodedRequest::of(request)).await?;
        R::decode_response(response).map_err(|status| CallError::of_status(&status))
    }

    /// Sends a request that changes something, once (`WriteOnce`).
    ///
    /// # Errors
    /// A refusal, no endpoint to send it to, or a response that was lost.
    pub async fn write<R: Unary>(&self, request: &R) -> Result<R::Response, Failure> {
        R::decode_response(self.write_encoded(EncodedRequest::of(request)).await?)
            .map_err(|status| refused(&status))
    }

    /// Sends a request once, to the most promising endpoint, for callers with their own rules for repeating it.
    ///
    /// # Errors
    /// The server's status; `Unavailable` if no connection or login succeeds.
    pub fn attempt<'a>(&'a self, request: &'a EncodedRequest) -> BoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(async move {
            let attempt =
                self.round().next().await.ok_or_else(|| Status::unavailable("no endpoint was given"))?;
            let result = match attempt.connect().await {
                Ok(channel) => answer(self.timeout(), request.send(channel)).await,
                Err(error) => Err(Status::unavailable(Failure::from(error).what())),
            };
            match &result {
                Err(status) if is_outage(status) || is_refused_by_member(status) => {
                    attempt.failed(&CallError::of_status(status))
                }
                _ => attempt.answered(is_logged_out(&result)),
            }
            result
        })
    }

    fn read_encoded(&self, request: EncodedRequest) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move { self.read_with(|channel| request.send(channel)).await })
    }

    pub(crate) async fn read_with<T, F>(&self, call: impl Fn(Channel) -> F) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let mut round = self.round();
        while let Some(attempt) = round.next().await {
            let error = match attempt.connect().await {
                Err(error) if error.cause == Cause::Credentials => return Err(error),
                Err(error) => error,
                Ok(channel) => match answer(self.timeout(), call(channel)).await {
                    Err(status) if is_refused_by_member(&status) => CallError::of_status(&status),
                    Err(status) if is_outage(&status) => {
                        attempt.peer.diagnose(CallError::of_status(&status)).await
                    }
                    result => {
                        attempt.answered(is_logged_out(&result));
                        return result.map_err(|status| CallError::of_status(&status));
                    }
                },
            };
            round.failed(attempt, error);
        }
        Err(round.error())
    }

    fn write_encoded(&self, request: EncodedRequest) -> BoxFuture<'_, Result<Bytes, Failure>> {
        Box::pin(async move {
            let mut round = self.round();
            while let Some(attempt) = round.next().await {
                let error = match attempt.connect().await {
                    Err(error) if error.cause == Cause::Credentials => return Err(error.into()),
                    Err(error) => error,
                    Ok(channel) => match answer(self.timeout(), request.send(channel)).await {
                        Err(status)
                            if is_refused_by_member(&status)
                                || CallError::of_status(&status).had_no_effect() =>
                        {
                            CallError::of_status(&status)
                        }
                        Err(status) if is_outage(&status) => {
                            let error = attempt.peer.diagnose(CallError::of_status(&status)).await;
                            attempt.failed(&error);
                            return Err(if error.cause == Cause::Tls {
                                error.into()
                            } else {
                                failed_write(&status)
                            });
                        }
                        result => {
                            attempt.answered(is_logged_out(&result));
                            return result.map_err(|status| failed_write(&status));
                        }
                    },
                };
                round.failed(attempt, error);
            }
            Err(round.error().into())
        })
    }
}

/// Whether only this member refuses the call, which had no effect.
fn is_refused_by_member(status: &Status) -> bool {
    status.metadata().contains_key(etcd_proto::MEMBER_REFUSAL_METADATA)
}

/// Whether the token has expired, or the member has forgotten it.
fn is_logged_out<T>(result: &Result<T, Status>) -> bool {
    result.as_ref().is_err_and(|status| status.code() == Code::Unauthenticated)
}

/// Waits at most `limit` for the response to a call.
pub(crate) async fn answer<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded(format!("no answer within {} s", limit.as_secs()));
    timeout(limit, call).await.map_err(late)?
}
