//! Maps a request to a file: `try_files`, directories and their index.

use gateway_routes::path::has_dot_segment;
use gateway_routes::{Files, Part, Route, Site};
use http::{HeaderValue, Method, StatusCode, header};
use sim_hooks::planted;

use super::uri::merge_first_slashes;
use super::variables::Escaping;
use super::{Next, Step, Walk, redirect};
use crate::files::{self, Found, Links};
use crate::message::Refusal;
use crate::proxy::content::Content;
use crate::proxy::gzip;

const NOT_FOUND: Refusal = Refusal::Status(StatusCode::NOT_FOUND);

impl Walk<'_> {
    /// `None` if the request stays at this route, with the path of the first entry that exists.
    pub(super) fn try_files(&mut self, route: &Route, files: &Files) -> Result<Option<Step>, Refusal> {
        let Some((entries, fallback)) = &files.tries else { return Ok(None) };
        for entry in entries {
            let wants_directory = matches!(entry.parts.last(), Some(Part::Text(text)) if text.ends_with('/'));
            let mut path = self.render(entry, Escaping::None);
            path.truncate(path.len() - usize::from(wants_directory && path.len() > 1));
            // An alias is the base of every entry, whether or not that repeats the prefix.
            if files.is_alias && !path.starts_with(&route.decoded_path[..]) {
                path.splice(..0, route.decoded_path.iter().copied());
            }
            if !path.starts_with(b"/") {
                continue;
            }
            let exists = match self.find(route, files, &self.file_name(route, files, &path)) {
                Ok(Found::File(_)) => !wants_directory,
                Ok(Found::Directory) => wants_directory,
                Ok(Found::Missing) | Err(Refusal::Status(_)) => false,
                Err(refusal) => return Err(refusal),
            };
            if exists {
                return if path == *self.path { Ok(None) } else { self.set_path(path).map(|()| None) };
            }
        }
        self.go_to(fallback).map(Some)
    }

    /// As in nginx, a POST finds out whether a file exists, so that an error page or an index can take it.
    pub(super) fn serve_file(&mut self, route: &Route, site: &Site, files: &Files) -> Result<Step, Refusal> {
        if !matches!(self.method, Method::GET | Method::HEAD | Method::POST) {
            return Err(self.wrong_method());
        }
        let name = self.file_name(route, files, &self.path);
        if self.path.ends_with(b"/") {
            return self.find_index(route, files, &name);
        }
        let is_compressed =
            files.precompressed && self.method != Method::POST && gzip::is_accepted(self.headers());
        let compressed =
            is_compressed.then(|| self.find(route, files, &[&name, &b".gz"[..]].concat())).transpose()?;
        let (file, is_compressed) = match compressed {
            Some(Found::File(file)) => (file, true),
            _ => match self.find(route, files, &name)? {
                Found::File(_) if self.method == Method::POST => return Err(self.wrong_method()),
                Found::File(file) => (file, false),
                Found::Directory => {
                    let mut location = self.with_query(&[&self.path, &b"/"[..]].concat()).into();
                    merge_first_slashes(&mut location);
                    return redirect(StatusCode::MOVED_PERMANENTLY, location);
                }
                Found::Missing => return Err(NOT_FOUND),
            },
        };
        // nginx applies conditions and ranges to every 200, also to that of an error page.
        let is_ordinary = self
            .error_page
            .flatten()
            .is_none_or(|status| status == StatusCode::OK && route.has_nginx_defaults);
        let conditions = is_ordinary.then(|| self.headers());
        let mut response = files::respond(
            file,
            site.media_types.of_path(&self.path),
            conditions,
            &self.client.shared.files.memory,
        )?
        .map(Content::from);
        if files.precompressed {
            response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        if is_compressed && response.status().is_success() {
            response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(if is_ordinary { Step::Finish(response) } else { Step::Respond(response) })
    }

    fn find_index(&mut self, route: &Route, files: &Files, directory: &[u8]) -> Result<Step, Refusal> {
        for index in files.index.iter().map(String::as_bytes) {
            if index.starts_with(b"/") {
                return self.set_path(index.to_vec()).map(|()| Step::Go(Next::Start));
            }
            if !matches!(self.find(route, files, &[directory, index].concat())?, Found::Missing) {
                return self.set_path([&self.path, index].concat()).map(|()| Step::Go(Next::Start));
            }
        }
        match self.find(route, files, directory)? {
            Found::Directory => Err(Refusal::Status(StatusCode::FORBIDDEN)),
            Found::File(_) | Found::Missing => Err(NOT_FOUND),
        }
    }

    fn file_name(&self, route: &Route, files: &Files, path: &[u8]) -> Vec<u8> {
        let mut name = self.render(&files.base, Escaping::None);
        name.extend_from_slice(match files.is_alias {
            false => path,
            true if route.matching.regex.is_some() => b"",
            true => path.strip_prefix(&route.decoded_path[..]).unwrap_or(path),
        });
        name
    }

    fn wrong_method(&mut self) -> Refusal {
        self.extra_headers.push((header::ALLOW, HeaderValue::from_static("GET, HEAD")));
        Refusal::Status(StatusCode::METHOD_NOT_ALLOWED)
    }

    /// Without a host, `/sites/$host` would be the directory of all sites, and so would a value of `.` in its place.
    fn find(&self, route: &Route, files: &Files, name: &[u8]) -> Result<Found, Refusal> {
        let is_missing =
            |part: &Part| matches!(part, Part::Host | Part::Authority) && self.value(part).is_empty();
        let variable_part = name.get(files.boundary.as_os_str().len()..).unwrap_or_default();
        let leaves_its_site = files.base.parts.iter().any(is_missing) || has_dot_segment(variable_part);
        planted!(HostMayBeEmpty => let leaves_its_site = false);
        if leaves_its_site {
            return Ok(Found::Missing);
        }
        let links =
            if route.has_nginx_defaults { Links::ToAllDirectories } else { Links::ToOtherDirectories };
        self.client.shared.files.find(&files.boundary, links, name)
    }
}
