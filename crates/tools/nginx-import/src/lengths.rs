//! Refuses what makes nginx send a `Content-Length` without its body, or a body without its length. The gateway sends no such request.

use std::collections::BTreeSet;

use gateway_routes::Pattern;

use crate::draft::Draft;
use crate::location::Kind;
use crate::pattern;
use crate::syntax::Directive;

/// Takes all routes of a server.
pub(crate) fn check(drafts: &[Draft<'_>]) {
    let mut checked = BTreeSet::new();
    for draft in drafts {
        if draft.has("backends") {
            draft.check_length();
        }
        let request = draft.location.scope.unless_off("auth_request").filter(|_| draft.has("auth_path"));
        let Some(request) = request.filter(|request| checked.insert(std::ptr::from_ref(*request))) else {
            continue;
        };
        let uri = draft.fixed(request).unwrap_or_default();
        let asked = reached_by(uri.split('?').next().unwrap_or_default(), drafts);
        if let Some(service) = asked.iter().find(|it| it.has("backends") && it.length_remover().is_none()) {
            request.refuse(format_args!(
                "nginx sends the client's Content-Length to the service, but no body: \
                 add `proxy_set_header Content-Length \"\";` to the location at {}",
                service.location.directive.place()
            ));
        }
    }
}

/// The routes that may get a request for `path`.
fn reached_by<'d, 'a>(path: &str, drafts: &'d [Draft<'a>]) -> Vec<&'d Draft<'a>> {
    let rank = |draft: &Draft<'_>| match draft.location.kind {
        Kind::Exact if draft.location.text == path => Some(usize::MAX),
        Kind::Prefix | Kind::FinalPrefix if path.starts_with(draft.location.text) => {
            Some(draft.location.text.len())
        }
        _ => None,
    };
    let best = drafts.iter().filter_map(rank).max();
    let mut found: Vec<_> = drafts.iter().filter(|draft| best.is_some() && rank(draft) == best).collect();
    let matches = |draft: &&Draft<'_>| {
        let Kind::Regex { ignores_case } = draft.location.kind else { return false };
        let regex =
            pattern::translate(draft.location.text, ignores_case).and_then(|regex| Pattern::parse(&regex));
        regex.is_ok_and(|regex| regex.0.is_match(path.as_bytes()))
    };
    if found.iter().all(|draft| draft.location.kind == Kind::Prefix) {
        found.extend(drafts.iter().filter(matches));
    }
    let moves_on = |draft: &&Draft<'_>| {
        draft.has("try_files") || draft.own("rewrite").any(|rewrite| ["", "last"].contains(&rewrite.arg(2)))
    };
    if found.iter().any(moves_on) { drafts.iter().collect() } else { found }
}

impl<'a> Draft<'a> {
    /// An internal location gets no bodies from `auth_request`, so it may remove their length.
    fn check_length(&self) {
        match (self.location.scope.switched("proxy_pass_request_body", false), self.length_remover()) {
            (Some(switch), None) => switch.refuse(
                "nginx still sends the client's Content-Length: add `proxy_set_header Content-Length \"\";`",
            ),
            (None, Some(header)) if !self.has("internal") && !self.has("protocol") => header.refuse(
                "nginx sends the body without a length: add `proxy_pass_request_body off;` or `internal;`",
            ),
            _ => {}
        }
    }

    fn length_remover(&self) -> Option<&'a Directive> {
        let headers = self.location.scope.all(if self.has("protocol") {
            "grpc_set_header"
        } else {
            "proxy_set_header"
        });
        headers
            .into_iter()
            .find(|header| header.arg(0).eq_ignore_ascii_case("content-length") && header.arg(1).is_empty())
    }
}
