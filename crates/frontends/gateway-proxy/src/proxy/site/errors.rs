//! Error pages, and redirects in their place.

use gateway_routes::{PageStatus, Target};
use http::{HeaderValue, Response, StatusCode, Version, header};

use super::uri::Purpose;
use super::{Next, Step, Walk, redirect};
use crate::message::Refusal;
use crate::proxy::content::Content;

impl Walk<'_> {
    /// Finds the route's page for an error. Without one, or if the error is that of a page, the error stands.
    pub(super) fn handle_error(
        &mut self,
        error: Result<Response<Content>, Refusal>,
    ) -> Result<Step, Refusal> {
        let (status, route) =
            (error.as_ref().map_or_else(|refusal| refusal.status(), Response::status), self.route.clone());
        let may_replace = self.error_page.is_none() && self.parent_method.is_none() && !self.request.is_grpc;
        let site = route.as_ref().and_then(|route| route.settings.site.as_ref()).filter(|_| may_replace);
        let page = site.and_then(|site| site.error_pages.iter().find(|page| page.statuses.contains(&status)));
        // A named route gets the request as it came, which is impossible once its body has been streamed to a backend.
        let page =
            page.filter(|page| self.request.body.is_some() || !matches!(page.target, Target::Route(_)));
        let Some(page) = page else { return error.map(Step::Finish) };
        match &error {
            Ok(response) => self.keep_headers(response.headers(), header::WWW_AUTHENTICATE),
            Err(refusal) => {
                self.trail.cause.get_or_insert_with(|| refusal.code().to_owned());
                self.keep_headers(refusal.response(false).headers(), header::RETRY_AFTER);
                if refusal.closes_connection() && self.request.head.version != Version::HTTP_2 {
                    self.extra_headers.push((header::CONNECTION, HeaderValue::from_static("close")));
                }
            }
        }
        let page_status = match page.status {
            PageStatus::OfError => Some(status),
            PageStatus::OfPage => None,
            PageStatus::Fixed(fixed) => Some(fixed),
        };
        self.error_page = Some(page_status);
        let Target::Path(template) = &page.target else { return self.go_to(&page.target) };
        let target = self.render_location(template);
        if !target.starts_with(b"/") {
            let is_redirect = |status: &StatusCode| matches!(status.as_u16(), 301..=303 | 307 | 308);
            return redirect(page_status.filter(is_redirect).unwrap_or(StatusCode::FOUND), target);
        }
        let uri = self.render_uri(template, Purpose::InternalRedirect);
        self.make_get();
        self.set_uri(uri).map(|()| Step::Go(Next::Start))
    }
}
