//! The JSON that dtm's clients send, checked and turned into records. Clients send nulls, zeros for "default" and unknown fields.

use std::collections::{BTreeMap, BTreeSet};

use http::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderName, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use saga_core::{
    BRANCHES_MAX, Branch, Callback, Millis, Options, RECORD_BYTES_MAX, Status, TransType, Transaction,
    VERSION,
};
use secret::{Secret, SecretUrl};
use serde::{Deserialize, Deserializer};

use crate::error::DtmError;
use crate::retention::{self, Outcome};

/// dtm's defaults and its limit on ids.
const TIMEOUT_SECONDS: u32 = 35;
const RETRY_INTERVAL_SECONDS: u32 = 10;
const REQUEST_TIMEOUT_SECONDS: u32 = 3;
const ID_LEN_MAX: usize = 128;

const REQUEST_TIMEOUT_MAX_SECONDS: u32 = 600;
/// A full record still has room for these.
const ADDED_HEADERS_BYTES_MAX: usize = 64 << 10;
const REASON_CHARS_MAX: usize = 1024;
const TOPIC_SCHEME: &str = "topic://";

/// The subscribers' URLs of each topic that a message names.
pub(crate) type Subscriptions = BTreeMap<String, Vec<SecretUrl>>;

/// The body of `prepare`, `submit`, `abort`, `forceStop` and `resetNextCronTime`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TransRequest {
    #[serde(deserialize_with = "or_default")]
    gid: String,
    #[serde(deserialize_with = "or_default")]
    trans_type: String,
    #[serde(deserialize_with = "or_default")]
    steps: Vec<StepUrls>,
    #[serde(deserialize_with = "or_default")]
    payloads: Vec<Option<String>>,
    #[serde(deserialize_with = "or_default")]
    query_prepared: SecretUrl,
    #[serde(deserialize_with = "or_default")]
    protocol: String,
    #[serde(deserialize_with = "or_default")]
    custom_data: String,
    #[serde(deserialize_with = "or_default")]
    branch_headers: Secret<BTreeMap<String, String>>,
    #[serde(deserialize_with = "or_default")]
    concurrent: bool,
    #[serde(deserialize_with = "or_default")]
    pub wait_result: bool,
    timeout_to_fail: Option<u32>,
    retry_interval: Option<u32>,
    request_timeout: Option<u32>,
    retry_limit: Option<u32>,
    rollback_reason: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct StepUrls {
    #[serde(deserialize_with = "or_default")]
    action: SecretUrl,
    #[serde(deserialize_with = "or_default")]
    compensate: SecretUrl,
    /// The payload, as dtm's older clients send it.
    data: Option<String>,
}

/// The JSON inside `custom_data`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CustomData {
    #[serde(deserialize_with = "or_default")]
    concurrent: bool,
    #[serde(deserialize_with = "or_default")]
    orders: BTreeMap<usize, Vec<usize>>,
    #[serde(deserialize_with = "or_default")]
    delay: u32,
}

/// The body of `registerBranch`.
#[derive(Debug, Deserialize)]
pub(crate) struct BranchRequest {
    gid: String,
    trans_type: String,
    branch_id: String,
    data: Option<String>,
    confirm: Option<SecretUrl>,
    cancel: Option<SecretUrl>,
    url: Option<SecretUrl>,
}

impl TransRequest {
    pub(crate) fn gid(&self) -> Result<&str, DtmError> {
        checked_id("gid", &self.gid)
    }

    pub(crate) fn trans_type(&self) -> Result<TransType, DtmError> {
        parse_type(&self.trans_type)
    }

    pub(crate) fn delay_seconds(&self) -> Result<u32, DtmError> {
        Ok(if self.trans_type()? == TransType::Msg { self.custom()?.delay } else { 0 })
    }

    pub(crate) fn rollback_reason(&self) -> Option<String> {
        let reason = self.rollback_reason.as_deref().filter(|reason| !reason.is_empty())?;
        Some(reason.chars().take(REASON_CHARS_MAX).collect())
    }

    /// The topics that its steps name.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        self.steps
            .iter()
            .take(BRANCHES_MAX)
            .filter_map(|step| step.action.expose().strip_prefix(TOPIC_SCHEME))
    }

    /// The record of a new transaction. Its URLs are still to be checked.
    pub(crate) fn to_transaction(
        &self,
        status: Status,
        topics: &Subscriptions,
        now: Millis,
    ) -> Result<Transaction, DtmError> {
        let (trans_type, custom) = (self.trans_type()?, self.custom()?);
        if !matches!(self.protocol.as_str(), "" | "http") {
            return Err(DtmError::Invalid(format!(
                "protocol {:?} is not supported: use http",
                self.protocol
            )));
        }
        let branches = match (trans_type, status) {
            (TransType::Saga, Status::Prepared) => {
                return Err(DtmError::Invalid("a saga is not prepared: submit it".to_owned()));
            }
            (TransType::Saga, _) => self.saga_branches(&custom)?,
            // Its submit may never come. Delivering it and dropping it could both be wrong then.
            (TransType::Msg, Status::Prepared) if self.query_prepared.is_empty() => {
                return Err(DtmError::Invalid(
                    "a prepared message needs query_prepared, where its sender is asked if the submit does not come; give that URL, or submit the message without a prepare"
                        .to_owned(),
                ));
            }
            (TransType::Msg, _) => self.message_branches(topics)?,
            (_, Status::Prepared) => Vec::new(),
            // Reporting success would hide that its branches, if it had any, were never confirmed.
            _ => return Err(DtmError::UnknownGid),
        };
        Ok(Transaction {
            owner: None,
            version: VERSION,
            gid: self.gid()?.to_owned(),
            trans_type,
            status,
            created_at: now,
            updated_at: now,
            rollback_reason: None,
            options: self.options(trans_type, &custom)?,
            check_back: Callback::to(if trans_type == TransType::Msg {
                self.query_prepared.clone()
            } else {
                SecretUrl::default()
            }),
            branches,
        })
    }

    /// Refuses a request whose steps are not those of the stored saga or message with its gid. A request without steps only decides.
    ///
    /// The refusal is no `FAILURE`, because the stored transaction goes on.
    pub(crate) fn require_same_steps(&self, stored: &Transaction) -> Result<(), DtmError> {
        if self.steps.is_empty() || !matches!(stored.trans_type, TransType::Saga | TransType::Msg) {
            return Ok(());
        }
        let is_saga = stored.trans_type == TransType::Saga;
        let mut branches = stored.branches.iter().peekable();
        let mut is_same = true;
        for (id, step, payload) in self.numbered_steps()? {
            // The record has a topic's subscribers at the time, and not the topic's name.
            let is_topic = !is_saga && step.action.expose().starts_with(TOPIC_SCHEME);
            let belongs = |branch: &&Branch| branch.id.split('-').next() == Some(&id);
            is_same &= branches.peek().is_some_and(belongs);
            while let Some(branch) = branches.next_if(belongs) {
                is_same &= branch.payload == payload
                    && (is_topic || branch.forward.url == step.action)
                    && (!is_saga || branch.undo.url == step.compensate);
            }
        }
        if is_same && branches.next().is_none() {
            return Ok(());
        }
        Err(other_steps())
    }

    /// Answers a `submit` of a transaction whose record is gone, as it would have been answered with the record.
    pub(crate) fn submit_again(&self, outcome: Outcome) -> Result<(), DtmError> {
        if outcome.trans_type != self.trans_type()? || outcome.status != Status::Succeed {
            return Err(DtmError::Finished(outcome));
        }
        if self.steps.is_empty() || !matches!(outcome.trans_type, TransType::Saga | TransType::Msg) {
            return Ok(());
        }
        let mut steps = self
            .numbered_steps()?
            .map(|(_, step, payload)| [step.action.expose(), step.compensate.expose(), payload]);
        if retention::digest_of_steps(outcome.trans_type, &mut steps) != outcome.steps {
            return Err(other_steps());
        }
        Ok(())
    }

    /// Adds the headers of a `submit` or an `abort` to a prepared transaction.
    pub(crate) fn add_headers(&self, transaction: &mut Transaction) -> Result<(), DtmError> {
        let (headers, added) = (transaction.options.headers.expose_mut(), self.branch_headers.expose());
        if transaction.status != Status::Prepared || headers == added {
            return Ok(());
        }
        self.check_headers()?;
        if added.iter().map(|(name, value)| name.len() + value.len() + 6).sum::<usize>()
            > ADDED_HEADERS_BYTES_MAX
        {
            return Err(DtmError::Invalid(format!(
                "branch_headers has more than {ADDED_HEADERS_BYTES_MAX} bytes"
            )));
        }
        let replaced: BTreeSet<_> = added.keys().map(|name| name.to_ascii_lowercase()).collect();
        headers.retain(|name, _| !replaced.contains(&name.to_ascii_lowercase()));
        headers.extend(added.clone());
        Ok(())
    }

    fn check_headers(&self) -> Result<(), DtmError> {
        self.branch_headers.expose().iter().try_for_each(|(name, value)| check_header(name, value))
    }

    fn custom(&self) -> Result<CustomData, DtmError> {
        if self.custom_data.is_empty() {
            return Ok(CustomData::default());
        }
        serde_json::from_str(&self.custom_data)
            .map_err(|error| DtmError::Invalid(format!("invalid custom_data: {error}")))
    }

    fn options(&self, trans_type: TransType, custom: &CustomData) -> Result<Options, DtmError> {
        self.check_headers()?;
        let given = |number: Option<u32>| number.filter(|number| *number > 0);
        // dtm's Node client sends milliseconds.
        let request_timeout_seconds =
            given(self.request_timeout).unwrap_or(REQUEST_TIMEOUT_SECONDS).min(REQUEST_TIMEOUT_MAX_SECONDS);
        let timeout_seconds =
            given(self.timeout_to_fail).or((trans_type != TransType::Saga).then_some(TIMEOUT_SECONDS));
        let default_interval = RETRY_INTERVAL_SECONDS.min(timeout_seconds.unwrap_or(u32::MAX));
        Ok(Options {
            timeout_seconds,
            retry_interval_seconds: given(self.retry_interval).unwrap_or(default_interval),
            request_timeout_seconds,
            retry_limit: given(self.retry_limit),
            delay_seconds: self.delay_seconds()?,
            is_concurrent: if trans_type == TransType::Saga { custom.concurrent } else { self.concurrent },
            headers: self.branch_headers.clone(),
            custom_data: self.custom_data.clone(),
        })
    }

    /// Each step with its branch id and payload.
    fn numbered_steps(&self) -> Result<impl Iterator<Item = (String, &StepUrls, &str)>, DtmError> {
        let (steps, payloads) = (self.steps.len(), self.payloads.len());
        if steps > BRANCHES_MAX {
            return Err(DtmError::TooManyBranches(BRANCHES_MAX));
        }
        if steps != payloads && payloads > 0 {
            return Err(DtmError::Invalid(format!("{steps} steps need {steps} payloads, not {payloads}")));
        }
        Ok(self.steps.iter().enumerate().map(|(index, step)| {
            let payload = self.payloads.get(index).unwrap_or(&step.data);
            (format!("{:02}", index + 1), step, payload.as_deref().unwrap_or_default())
        }))
    }

    fn saga_branches(&self, custom: &CustomData) -> Result<Vec<Branch>, DtmError> {
        let mut branches: Vec<Branch> = self
            .numbered_steps()?
            .map(|(id, step, payload)| {
                Branch::new(id, payload.to_owned(), step.action.clone(), step.compensate.clone())
            })
            .collect();
        for (&index, after) in custom.orders.iter().filter(|_| custom.concurrent) {
            if let Some(missing) = after.iter().chain([&index]).find(|step| **step >= branches.len()) {
                return Err(DtmError::Invalid(format!(
                    "orders names step {missing}, but steps count from 0 and there are {}",
                    branches.len()
                )));
            }
            branches[index].after.clone_from(after);
            branches[index].after.sort_unstable();
            branches[index].after.dedup();
        }
        if has_cycle(&branches) {
            return Err(DtmError::Invalid("orders makes steps wait for each other".to_owned()));
        }
        Ok(branches)
    }

    fn message_branches(&self, topics: &Subscriptions) -> Result<Vec<Branch>, DtmError> {
        let mut branches = Vec::new();
        let mut payload_bytes = 0;
        for (id, step, payload) in self.numbered_steps()? {
            let urls = match step.action.expose().strip_prefix(TOPIC_SCHEME) {
                Some(topic) => topics.get(topic).map_or(&[][..], Vec::as_slice),
                None => std::slice::from_ref(&step.action),
            };
            if urls.is_empty() {
                return Err(DtmError::Invalid(format!("{} has no subscribers", step.action)));
            }
            if branches.len() + urls.len() > BRANCHES_MAX {
                return Err(DtmError::TooManyBranches(BRANCHES_MAX));
            }
            // Each subscriber gets a copy, so this must be checked before the copies are made.
            payload_bytes += payload.len() * urls.len();
            if payload_bytes > RECORD_BYTES_MAX {
                return Err(DtmError::TooLarge(RECORD_BYTES_MAX));
            }
            for (url, number) in urls.iter().zip(1..) {
                let id = if urls.len() == 1 { id.clone() } else { format!("{id}-{number:02}") };
                branches.push(Branch::new(id, payload.to_owned(), url.clone(), SecretUrl::default()));
            }
        }
        Ok(branches)
    }
}

impl BranchRequest {
    pub(crate) fn gid(&self) -> Result<&str, DtmError> {
        checked_id("gid", &self.gid)
    }

    pub(crate) fn to_branch(&self) -> Result<(TransType, Branch), DtmError> {
        let trans_type = parse_type(&self.trans_type)?;
        let (forward, undo) = match trans_type {
            TransType::Tcc => (&self.confirm, &self.cancel),
            TransType::Xa => (&self.url, &self.url),
            TransType::Saga | TransType::Msg => {
                return Err(DtmError::Invalid("only tcc and xa transactions register branches".to_owned()));
            }
        };
        let url = |field: &Option<SecretUrl>| field.clone().unwrap_or_default();
        let id = checked_id("branch_id", &self.branch_id)?.to_owned();
        Ok((trans_type, Branch::new(id, self.data.clone().unwrap_or_default(), url(forward), url(undo))))
    }
}

pub(crate) fn checked_id<'i>(field: &str, id: &'i str) -> Result<&'i str, DtmError> {
    if id.is_empty() || id.chars().count() > ID_LEN_MAX {
        return Err(DtmError::Invalid(format!("{field} must have 1 to {ID_LEN_MAX} characters")));
    }
    Ok(id)
}

fn other_steps() -> DtmError {
    DtmError::Invalid("this gid belongs to a transaction with other steps or payloads".to_owned())
}

fn parse_type(name: &str) -> Result<TransType, DtmError> {
    let found = TransType::ALL.into_iter().find(|trans_type| trans_type.name() == name);
    found.ok_or_else(|| {
        DtmError::Invalid(format!("trans_type {name:?} is not supported: use saga, tcc, xa or msg"))
    })
}

/// Headers that frame or route a request are ours to set.
fn check_header(name: &str, value: &str) -> Result<(), DtmError> {
    let reserved = [HOST, CONTENT_LENGTH, TRANSFER_ENCODING, CONNECTION, UPGRADE];
    match (HeaderName::try_from(name), HeaderValue::try_from(value)) {
        (Ok(name), Ok(_)) if !reserved.contains(&name) => Ok(()),
        _ => Err(DtmError::Invalid(format!("branch header {name:?} is malformed or reserved"))),
    }
}

pub(crate) fn has_cycle(branches: &[Branch]) -> bool {
    let mut is_ordered = vec![false; branches.len()];
    let is_next = |is_ordered: &[bool], index: usize| {
        !is_ordered[index] && branches[index].after.iter().all(|step| is_ordered[*step])
    };
    while let Some(index) = (0..branches.len()).find(|index| is_next(&is_ordered, *index)) {
        is_ordered[index] = true;
    }
    is_ordered.contains(&false)
}

fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn submit(changes: Value) -> Result<Transaction, DtmError> {
        let mut body = json!({
            "gid": "g", "trans_type": "saga", "steps": [{ "action": "a" }, { "action": "topic://t" }], "payloads": ["1", "2"],
            "custom_data": null, "protocol": null, "timeout_to_fail": 0, "passthrough_headers": [],
        });
        body.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let topics = Subscriptions::from([("t".to_owned(), vec!["x".into(), "y".into()])]);
        serde_json::from_value::<TransRequest>(body).unwrap().to_transaction(Status::Submitted, &topics, 0)
    }

    #[test]
    fn a_topic_becomes_one_branch_for_each_subscriber() {
        let message = submit(json!({ "trans_type": "msg" })).unwrap();
        let branches: Vec<_> =
            message.branches.iter().map(|b| format!("{} {} {}", b.id, b.forward.url, b.payload)).collect();
        assert_eq!(branches, ["01 a 1", "02-01 x 2", "02-02 y 2"]);
    }

    #[test]
    fn a_repeat_of_a_message_matches_whatever_subscribers_its_topic_had() {
        let stored = submit(json!({ "trans_type": "msg" })).unwrap();
        let matches = |payloads: Value| {
            let repeat =
                json!({ "steps": [{ "action": "a" }, { "action": "topic://t" }], "payloads": payloads });
            serde_json::from_value::<TransRequest>(repeat).unwrap().require_same_steps(&stored).is_ok()
        };
        assert!(matches(json!(["1", "2"])));
        assert!(!matches(json!(["1", "3"])));
    }

    #[test]
    fn bad_requests_say_what_is_wrong() {
        for (changes, expected) in [
            (json!({ "gid": "g".repeat(129) }), "gid must have 1 to 128"),
            (json!({ "trans_type": "workflow" }), "is not supported"),
            (json!({ "trans_type": "tcc" }), "no transaction has this gid"),
            (json!({ "protocol": "grpc" }), "use http"),
            (json!({ "payloads": ["1"] }), "2 steps need 2 payloads"),
            (
                json!({ "trans_type": "msg", "payloads": ["", "x".repeat(300 << 10)] }),
                "more than 524288 bytes",
            ),
            (json!({ "custom_data": "{" }), "invalid custom_data"),
            (json!({ "custom_data": r#"{"concurrent":true,"orders":{"1":[2]}}"# }), "names step 2"),
            (
                json!({ "custom_data": r#"{"concurrent":true,"orders":{"1":[0],"0":[1]}}"# }),
                "wait for each other",
            ),
            (json!({ "branch_headers": { "x": "a\r\nHost: b" } }), "malformed or reserved"),
            (json!({ "branch_headers": { "Content-Length": "1" } }), "malformed or reserved"),
            (
                json!({ "trans_type": "msg", "steps": [{ "action": "topic://u" }], "payloads": [""] }),
                "has no subscribers",
            ),
        ] {
            let error = submit(changes).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
