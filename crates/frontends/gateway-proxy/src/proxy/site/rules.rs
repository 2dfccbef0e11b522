//! Runs a route's `rules`.

use gateway_routes::{Action, AfterRewrite, Condition, Part, Pattern, Site, Template, Test};
use http::{Response, StatusCode, header};
use sim_hooks::planted;

use super::uri::Purpose;
use super::variables::Escaping;
use super::{Next, Step, Walk, redirect};
use crate::message::Refusal;
use crate::proxy::content::Content;
use crate::routing::AMBIGUOUS;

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
            if let Some(condition) = &rule.condition
                && !self.holds(condition)?
            {
                continue;
            }
            match &rule.action {
                Action::Rewrite { pattern, target, keeps_query, then } => {
                    if !self.matches(pattern, &self.path.clone())? {
                        continue;
                    }
                    let kept_query = Some(&self.query).filter(|query| *keeps_query && !query.is_empty());
                    if let AfterRewrite::Redirect(status) = then {
                        let mut url = self.render_rewritten_location(target);
                        if let Some(query) = kept_query {
                            // nginx looks for a query in the template, whatever its variables hold.
                            let has_query = match self.has_nginx_defaults() {
                                true => target
                                    .parts
                                    .iter()
                                    .any(|part| matches!(part, Part::Text(text) if text.contains('?'))),
                                false => url.contains(&b'?'),
                            };
                            url.push(if has_query { b'&' } else { b'?' });
                            url.extend_from_slice(query);
                        }
                        return redirect(*status, url).map(Some);
                    }
                    let mut uri = self.render_uri(target, Purpose::Rewrite);
                    if let Some(kept) = kept_query {
                        uri.query = Some(
                            uri.query.map_or_else(|| kept.clone(), |own| [&own, &b"&"[..], kept].concat()),
                        );
                    }
                    self.set_uri(uri)?;
                    has_rewritten = true;
                    match then {
                        AfterRewrite::Last => break,
                        AfterRewrite::Break => return Ok(self.stay(true)),
                        AfterRewrite::Continue | AfterRewrite::Redirect(_) => {}
                    }
                }
                Action::Return(status, text) => return self.answer(site, *status, text.as_ref()).map(Some),
                Action::Set(name, value) => self.set(name, self.operand(value)?),
                Action::Break => return Ok(self.stay(has_rewritten)),
                Action::Use(name) => return self.go_to_route(name).map(Some),
            }
        }
        Ok(has_rewritten.then_some(Step::Go(Next::Path)))
    }

    /// Runs only the `set` rules at the start, so that the headers of an early refusal have their variables.
    pub(super) fn set_variables(&mut self, site: &Site) {
        for rule in &site.rules {
            let Action::Set(name, value) = &rule.action else { return };
            if rule.condition.as_ref().is_none_or(|condition| self.holds(condition) == Ok(true)) {
                self.set(name, self.render(value, Escaping::None));
            }
        }
    }

    fn stay(&mut self, has_rewritten: bool) -> Option<Step> {
        self.is_path_final = has_rewritten;
        None
    }

    fn holds(&mut self, condition: &Condition) -> Result<bool, Refusal> {
        match condition {
            Condition::Text { value, test, is_negated } => {
                let value = self.operand(value)?;
                let passes = match test {
                    Test::Equals(other) => value == self.operand(other)?,
                    Test::Matches(pattern) => self.matches(pattern, &value)?,
                };
                Ok(passes != *is_negated)
            }
            Condition::File { name, kind, is_negated } => {
                let exists = self.client.shared.files.exists(name.boundary(), &self.operand(name)?, *kind)?;
                Ok(exists != *is_negated)
            }
        }
    }

    /// A value that a guard may depend on. Of a repeated header, nginx reads the first line, and since 1.23 all of them.
    fn operand(&self, template: &Template) -> Result<Vec<u8>, Refusal> {
        let is_ambiguous = |part: &Part| {
            matches!(part, Part::Header(name)
                if name != header::COOKIE && name != "x-forwarded-for" && self.header_lines(name).len() > 1)
        };
        if self.has_nginx_defaults() && template.parts.iter().any(is_ambiguous) {
            return Err(Refusal::BadRequest("the request repeats a header that a rule reads"));
        }
        Ok(self.render(template, Escaping::None))
    }

    /// A final line feed must not take a text past a pattern that ends in `$`.
    fn matches(&mut self, pattern: &Pattern, text: &[u8]) -> Result<bool, Refusal> {
        planted!(LineFeedPassesDollar => return Ok(self.capture(pattern, text)));
        if pattern.matches_before_line_feed(text) {
            return Err(AMBIGUOUS);
        }
        Ok(self.capture(pattern, text))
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
                return redirect(status, self.render_location(location));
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
