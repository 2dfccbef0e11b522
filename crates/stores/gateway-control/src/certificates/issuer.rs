//! Orders and renews the certificates of routes with `acme`.
//!
//! ```text
//!   lock the host's row ─▶ order ─▶ publish the challenge ─▶ the CA asks any gateway ─▶ store the certificate
//! ```
//!
//! Every write compares the row's old value, so a gateway whose lock has run out overwrites nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Error, Identifier, NewOrder, Order, OrderStatus, RetryPolicy,
};
use service_kit::{Outbound, OutboundError};
use serving::routes::Pending;
use tokio::time::{sleep, timeout};

use super::Certificates;
use super::authority::{Acme, Authority};
use super::backoff::FailedOrder;
use super::certificate::Certificate;
use super::rows::{HOSTS, HostRow};
use crate::store::Link;
use crate::store::wire::AcmeRequest;
use crate::util::{digest, unix_seconds};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// For a challenge to reach the other gateways.
const PROPAGATION_WAIT: Duration = Duration::from_secs(1);
const ORDER_TIMEOUT: Duration = Duration::from_secs(90);
const LOCK_SECONDS: u64 = 120;
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(ORDER_TIMEOUT);
/// So that an order outlasts an election.
const WRITE_RETRIES: u32 = 30;

type WantedHosts = Box<dyn Fn() -> Option<BTreeSet<String>> + Send>;

/// One gateway's part in ordering certificates.
pub struct Issuer {
    authority: Authority,
    link: Link,
    certificates: Arc<Certificates>,
    /// The hosts that this process has got a certificate for. Another CA's is replaced only once, so that gateways with
    /// different CAs do not take turns for ever.
    issued: BTreeSet<String>,
}

/// A host's row while this gateway changes it.
struct Draft {
    key: String,
    stored: Option<String>,
    row: HostRow,
}

impl Issuer {
    /// # Errors
    /// The file of CA certificates is unusable.
    pub fn new(
        acme: Acme,
        outbound: &Outbound,
        link: Link,
        certificates: Arc<Certificates>,
    ) -> Result<Issuer, tls::TlsError> {
        Ok(Issuer { authority: Authority::new(acme, outbound)?, link, certificates, issued: BTreeSet::new() })
    }

    /// `wanted` gives the hosts that need a certificate, or `None` while the gateway does not follow the store.
    pub fn run(self, wanted: WantedHosts) -> Pending<'static, ()> {
        Box::pin(self.renew_for_ever(wanted))
    }

    async fn renew_for_ever(mut self, wanted: WantedHosts) {
        loop {
            sleep(CHECK_EVERY).await;
            let Some(wanted) = wanted() else { continue };
            for host in &wanted {
                if let Err(error) = self.renew_if_due(host).await {
                    tracing::warn!(host, %error, "cannot obtain a certificate");
                }
            }
            self.remove_unused(&wanted).await;
        }
    }

    async fn renew_if_due(&mut self, host: &str) -> Result<(), Error> {
        let (rows, now, blank) = (self.certificates.acme(), unix_seconds(), HostRow::default());
        let old = rows.hosts.get(host).map_or(&blank, |host| &host.row);
        let has_other_ca = old.directory != self.authority.directory && !self.issued.contains(host);
        if now < old.locked_until || (now < old.renew_at && !has_other_ca) {
            return Ok(());
        }
        let key = format!("{HOSTS}{host}");
        let row = HostRow { locked_until: now + LOCK_SECONDS, order: rand::random(), ..old.clone() };
        let mut draft = Draft { stored: rows.value(&key), key, row };
        if !self.save(&mut draft).await? {
            return Ok(());
        }
        let result =
            timeout(ORDER_TIMEOUT, self.order(host, &mut draft)).await.unwrap_or(Err(Error::Timeout(None)));
        let retry_after = self.authority.take_retry_after();
        draft.row = match &result {
            Ok(issued) => issued.clone(),
            Err(error) => HostRow {
                locked_until: unix_seconds() + self.pause_after(host, error, retry_after),
                failures: old.failures.saturating_add(1),
                error: Some(error.to_string()),
                challenge: None,
                ..old.clone()
            },
        };
        if self.save(&mut draft).await? && result.is_ok() {
            tracing::info!(host, "obtained a certificate");
            self.issued.insert(host.to_owned());
        }
        result.map(drop)
    }

    /// In seconds.
    fn pause_after(&self, host: &str, error: &Error, retry_after: Option<Duration>) -> u64 {
        let rows = self.certificates.acme();
        let stored = rows.hosts.get(host);
        let retry_after = match error {
            // The CA has put off the next poll beyond the order's time.
            Error::Timeout(Some(next)) => next.saturating_duration_since(Instant::now()),
            _ => retry_after.unwrap_or_default(),
        };
        let order = FailedOrder {
            earlier_failures: stored.map_or(0, |host| host.row.failures),
            is_unreachable: matches!(error, Error::Other(cause) if cause.is::<OutboundError>()),
            // The row's clock drops the running second.
            retry_after: retry_after.as_secs() + 1,
            expires_in: stored
                .and_then(|host| host.certificate.as_ref()?.expires_at.checked_sub(unix_seconds())),
        };
        order.pause()
    }

    async fn order(&self, host: &str, draft: &mut Draft) -> Result<HostRow, Error> {
        let mut order = self.begin_order(host).await?;
        let mut authorizations = order.authorizations();
        while let Some(mut authorization) = authorizations.next().await.transpose()? {
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let mut challenge = authorization
                .challenge(ChallengeType::Http01)
                .ok_or_else(|| failure("the CA offers no HTTP-01 challenge"))?;
            draft.row.challenge = Some(challenge.key_authorization().as_str().to_owned());
            if !self.save(draft).await? {
                return Err(failure("another gateway has taken over the order"));
            }
            sleep(PROPAGATION_WAIT).await;
            challenge.set_ready().await?;
        }
        let status = order.poll_ready(&POLLING).await;
        if !matches!(status, Ok(OrderStatus::Ready)) {
            let cause = challenge_error(&mut order).await.or(status.err());
            return Err(cause.unwrap_or_else(|| failure("the CA has refused the order")));
        }
        let (key, request) = signing_request(host).map_err(|error| Error::Other(Box::new(error)))?;
        order.finalize_csr(&request).await?;
        let chain = order.poll_certificate(&POLLING).await?;
        let now = unix_seconds();
        let is_usable = |it: &Certificate| it.expires_at > now && it.names.iter().any(|name| name == host);
        let certificate = Certificate::from_pem(&chain, &key).filter(is_usable);
        let expires_at =
            certificate.ok_or_else(|| failure("the CA has sent an unusable certificate"))?.expires_at;
        let (directory, renew_at) = (self.authority.directory.clone(), expires_at - (expires_at - now) / 3);
        Ok(HostRow { chain, key, directory, renew_at, ..HostRow::default() })
    }

    /// Uses the cluster's account, or a new one if there is none or the CA has forgotten it.
    async fn begin_order(&self, host: &str) -> Result<Order, Error> {
        let place = |account: Account| async move {
            account.new_order(&NewOrder::new(&[Identifier::Dns(host.to_owned())])).await
        };
        let key = format!("accounts/{}", digest([self.authority.directory.as_bytes()]));
        let stored = self.certificates.acme().value(&key);
        if let Some(credentials) = &stored {
            match place(self.authority.log_in(credentials).await?).await {
                Err(Error::Api(problem))
                    if problem.r#type.as_ref().is_some_and(|kind| kind.ends_with(":accountDoesNotExist")) => {
                }
                placed => return placed,
            }
        }
        let (account, credentials) = self.authority.register().await?;
        // If another gateway has stored its account first, this one serves for one order.
        self.swap(&key, stored, Some(credentials)).await?;
        place(account).await
    }

    /// A valid certificate is kept, in case its route comes back.
    async fn remove_unused(&self, wanted: &BTreeSet<String>) {
        let (rows, now) = (self.certificates.acme(), unix_seconds());
        for (name, host) in &rows.hosts {
            let is_valid = host.certificate.as_ref().is_some_and(|certificate| now < certificate.expires_at);
            let is_being_ordered = host.row.error.is_none() && now < host.row.locked_until;
            if !(wanted.contains(name) || is_valid || is_being_ordered) {
                let key = format!("{HOSTS}{name}");
                self.link.acme(AcmeRequest { expected: rows.value(&key), key, value: None }).await.ok();
            }
        }
    }

    /// Returns false if another gateway has changed the row.
    async fn save(&self, draft: &mut Draft) -> Result<bool, Error> {
        let value = Some(serde_json::to_string(&draft.row)?);
        let is_saved = self.swap(&draft.key, draft.stored.clone(), value.clone()).await?;
        draft.stored = value;
        Ok(is_saved)
    }

    async fn swap(&self, key: &str, expected: Option<String>, value: Option<String>) -> Result<bool, Error> {
        let call = || {
            self.link.acme(AcmeRequest {
                key: key.to_owned(),
                expected: expected.clone(),
                value: value.clone(),
            })
        };
        for _ in 0..WRITE_RETRIES {
            if let Ok(is_done) = call().await {
                return Ok(is_done);
            }
            sleep(CHECK_EVERY).await;
        }
        call().await.map_err(|error| failure(&error))
    }
}

/// What the CA saw when it tried the challenge.
async fn challenge_error(order: &mut Order) -> Option<Error> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    challenges.iter().find_map(|challenge| challenge.error.clone()).map(Error::Api)
}

/// A new key in PEM, and the request for its certificate in DER.
fn signing_request(host: &str) -> Result<(String, Vec<u8>), rcgen::Error> {
    let key = tls::generate_key()?;
    let mut params = rcgen::CertificateParams::new([host.to_owned()])?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    Ok((key.serialize_pem(), params.serialize_request(&key)?.der().to_vec()))
}

fn failure(cause: &str) -> Error {
    Error::Other(cause.into())
}
