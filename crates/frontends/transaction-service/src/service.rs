//! An HTTP service as a participant. Each request is a POST to the resource's URL with the step's name appended.

use std::sync::Arc;
use std::time::Duration;

use atomic_commit::{Outcome, Protocol};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{Request, StatusCode, header};
use serde::Serialize;
use service_kit::{Outbound, OutboundError};
use transaction_contract::address::Address;
use transaction_contract::operation::{Action, Output};
use transaction_contract::participant::{
    Answer, Branch, BranchError, BranchStart, CALL_TIMEOUT, Checked, Ending, ErrorKind, InDoubt, Participant,
    Prepared,
};
use transaction_contract::raw_json::Json;
use transaction_contract::xid::Xid;

use crate::limits::TIMEOUT_MAX;
use crate::rows;

/// The payloads of one branch, which wait in memory until it prepares.
const PAYLOADS_BYTES_MAX: usize = 1 << 20;

#[derive(Clone)]
pub struct Service {
    outbound: Outbound,
    base_url: Arc<str>,
    authorization: Option<Arc<str>>,
}

/// The definite result of a call.
enum Verdict {
    Done,
    /// With the response's body.
    Refused(String),
    /// The request never left this member.
    Unreached(BranchError),
}

/// The body of every step.
#[derive(Serialize)]
struct Message {
    branch: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    payloads: Vec<Json>,
    transaction: String,
}

impl Service {
    pub fn new(outbound: Outbound, address: &Address) -> Service {
        let password = address.password.clone().unwrap_or_default();
        let login = format!("{}:{}", address.user, password.expose());
        let authorization = (login != ":").then(|| format!("Basic {}", BASE64_STANDARD.encode(login)).into());
        Service { outbound, base_url: address.redacted().trim_end_matches('/').into(), authorization }
    }

    async fn call(&self, step: &str, body: &Message, timeout: Duration) -> Result<Verdict, BranchError> {
        let mut request = Request::post(format!("{}/{step}", self.base_url))
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, &**authorization);
        }
        let request =
            request.body(rows::encode(body)).map_err(|error| BranchError::new(ErrorKind::Invalid, error))?;
        let response = match self.outbound.http_truncated(request, timeout).await {
            Ok(response) => response,
            Err(error @ (OutboundError::Exchange(_) | OutboundError::TimedOut(_))) => {
                return Err(error.into());
            }
            Err(error) => return Ok(Verdict::Unreached(error.into())),
        };
        match response.status() {
            StatusCode::OK | StatusCode::NO_CONTENT => Ok(Verdict::Done),
            StatusCode::CONFLICT => {
                Ok(Verdict::Refused(String::from_utf8_lossy(response.body()).trim().to_owned()))
            }
            status => {
                Err(BranchError::new(ErrorKind::Unavailable, format_args!("/{step} answered {status}")))
            }
        }
    }

    /// A service that refuses the decision says that it has done the opposite.
    async fn end(&self, xid: &Xid, decision: Outcome) -> Result<Ending, BranchError> {
        let (step, opposite) = match decision {
            Outcome::Commit => ("commit", Ending::RolledBack),
            Outcome::Abort => ("abort", Ending::Committed),
        };
        Ok(match self.call(step, &names(xid), CALL_TIMEOUT).await? {
            Verdict::Done => decision.into(),
            Verdict::Refused(_) => opposite,
            Verdict::Unreached(error) => return Err(error),
        })
    }
}

fn names(xid: &Xid) -> Message {
    Message { branch: xid.to_string(), payloads: Vec::new(), transaction: xid.transaction.to_string() }
}

fn payload_of(action: &Action) -> Result<&Json, BranchError> {
    match action {
        Action::Call(payload) => Ok(payload),
        _ => Err(BranchError::new(ErrorKind::Invalid, "an HTTP service takes a payload, not sql")),
    }
}

impl Participant for Service {
    fn check(&self) -> Answer<'_, Checked> {
        Box::pin(async {
            self.outbound.check_url(&self.base_url).await?;
            Ok(Checked::default())
        })
    }

    fn admit(&self, action: &Action, _: Protocol) -> Result<(), BranchError> {
        payload_of(action).map(drop)
    }

    fn begin<'a>(&'a self, start: &'a BranchStart) -> Answer<'a, Box<dyn Branch>> {
        let branch = ServiceBranch {
            service: self.clone(),
            xid: start.xid.clone(),
            protocol: start.protocol,
            payloads: Vec::new(),
            payloads_bytes: 0,
            was_called: false,
        };
        Box::pin(async { Ok(Box::new(branch) as Box<dyn Branch>) })
    }

    fn pre_commit<'a>(&'a self, xid: &'a Xid) -> Answer<'a, Option<Outcome>> {
        Box::pin(async {
            Ok(match self.call("pre-commit", &names(xid), CALL_TIMEOUT).await? {
                Verdict::Done => None,
                Verdict::Refused(_) => Some(Outcome::Abort),
                Verdict::Unreached(error) => return Err(error),
            })
        })
    }

    fn finish<'a>(&'a self, branch: &'a InDoubt, decision: Outcome) -> Answer<'a, Ending> {
        Box::pin(self.end(&branch.xid, decision))
    }

    /// A service cannot be listed. It must refuse to prepare a branch that it has been told to abort.
    fn prepared(&self) -> Answer<'_, Vec<Prepared>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

struct ServiceBranch {
    service: Service,
    xid: Xid,
    protocol: Protocol,
    payloads: Vec<Json>,
    payloads_bytes: usize,
    was_called: bool,
}

impl Branch for ServiceBranch {
    fn receipt(&self) -> Option<String> {
        None
    }

    fn execute<'a>(&'a mut self, action: &'a Action) -> Answer<'a, Output> {
        Box::pin(async {
            let payload = payload_of(action)?;
            self.payloads_bytes += payload.text().len();
            if self.payloads_bytes > PAYLOADS_BYTES_MAX {
                return Err(BranchError::new(ErrorKind::Rejected, "the payloads are larger than 1 MiB"));
            }
            self.payloads.push(payload.clone());
            Ok(Output::default())
        })
    }

    fn prepare(&mut self) -> Answer<'_, ()> {
        Box::pin(async {
            let step = match self.protocol {
                Protocol::TwoPhase => "prepare",
                Protocol::ThreePhase => "can-commit",
            };
            let body = Message { payloads: std::mem::take(&mut self.payloads), ..names(&self.xid) };
            self.was_called = true;
            match self.service.call(step, &body, TIMEOUT_MAX).await? {
                Verdict::Done => Ok(()),
                Verdict::Unreached(error) => {
                    self.was_called = false;
                    Err(error)
                }
                Verdict::Refused(why) => {
                    Err(BranchError::new(ErrorKind::Rejected, format_args!("voted no: {why}")))
                }
            }
        })
    }

    fn finish(self: Box<Self>, decision: Outcome) -> Answer<'static, Ending> {
        Box::pin(async move {
            if self.was_called { self.service.end(&self.xid, decision).await } else { Ok(Ending::RolledBack) }
        })
    }
}
