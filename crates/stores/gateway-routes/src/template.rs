//! Text with variables, for redirects, headers, rules and file names. The variables have nginx's names.

use std::path::Path;

use http::{HeaderName, HeaderValue};

const VARIABLES: [(&str, Part); 15] = [
    ("host", Part::Host),
    ("http_host", Part::Authority),
    ("scheme", Part::Scheme),
    ("remote_addr", Part::Client),
    ("request_uri", Part::RequestUri),
    ("request_id", Part::RequestId),
    ("rest", Part::Rest),
    ("uri", Part::Path),
    ("args", Part::Query),
    ("is_args", Part::QueryMark),
    ("request_method", Part::Method),
    ("server_port", Part::ServerPort),
    ("remote_user", Part::User),
    ("proxy_add_x_forwarded_for", Part::ForwardedFor),
    ("escaped_url", Part::EscapedUrl),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    pub parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Text(String),
    Host,
    Authority,
    Scheme,
    Client,
    /// The path and the query, as the client sent them.
    RequestUri,
    RequestId,
    /// What follows the route's prefix in that.
    Rest,
    /// Decoded, and as rules and internal redirects have left it.
    Path,
    Query,
    QueryMark,
    Method,
    ServerPort,
    User,
    ForwardedFor,
    /// The whole URL, escaped for use in a query.
    EscapedUrl,
    Header(HeaderName),
    Cookie(String),
    Argument(String),
    /// A header of the authentication service's answer.
    Auth(HeaderName),
    /// A group of the latest regular expression that has groups.
    Capture(usize),
    /// A named group, or what a rule has set.
    Named(String),
}

impl Template {
    /// Reads text that has to fit a header.
    pub(crate) fn parse(text: &str) -> Result<Template, String> {
        HeaderValue::from_str(text).map_err(|_| "has a control character")?;
        Template::parse_body(text)
    }

    pub(crate) fn parse_body(mut text: &str) -> Result<Template, String> {
        let mut template = Template { parts: Vec::new() };
        while let Some((before, after)) = text.split_once('$') {
            template.push_text(before);
            if let Some(rest) = after.strip_prefix('$') {
                template.push_text("$");
                text = rest;
                continue;
            }
            let name;
            (name, text) =
                split_variable(after).ok_or("a $ begins no variable: write $$ for a dollar sign")?;
            template.parts.push(Part::of(name));
        }
        template.push_text(text);
        Ok(template)
    }

    /// False if it has only variables that are known not to.
    pub(crate) fn may_read_headers(&self) -> bool {
        use Part::{Authority, Client, Host, RequestId, RequestUri, Rest, Scheme, Text};
        let is_plain = |part: &Part| {
            matches!(part, Text(_) | Host | Authority | Scheme | Client | RequestUri | RequestId | Rest)
        };
        !self.parts.iter().all(is_plain)
    }

    /// The text before the first variable.
    #[inline]
    pub fn constant_start(&self) -> &str {
        match self.parts.first() {
            Some(Part::Text(text)) => text,
            _ => "",
        }
    }

    /// Reads the name of a file or directory, which must begin with a fixed directory.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn parse_file_name(text: &str) -> Result<Template, String> {
        crate::values::file_path(text).and_then(|_| Template::parse(text))
    }

    /// What a file name with this template stays within: all of it, up to the directory of its first variable.
    #[inline]
    pub fn boundary(&self) -> &Path {
        let start = self.constant_start();
        // `$uri` begins with a slash.
        let is_whole = matches!(self.parts.get(1), None | Some(Part::Path));
        Path::new(if is_whole { start } else { &start[..=start.rfind('/').unwrap_or(0)] })
    }

    /// Refuses a variable that is neither built in nor among `declared`.
    pub(crate) fn check_variables(&self, declared: &[&str]) -> Result<(), String> {
        let unknown = self.parts.iter().find_map(|part| match part {
            Part::Named(name) if !declared.contains(&name.as_str()) => Some(name),
            _ => None,
        });
        let Some(name) = unknown else { return Ok(()) };
        let known: Vec<_> = VARIABLES.into_iter().map(|(name, _)| name).collect();
        Err(format!(
            "unknown variable ${name}: use ${}, $http_NAME, $cookie_NAME, $arg_NAME, $auth_NAME, $1 to $9, or $$ for a dollar sign",
            known.join(", $")
        ))
    }

    fn push_text(&mut self, text: &str) {
        match self.parts.last_mut() {
            Some(Part::Text(earlier)) => earlier.push_str(text),
            _ if text.is_empty() => {}
            _ => self.parts.push(Part::Text(text.to_owned())),
        }
    }
}

impl Part {
    /// The variable of this name.
    pub fn of(name: &str) -> Part {
        let header = |name: &str| HeaderName::try_from(name.replace('_', "-")).ok();
        let by_prefix = || match name.split_once('_').filter(|(_, rest)| !rest.is_empty())? {
            ("http", rest) => header(rest).map(Part::Header),
            ("auth", rest) => header(rest).map(Part::Auth),
            ("cookie", rest) => Some(Part::Cookie(rest.to_owned())),
            ("arg", rest) => Some(Part::Argument(rest.to_owned())),
            _ => None,
        };
        let fixed = VARIABLES.into_iter().find(|(known, _)| *known == name);
        let capture = || name.parse().ok().filter(|number| (1..=9).contains(number)).map(Part::Capture);
        fixed
            .map(|(_, part)| part)
            .or_else(by_prefix)
            .or_else(capture)
            .unwrap_or_else(|| Part::Named(name.to_owned()))
    }
}

/// Splits what follows a `$` into the variable's name and the rest. A name is one digit, a word, or a word in braces.
pub fn split_variable(text: &str) -> Option<(&str, &str)> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let (name, rest) = match text.strip_prefix('{') {
        Some(braced) => braced.split_once('}')?,
        None if text.starts_with(|c: char| c.is_ascii_digit()) => text.split_at(1),
        None => text.split_at(text.len() - text.trim_start_matches(is_word).len()),
    };
    (!name.is_empty() && name.chars().all(is_word)).then_some((name, rest))
}
