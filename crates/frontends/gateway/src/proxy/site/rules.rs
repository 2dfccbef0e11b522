//! Runs a route's `rules`.

use gateway_routes::{Action, AfterRewrite, Condition, Site, Template, Test};
use http::{Response, StatusCode, header};

use super::variables::Escaping;
use super::{Next, Step, Walk, redirect};
use crate::message::Refusal;
use crate::proxy::content::Content;

/// nginx's status for closing the connection without a response.
const NO_RESPONSE: u16 = 444;

/// Marks a response that is not to be sent.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("a rule closed the connection")]
pub(crate) struct HangUp;

impl Walk<'_> {
    /// `None` if the request stays at this route.
    pub(super) fn run_rules(&mut self, site: &Site) -> Result<Option<Step>, Refusal> {
        let mut has_rewritten = false;
        for rule in &site.rules {
            if !rule.condition.as_ref().is_none_or(|condition| self.holds(condition)) {
                continue;
            }
            match &rule.action {
                Action::Rewrite { pattern, target, keeps_query, then } => {
                    if !self.capture(pattern, &self.path.clone()) {
                        continue;
                    }
                    let mut uri = self.render(target, Escaping::Url);
                    if *keeps_query && !self.query.is_empty() {
                        uri.push(if uri.contains(&b'?') { b'&' } else { b'?' });
                        uri.extend_from_slice(&self.query);
                    }
                    if let AfterRewrite::Redirect(status) = then {
                        return redirect(*status, uri).map(Some);
                    }
                    self.set_uri(&uri)?;
                    has_rewritten = true;
                    match then {
                        AfterRewrite::Last => break,
                        AfterRewrite::Break => return Ok(self.stay(true)),
                        AfterRewrite::Continue | AfterRewrite::Redirect(_) => {}
                    }
                }
                Action::Return(status, text) => return self.answer(site, *status, text.as_ref()).map(Some),
                Action::Set(name, value) => self.set(name, self.render(value, Escaping::None)),
                Action::Break => return Ok(self.stay(has_rewritten)),
                Action::Use(name) => return self.go_to_route(name).map(Some),
            }
        }
        Ok(has_rewritten.then_some(Step::Go(Next::Path)))
    }

    fn stay(&mut self, has_rewritten: bool) -> Option<Step> {
        self.is_path_final = has_rewritten;
        None
    }

    fn holds(&mut self, condition: &Condition) -> bool {
        let value = self.render(&condition.value, Escaping::None);
        let passes = match &condition.test {
            Test::Equals(other) => value == self.render(other, Escaping::None),
            Test::Matches(pattern) => self.capture(pattern, &value),
        };
        passes != condition.is_negated
    }

    /// The status of a 200 that has no validators, after the request's preconditions as nginx judges them.
    fn conditional_status(&self) -> Result<StatusCode, Refusal> {
        let headers = self.headers();
        if headers.contains_key(header::IF_UNMODIFIED_SINCE)
            || headers.get(header::IF_MATCH).is_some_and(|tag| tag != "*")
        {
            return Err(Refusal::Status(StatusCode::PRECONDITION_FAILED));
        }
        let is_unmodified = headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == "*")
            && !headers.contains_key(header::IF_MODIFIED_SINCE);
        Ok(if is_unmodified { StatusCode::NOT_MODIFIED } else { StatusCode::OK })
    }

    fn answer(&self, site: &Site, status: StatusCode, text: Option<&Template>) -> Result<Step, Refusal> {
        let is_conditional =
            status == StatusCode::OK && self.error_page.flatten().is_none() && self.parent_method.is_none();
        let status = if is_conditional { self.conditional_status()? } else { status };
        let mut response = Response::new(Content::default());
        *response.status_mut() = status;
        match (status.as_u16(), text) {
            (NO_RESPONSE, None) => {
                response.extensions_mut().insert(HangUp);
                return Ok(Step::Finish(response));
            }
            (400.., None) => return Err(Refusal::Status(status)),
            (301..=303 | 307 | 308, Some(location)) => {
                return redirect(status, self.render(location, Escaping::Url));
            }
            (204 | 304, _) => {}
            (_, text) => {
                let body = text.map(|text| self.render(text, Escaping::None)).unwrap_or_default();
                response.headers_mut().insert(header::CONTENT_TYPE, site.media_types.of_path(&self.path));
                response.headers_mut().insert(header::CONTENT_LENGTH, body.len().into());
                response.body_mut().buffered = body.into();
            }
        }
        Ok(Step::Respond(response))
    }
}

impl HangUp {
    pub(in crate::proxy) fn of<B>(response: &Response<B>) -> Option<HangUp> {
        (response.status().as_u16() == NO_RESPONSE).then(|| response.extensions().get().copied())?
    }
}
