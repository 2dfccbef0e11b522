//! Why a call failed, and what to do about it. Outages, TLS and credentials need different remedies.

use std::error::Error;
use std::io;

use tonic::{Code, Status};

use report::failure::Failure;
use types::with_sources;

/// How a restarted member refuses calls until it has caught up. Such a call had no effect.
const CATCHING_UP: &str = "member is catching up";

const PLAINTEXT_ADVICE: &str =
    "if it serves plain HTTP, use http:// and leave out --cacert and --cert (ETCDCTL_CACERT, ETCDCTL_CERT)";

/// A call that failed.
#[derive(Clone, Debug)]
pub struct CallError {
    /// The kind of failure.
    pub cause: Cause,
    /// What happened.
    pub detail: String,
    /// What to do, if that is known.
    pub advice: Option<&'static str>,
    /// The connection broke during the call, which a disagreement about TLS can cause too.
    pub is_broken_connection: bool,
    /// The server does not have the method: it is etcd, or an earlier release.
    pub is_unimplemented: bool,
}

/// Kinds of failure. Where endpoints fail differently, the greatest is reported: it says the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// No connection, or no answer.
    Unreachable,
    /// The member answers that it cannot serve now.
    Unavailable,
    /// The member refuses this request.
    Refused,
    /// One side rejects the other's certificate, or only one side speaks TLS.
    Tls,
    /// The user is missing, unknown, or not allowed to do this.
    Credentials,
}

impl CallError {
    /// A failure that the server or the TLS layer explained.
    pub fn new(cause: Cause, detail: impl ToString, advice: Option<&'static str>) -> CallError {
        CallError {
            cause,
            detail: detail.to_string(),
            advice,
            is_broken_connection: false,
            is_unimplemented: false,
        }
    }

    /// No connection, or no answer.
    pub fn unreachable(detail: impl ToString) -> CallError {
        let advice = "check --endpoints HOST:PORT,…, or start a local cluster with althing dev";
        CallError::new(Cause::Unreachable, detail, Some(advice))
    }

    /// A TLS server, reached without TLS.
    pub fn tls_required() -> CallError {
        let advice = "--endpoints https://HOST:PORT (or unixs://PATH), with --cacert FILE for a private CA";
        CallError::new(Cause::Tls, "the server expects TLS", Some(advice))
    }

    /// Classifies the failure to connect.
    pub fn of_connection(error: &(dyn Error + 'static)) -> CallError {
        let causes = || std::iter::successors(Some(error), |error| inner(*error));
        let root = causes().last().unwrap_or(error);
        if let Some(why) = tls::explain(error) {
            return CallError::new(Cause::Tls, &why, Some(tls_advice(&why)));
        }
        let is_cut_short = |error: &io::Error| error.kind() == io::ErrorKind::UnexpectedEof;
        if causes().filter_map(|error| error.downcast_ref()).any(is_cut_short) {
            let detail = "the server closed the connection during the TLS handshake";
            return CallError::new(Cause::Tls, detail, Some(PLAINTEXT_ADVICE));
        }
        CallError::unreachable(root)
    }

    /// Classifies a gRPC status.
    pub fn of_status(status: &Status) -> CallError {
        // A status that the server sent has no source.
        if let Some(source) = status.source() {
            let root = std::iter::successors(Some(source), |error| inner(*error)).last().unwrap_or(source);
            let advice =
                Some("check that the member is running, and that this is its client port, not its peer port");
            return CallError { is_broken_connection: true, advice, ..CallError::unreachable(root) };
        }
        let detail = describe(status);
        let is_about_user =
            ["authentication failed", "user name is empty"].iter().any(|text| detail.contains(text));
        let cause = match status.code() {
            Code::Unauthenticated | Code::PermissionDenied => Cause::Credentials,
            _ if is_about_user => Cause::Credentials,
            _ if !is_outage(status) => Cause::Refused,
            _ if status.message().starts_with("etcdserver: ") => Cause::Unavailable,
            _ => return CallError::unreachable(detail),
        };
        let fallback = (cause == Cause::Unavailable).then_some("althing doctor");
        let is_unimplemented = status.code() == Code::Unimplemented;
        CallError { is_unimplemented, ..CallError::new(cause, &detail, advice(&detail).or(fallback)) }
    }

    /// Classifies a failed login.
    pub fn of_login(user: &str, status: &Status) -> CallError {
        let error = CallError::of_status(status);
        let detail = format!("cannot log in as {user:?}: {}", error.detail);
        if status.code() == Code::ResourceExhausted {
            let advice =
                "after several wrong passwords the server pauses logins: wait 30 s and check the password";
            return CallError::new(Cause::Credentials, detail, Some(advice));
        }
        if error.cause >= Cause::Refused { CallError { detail, ..error } } else { error }
    }

    /// One error for a call that failed at each of these endpoints.
    pub fn of_all(errors: &[(&str, CallError)]) -> CallError {
        let details: Vec<String> =
            errors.iter().map(|(endpoint, error)| format!("{endpoint}: {}", error.detail)).collect();
        match errors.iter().map(|(_, error)| error).max_by_key(|error| error.cause) {
            Some(error) => CallError { detail: details.join("; "), ..*error },
            None => CallError::unreachable("none was given"),
        }
    }

    /// Whether the server took part in a TLS handshake that failed.
    pub fn is_tls_server(&self) -> bool {
        self.cause == Cause::Tls && self.advice != Some(PLAINTEXT_ADVICE)
    }

    /// Whether the member cannot serve now and promises that the call had no effect.
    pub fn had_no_effect(&self) -> bool {
        self.cause == Cause::Unavailable
            && (self.detail.starts_with(CATCHING_UP)
                || ["no leader", api_types::decision::REFUSAL].contains(&&*self.detail))
    }
}

impl From<CallError> for Failure {
    fn from(CallError { cause, detail, advice, .. }: CallError) -> Failure {
        let heading = match cause {
            Cause::Unreachable => "no endpoint answers: ",
            Cause::Unavailable => "no endpoint can serve the request now: ",
            Cause::Tls => "TLS failed: ",
            Cause::Refused | Cause::Credentials => "",
        };
        with_advice(format!("{heading}{detail}"), advice)
    }
}

/// Whether another endpoint might answer where this one did not.
pub fn is_outage(status: &Status) -> bool {
    let is_transport_error = status.source().is_some();
    is_transport_error
        || matches!(
            status.code(),
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown
        )
}

/// What to say about a request that was refused.
pub fn refused(status: &Status) -> Failure {
    with_advice(describe(status), advice(status.message()))
}

/// What to say about a write that failed after it was sent.
pub fn failed_write(status: &Status) -> Failure {
    if !is_outage(status)
        || matches!(status.message(), "etcdserver: too many requests" | "etcdserver: unhealthy cluster")
    {
        return refused(status);
    }
    Failure::new(format_args!("{}; the change may or may not have been made", describe(status)))
        .next("althing status, then read back what you wrote")
}

fn with_advice(what: String, advice: Option<&str>) -> Failure {
    match advice {
        Some(advice) => Failure::new(what).next(advice),
        None => Failure::new(what),
    }
}

fn advice(message: &str) -> Option<&'static str> {
    let advices = [
        (
            "the cluster is new",
            "start every member of --initial-cluster, each with the same list, token and --consensus",
        ),
        (
            CATCHING_UP,
            "wait while it replays its log, or start enough members for a quorum and check their peer URLs; \
             if the quorum is lost for good: althing repair-quorum",
        ),
        ("requested lease not found", "althing lease list, or althing lease grant SECONDS"),
        ("has been compacted", "use a later revision; althing status shows the current one"),
        ("is a future revision", "althing status shows the current revision"),
        ("no leader", "althing status"),
        ("in sync with leader", "wait until it has caught up; althing status shows its index"),
        ("not enough started members", "add another member first; a cluster needs at least one voter"),
        ("Peer URLs already exists", "althing members"),
        (
            "too many learner",
            "promote or remove the existing learner: althing members promote, or althing members remove",
        ),
        ("unhealthy cluster", "althing status; restart the members that are down, or remove them first"),
        (
            "not supported for learner",
            "this is a read-only mirror (althing mirror status) or a learner (althing members); send the request to a voter of the primary cluster",
        ),
        (
            "database space exceeded",
            "delete keys, then althing compact REVISION, althing defrag --cluster and althing alarm disarm; \
             or raise serve --quota-backend-bytes (for a named keyspace: althing keyspace update NAME --quota SIZE)",
        ),
        ("corrupt cluster", "althing doctor"),
        (
            "authentication failed",
            "check the name and password in --user and --password (ETCDCTL_USER, ETCDCTL_PASSWORD)",
        ),
        ("user name is empty", "authentication is on: log in with --user NAME:PASSWORD"),
        ("invalid auth token", "the login expired or the password changed: run the command again"),
        ("permission denied", "log in as another --user, or ask root for althing role grant-permission"),
        ("root user does not exist", "althing user add root"),
        (
            "invalid auth management",
            "root and its role must stay while authentication is on: althing auth disable",
        ),
        ("user name not found", "althing user list"),
        ("user name already exists", "althing user passwd NAME changes its password"),
        ("role name not found", "althing role list, or althing role add NAME"),
        ("role is not granted", "althing user get NAME"),
        ("permission is not granted", "althing role get NAME; name the same range that was granted"),
        ("request is too large", "split it, or raise serve --max-request-bytes"),
        ("message larger than max", "split it, or raise serve --max-request-bytes"),
        ("too many operations", "split it, or raise serve --max-txn-ops"),
    ];
    advices.iter().find(|(text, _)| message.contains(text)).map(|(_, next)| *next)
}

/// `why` comes from [`tls::explain`].
fn tls_advice(why: &str) -> &'static str {
    let client = "--cert FILE --key FILE: a valid client certificate from a CA that the server trusts";
    let advices = [
        ("does not speak TLS", PLAINTEXT_ADVICE),
        ("our certificate", client),
        ("requires a client certificate", client),
        ("not signed by a trusted CA", "--cacert FILE of the CA that issued the server's certificate"),
        (
            "not valid for name",
            "use a host that the certificate lists, or add this one to its subject alternative names",
        ),
        (
            "expired",
            "check this machine's clock, or renew the server's certificate: the server reloads the file by itself",
        ),
    ];
    let found = advices.iter().find(|(text, _)| why.contains(text));
    found.map_or("check --cacert, --cert and --key; the server's log may say more", |(_, next)| next)
}

fn describe(status: &Status) -> String {
    match status.message() {
        "" => format!("{}: {}", status.code().description(), with_sources(status)),
        message => message.strip_prefix("etcdserver: ").unwrap_or(message).to_owned(),
    }
}

/// As `Error::source`, which skips the error that an `io::Error` wraps.
fn inner<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => error.source(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_etcds_text_with_an_advice() {
        let status = Status::not_found("etcdserver: requested lease not found");
        let text = refused(&status).to_string();
        assert!(text.starts_with("requested lease not found; help: althing lease list"), "{text}");
    }

    #[test]
    fn a_member_that_answers_is_not_reported_as_down() {
        let catching_up =
            CallError::of_status(&Status::unavailable("etcdserver: member is catching up: no leader"));
        assert!(catching_up.had_no_effect());
        let all = CallError::of_all(&[("a:1", catching_up), ("b:1", CallError::unreachable("refused"))]);
        let text = Failure::from(all).to_string();
        assert!(
            text.starts_with("no endpoint can serve the request now: a:1: member is catching up"),
            "{text}"
        );
        assert!(text.contains("b:1: refused") && text.contains("repair-quorum"), "{text}");
    }

    #[test]
    fn a_rejected_server_certificate_gets_the_advice_for_its_cause() {
        use tls::rustls::CertificateError::{Expired, UnknownIssuer};
        for (why, advice) in [(Expired, "renew"), (UnknownIssuer, "--cacert")] {
            let error =
                CallError::of_connection(&io::Error::other(tls::rustls::Error::InvalidCertificate(why)));
            assert!(error.cause == Cause::Tls && error.advice.unwrap().contains(advice), "{error:?}");
        }
    }
}
