//! Which responses are failures, for the member's health. A public site always refuses some requests, so a 4xx counts only if it is common.

use http::StatusCode;
use serving::failures::Reason;

use crate::message::Refusal;

const SEE_BACKENDS: &str = "look at the backends' logs, and at the route's addresses, protocol and timeouts";
const SEE_ROUTES: &str = "look for a route that was changed or deleted: althing route list";
const SEE_HOSTS: &str = "if these clients are wanted, add a route for their host and path";
/// No share is this high. On a quiet site, all requests may be scanners'.
const ALWAYS_USUAL: u64 = 101;

/// `refusal` is `None` for a backend's own response.
pub(crate) fn reason(status: u16, refusal: Option<Refusal>) -> Option<Reason> {
    let phrase = || StatusCode::from_u16(status).ok()?.canonical_reason();
    let error = refusal.map(Refusal::message).or_else(phrase).unwrap_or("an unknown status");
    Some(match (status, refusal) {
        (..400, _) | (_, Some(Refusal::NotCached | Refusal::BadRequest(_) | Refusal::NotImplemented(_))) => {
            return None;
        }
        (_, Some(Refusal::NoRoute)) => Reason::rejection(error, SEE_HOSTS).usual_below(ALWAYS_USUAL),
        (_, Some(Refusal::RouteMissing)) => Reason::rejection(error, SEE_ROUTES).usual_below(25),
        (_, Some(Refusal::NotAllowed | Refusal::PathNotAllowed)) => {
            Reason::failure(error, "extend that flag, or change the route")
        }
        (_, Some(Refusal::BreakerOpen { is_unreachable: true, .. })) => Reason::failure(
            "the circuit breaker is open, because connections to the backends are refused or fail",
            "start the backends, or correct the route's addresses; the gateway's log has each error",
        ),
        (_, Some(Refusal::BreakerOpen { .. })) => Reason::failure(
            "the circuit breaker is open, because the backends answer with errors or not in time",
            SEE_BACKENDS,
        ),
        (500.., _) => Reason::failure(error, SEE_BACKENDS),
        (499, _) => Reason::failure("the client left before the response", SEE_BACKENDS).usual_below(50),
        (_, None | Some(Refusal::Status(_))) => {
            Reason::rejection(error, "check the route's paths and rules, and the backends' logs")
                .usual_below(95)
        }
        (_, Some(_)) => {
            Reason::rejection(error, "if these clients are wanted, change the route's limits").usual_below(50)
        }
    })
}
