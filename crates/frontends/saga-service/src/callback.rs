//! One HTTP call to a branch, and how dtm judges its answer.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::response::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use saga_core::{Answer, Target, TransType, Transaction};
use secret::SecretUrl;
use serde::de::IgnoredAny;
use service_kit::outbox::{self, Message};
use service_kit::topics::{Accept, Subscriber};
use tokio::time::Instant;
use trace_spans::{Context, Kind, Span};

use crate::answer_body::{FAILURE, ONGOING};
use crate::delivery::{self, Delivery, KEY_HEADER};

/// How much of an answer or an error is kept in the record.
const EXCERPT_CHARS: usize = 200;

/// What is percent-encoded in a message's key, besides all that is not ASCII. Some decoders read `+` as a space.
const KEY_ESCAPES: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'+');

/// How servers answer a method that they have no handler for. Express and Gin use 404, and Python's `http.server` 501.
const NO_HANDLER: [StatusCode; 3] =
    [StatusCode::NOT_FOUND, StatusCode::METHOD_NOT_ALLOWED, StatusCode::NOT_IMPLEMENTED];

/// The call is a span below the `traceparent` among the branch's own headers, or else below `parent`.
pub(crate) async fn call(
    delivery: &Delivery,
    transaction: &Transaction,
    target: Target,
    parent: Option<Context>,
) -> Answer {
    let request = request(transaction, target);
    let parent =
        request.as_ref().ok().and_then(|request| Context::from_headers(request.headers())).or(parent);
    let (branch_id, op, _) = branch_of(transaction, target);
    let mut span = Span::new("dtm", op, Kind::Client).below(parent.as_ref());
    span.annotate("althing.transaction", &transaction.gid);
    span.annotate("althing.branch", branch_id);

    let timeout = Duration::from_secs(transaction.options.request_timeout_seconds.into());
    let response = match request {
        Ok(request) => {
            span.scope(pin!(delivery.send(request, timeout))).await.map_err(|error| error.to_string())
        }
        Err(error) => Err(error.to_string()),
    };
    let answer = match response {
        Ok(response) => {
            let (url, headers) = (&transaction.callback(target).url, transaction.options.headers.expose());
            let body = String::from_utf8_lossy(response.body());
            judge(response.status(), &body, &|body| without_secrets(body, url, headers))
        }
        Err(error) => Answer::Unknown(excerpt(&error)),
    };
    if let Answer::Unknown(error) = &answer {
        span.enter(|| tracing::info!(gid = transaction.gid, ?target, error, "a call to a dtm branch failed"));
    }
    if let Answer::Unknown(error) | Answer::Failure(error) = &answer {
        span.fail(error);
    }
    answer
}

/// Calls a subscriber with a message of the outbox, which looks like a branch of a `msg` transaction. Also returns the head of its response.
pub(crate) async fn call_subscriber(
    delivery: &Delivery,
    outbox::Call { subscriber, number, message, .. }: outbox::Call<'_>,
) -> (Answer, Option<Parts>) {
    let op = TransType::Msg.forward_op();
    let mut span = Span::new("dtm", op, Kind::Client).below(message.trace.as_deref());
    span.annotate("althing.transaction", &message.id);
    let response = match subscriber_request(subscriber, number, message) {
        Ok(request) => span
            .scope(pin!(send_message(delivery, request, message, subscriber.timeout())))
            .await
            .map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    let answer = match &response {
        Ok(response) => judge_as(
            subscriber.accept.unwrap_or_default(),
            response.status(),
            &String::from_utf8_lossy(response.body()),
            &|body| without_secrets(body, &subscriber.url, &message.headers),
        ),
        Err(error) => Answer::Unknown(excerpt(error)),
    };
    if let Answer::Unknown(error) | Answer::Failure(error) = &answer {
        span.fail(error);
    }
    if let outbox::Destination::Topic(topic) = &message.destination {
        span.end_with(|own, _| {
            // A derived name would cost a digest for each delivery.
            own.name = match &subscriber.name {
                Some(name) => [op, topic, "to", name].join(" ").into(),
                None => [op, topic].join(" ").into(),
            };
        });
    }
    (answer, response.ok().map(|response| response.into_parts().0))
}

/// Releases up to 0.7.0 sent an empty text as GET. A subscriber that has no handler for POST still gets it that way.
async fn send_message(
    delivery: &Delivery,
    request: Request<Bytes>,
    message: &Message,
    timeout: Duration,
) -> Result<Response<Bytes>, delivery::Error> {
    let deadline = Instant::now() + timeout;
    let repeat = (request.body().is_empty() && !message.body.is_binary()).then(|| request.clone());
    let response = delivery.send(request, timeout).await?;
    let Some(mut repeat) = repeat.filter(|_| NO_HANDLER.contains(&response.status())) else {
        return Ok(response);
    };
    *repeat.method_mut() = Method::GET;
    repeat.headers_mut().remove(CONTENT_LENGTH);
    delivery.send(repeat, deadline.saturating_duration_since(Instant::now())).await
}

fn subscriber_request(
    subscriber: &Subscriber,
    number: u64,
    message: &Message,
) -> Result<Request<Bytes>, http::Error> {
    let mut builder = Request::builder().header(CONTENT_TYPE, content_type(subscriber, message));
    for (name, value) in &message.headers {
        builder = builder.header(name, value);
    }
    if let Some(key) = &message.key {
        builder = builder.header(KEY_HEADER, utf8_percent_encode(key, KEY_ESCAPES).to_string());
    }
    let branch_id = if number == 0 { "01".to_owned() } else { format!("01-{number:02}") };
    let call = Call {
        gid: &message.id,
        trans_type: TransType::Msg,
        branch_id: &branch_id,
        op: TransType::Msg.forward_op(),
        payload: message.body.as_bytes(),
    };
    let mut request = call.to(&subscriber.url, builder)?;
    // dtm calls a branch without a payload with GET. A subscriber has one handler for all messages, and some may be empty.
    *request.method_mut() = Method::POST;
    request.headers_mut().insert(CONTENT_LENGTH, call.payload.len().into());
    Ok(request)
}

fn content_type<'m>(subscriber: &Subscriber, message: &'m Message) -> &'m str {
    let is_text = || serde_json::from_slice::<IgnoredAny>(message.body.as_bytes()).is_err();
    match &message.content_type {
        Some(chosen) => chosen,
        None if message.body.is_binary() => "application/octet-stream",
        None if subscriber.detects_text && is_text() => "text/plain; charset=utf-8",
        None => "application/json",
    }
}

/// The branch's id, the operation and the payload.
fn branch_of(transaction: &Transaction, target: Target) -> (&str, &'static str, &str) {
    let of_branch = |index: usize, op| {
        (transaction.branches[index].id.as_str(), op, transaction.branches[index].payload.as_str())
    };
    match target {
        Target::CheckBack => ("00", "msg", ""),
        Target::Forward(index) => of_branch(index, transaction.trans_type.forward_op()),
        Target::Undo(index) => of_branch(index, transaction.trans_type.undo_op().unwrap_or_default()),
    }
}

fn request(transaction: &Transaction, target: Target) -> Result<Request<Bytes>, http::Error> {
    let (branch_id, op, payload) = branch_of(transaction, target);
    let mut builder = Request::builder();
    for (name, value) in transaction.options.headers.expose() {
        builder = builder.header(name, value);
    }
    let call = Call {
        gid: &transaction.gid,
        trans_type: transaction.trans_type,
        branch_id,
        op,
        payload: payload.as_bytes(),
    };
    call.to(&transaction.callback(target).url, builder)
}

/// What dtm tells a branch.
struct Call<'a> {
    gid: &'a str,
    trans_type: TransType,
    branch_id: &'a str,
    op: &'a str,
    payload: &'a [u8],
}

impl Call<'_> {
    fn to(&self, url: &SecretUrl, headers: http::request::Builder) -> Result<Request<Bytes>, http::Error> {
        let Call { gid, trans_type, branch_id, op, payload } = *self;
        let parameters =
            [("gid", gid), ("trans_type", trans_type.name()), ("branch_id", branch_id), ("op", op)];
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
        let url = url.expose().split('#').next().unwrap_or_default();
        let separator = if url.contains('?') { '&' } else { '?' };

        let method =
            if payload.is_empty() && trans_type != TransType::Xa { Method::GET } else { Method::POST };
        let builder = headers.method(method).uri(format!("{url}{separator}{query}"));
        let mut request = builder.body(Bytes::copy_from_slice(payload))?;
        request.headers_mut().entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
        Ok(request)
    }
}

/// An answer as it may be kept and logged. An error page often repeats the request.
fn without_secrets(body: &str, url: &SecretUrl, headers: &BTreeMap<String, String>) -> String {
    // The token of `Bearer TOKEN` may be repeated alone.
    let mut words = headers.values().flat_map(|value| value.split(' '));
    secret::hide_in(&url.hide_in(body), &mut words)
}

/// `shown` makes the text that a failure keeps of the body.
fn judge(status: StatusCode, body: &str, shown: &dyn Fn(&str) -> String) -> Answer {
    let text = || excerpt(format!("status {} {}", status.as_u16(), shown(body)).trim_end());
    if status == StatusCode::TOO_EARLY || body.contains(ONGOING) {
        Answer::Ongoing
    } else if status == StatusCode::CONFLICT || body.contains(FAILURE) {
        Answer::Failure(text())
    } else if status == StatusCode::OK {
        Answer::Success
    } else {
        Answer::Unknown(text())
    }
}

fn judge_as(accept: Accept, status: StatusCode, body: &str, shown: &dyn Fn(&str) -> String) -> Answer {
    match accept {
        Accept::AnySuccess if status.is_success() => Answer::Success,
        Accept::AnySuccess | Accept::Dtm => judge(status, body, shown),
    }
}

fn excerpt(text: &str) -> String {
    text.chars().take(EXCERPT_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_gets_bytes_headers_and_a_key_that_cannot_end_its_header() {
        let subscriber = Subscriber { url: "http://mailer/".into(), ..Subscriber::default() };
        for (base64, bytes) in [("/wA=", &b"\xff\0"[..]), ("", b"")] {
            let stored = serde_json::json!({
                "id": "t.1", "destination": { "topic": "t" }, "body": { "base64": base64 },
                "key": "é/1%\r\nx: y", "headers": { "Schema": "order v2" },
            });
            let message: Message = serde_json::from_value(stored.clone()).unwrap();
            assert_eq!(serde_json::to_value(&message).unwrap(), stored);
            let request = subscriber_request(&subscriber, 0, &message).unwrap();
            assert_eq!((request.method(), &request.body()[..]), (&Method::POST, bytes));
            assert_eq!(
                ["content-type", "schema", KEY_HEADER].map(|name| request.headers()[name].to_str().unwrap()),
                ["application/octet-stream", "order v2", "%C3%A9/1%25%0D%0Ax:%20y"]
            );
        }
    }

    #[test]
    fn an_empty_text_is_posted_like_any_other_message() {
        let subscriber = Subscriber { url: "http://mailer/".into(), ..Subscriber::default() };
        let stored = serde_json::json!({ "id": "t.1", "destination": { "topic": "t" }, "body": "" });
        let request = subscriber_request(&subscriber, 0, &serde_json::from_value(stored).unwrap()).unwrap();
        assert_eq!(
            (request.method(), &request.headers()[CONTENT_LENGTH]),
            (&Method::POST, &HeaderValue::from(0))
        );
    }

    #[test]
    fn ongoing_comes_before_failure_and_failure_before_success() {
        let judged = |status, body| judge(StatusCode::from_u16(status).unwrap(), body, &str::to_owned);
        assert_eq!(judged(409, "ONGOING"), Answer::Ongoing);
        assert_eq!(judged(425, "FAILURE"), Answer::Ongoing);
        assert_eq!(judged(200, "a\nFAILURE"), Answer::Failure("status 200 a FAILURE".to_owned()));
        assert_eq!(judged(409, ""), Answer::Failure("status 409".to_owned()));
        assert_eq!(judged(200, ""), Answer::Success);
        assert_eq!(judged(204, ""), Answer::Unknown("status 204".to_owned()));
    }

    #[test]
    fn a_subscription_may_accept_any_success_whatever_its_body_says() {
        for (status, body, by_dtm, by_2xx) in [
            (200, "", true, true),
            (200, "PAYMENT_FAILURE", false, true),
            (202, "ONGOING", false, true),
            (204, "", false, true),
            (302, "", false, false),
            (409, "", false, false),
        ] {
            let is_taken = |accept| {
                judge_as(accept, StatusCode::from_u16(status).unwrap(), body, &str::to_owned)
                    == Answer::Success
            };
            assert_eq!([Accept::Dtm, Accept::AnySuccess].map(is_taken), [by_dtm, by_2xx], "{status} {body}");
        }
    }
}
