//! The fields whose values are several words: rules, error pages and replacements.
//!
//! Spaces separate words. A word in double quotes may hold spaces, and `""` stands for a quote in it. Backslashes mean nothing, so
//! regular expressions need no escaping.

use http::StatusCode;
use regex::bytes::{Regex, RegexBuilder};

use crate::template::{Part, Template};
use crate::values;

/// Bounds the memory of one expression. Matching takes linear time.
const PROGRAM_BYTES_MAX: usize = 1 << 20;

/// A regular expression over bytes.
#[derive(Clone, Debug)]
pub struct Pattern(pub Regex);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub condition: Option<Condition>,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    Text { value: Template, test: Test, is_negated: bool },
    File { name: Template, kind: FileKind, is_negated: bool },
}

/// What a condition wants to find at a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    File,
    Directory,
    Either,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Test {
    Equals(Template),
    Matches(Pattern),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Rewrite {
        pattern: Pattern,
        target: Template,
        keeps_query: bool,
        then: AfterRewrite,
    },
    /// With a URL for a redirect, and otherwise with a body.
    Return(StatusCode, Option<Template>),
    Set(String, Template),
    /// Ends the rules, and stays with this route.
    Break,
    /// Hands the request to the route of this name.
    Use(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterRewrite {
    /// The next rule runs. After the last, the new path is routed again.
    Continue,
    /// The new path is routed again.
    Last,
    Break,
    Redirect(StatusCode),
}

/// Where a request goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A path of the same host, or for an error page a URL.
    Path(Template),
    Route(String),
    Status(StatusCode),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorPage {
    pub statuses: Vec<StatusCode>,
    pub status: PageStatus,
    pub target: Target,
}

/// The status that the client gets with an error page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageStatus {
    OfError,
    OfPage,
    Fixed(StatusCode),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    pub from: Test,
    pub to: Template,
}

impl Pattern {
    /// # Errors
    /// Why it is refused.
    pub fn parse(text: &str) -> Result<Pattern, String> {
        let built = RegexBuilder::new(text).unicode(false).size_limit(PROGRAM_BYTES_MAX).build();
        built.map(Pattern).map_err(|error| {
            let message = error.to_string();
            let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("{text} is not a usable regular expression: {reason}")
        })
    }

    /// Whether it matches `text` only if `$` also matches before a final line feed, as it does in PCRE and Python.
    #[inline]
    pub fn matches_before_line_feed(&self, text: &[u8]) -> bool {
        text.strip_suffix(b"\n").is_some_and(|line| self.0.is_match(line) && !self.0.is_match(text))
    }

    #[inline]
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.capture_names().flatten()
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Pattern) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl Eq for Pattern {}

impl Rule {
    pub(crate) fn parse(text: &str) -> Result<Rule, String> {
        let words = split_words(text)?;
        match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["if", test @ ("-f" | "-d" | "-e" | "!-f" | "!-d" | "!-e"), name, action @ ..] => {
                let kind = match test.trim_start_matches('!') {
                    "-f" => FileKind::File,
                    "-d" => FileKind::Directory,
                    _ => FileKind::Either,
                };
                let name = Template::parse_file_name(name)?;
                let condition = Condition::File { name, kind, is_negated: test.starts_with('!') };
                Ok(Rule { condition: Some(condition), action: Action::parse(action)? })
            }
            ["if", value, operator, operand, action @ ..] => {
                let test = match *operator {
                    "=" | "!=" => Test::Equals(Template::parse(operand)?),
                    "~" | "!~" => Test::Matches(Pattern::parse(operand)?),
                    _ => return Err(format!("{operator:?} is not one of =, !=, ~, !~")),
                };
                let condition = Condition::Text {
                    value: Template::parse(value)?,
                    test,
                    is_negated: operator.starts_with('!'),
                };
                Ok(Rule { condition: Some(condition), action: Action::parse(action)? })
            }
            action => Ok(Rule { condition: None, action: Action::parse(action)? }),
        }
    }

    /// The variables that it can set.
    pub(crate) fn declared(&self) -> Vec<&str> {
        let mut names = match &self.condition {
            Some(Condition::Text { test, .. }) => test.declared(),
            Some(Condition::File { .. }) | None => Vec::new(),
        };
        match &self.action {
            Action::Rewrite { pattern, .. } => names.extend(pattern.names()),
            Action::Set(name, _) => names.push(name),
            Action::Return(..) | Action::Break | Action::Use(_) => {}
        }
        names
    }

    pub(crate) fn templates(&self) -> Vec<&Template> {
        let mut all = Vec::new();
        match &self.condition {
            Some(Condition::Text { value, test, .. }) => {
                all.extend([value].into_iter().chain(test.template()))
            }
            Some(Condition::File { name, .. }) => all.push(name),
            None => {}
        }
        if let Action::Rewrite { target: own, .. } | Action::Return(_, Some(own)) | Action::Set(_, own) =
            &self.action
        {
            all.push(own);
        }
        all
    }
}

impl Test {
    pub(crate) fn declared(&self) -> Vec<&str> {
        match self {
            Test::Matches(pattern) => pattern.names().collect(),
            Test::Equals(_) => Vec::new(),
        }
    }

    pub(crate) fn template(&self) -> Option<&Template> {
        match self {
            Test::Equals(template) => Some(template),
            Test::Matches(_) => None,
        }
    }
}

impl Action {
    fn parse(words: &[&str]) -> Result<Action, String> {
        match *words {
            ["rewrite", pattern, target, ref flag @ ..] if flag.len() < 2 => {
                let flags = [
                    ("last", AfterRewrite::Last),
                    ("break", AfterRewrite::Break),
                    ("redirect", AfterRewrite::Redirect(StatusCode::FOUND)),
                    ("permanent", AfterRewrite::Redirect(StatusCode::MOVED_PERMANENTLY)),
                ];
                let then = match flag.first().map(|flag| values::one_of(flag, &flags)).transpose()? {
                    Some(redirect @ AfterRewrite::Redirect(_)) => redirect,
                    _ if is_url(target) => AfterRewrite::Redirect(StatusCode::FOUND),
                    other => other.unwrap_or(AfterRewrite::Continue),
                };
                let (target, keeps_query) = target.strip_suffix('?').map_or((target, true), |rest| (rest, false));
                Ok(Action::Rewrite { pattern: Pattern::parse(pattern)?, target: Template::parse(target)?, keeps_query, then })
            }
            ["return", code] => Ok(Action::Return(status(code)?, None)),
            ["return", code, text] => Ok(Action::Return(status(code)?, Some(Template::parse_body(text)?))),
            ["set", name, value] => match Template::parse(&format!("${{{}}}", name.trim_start_matches('$')))?.parts.pop() {
                Some(Part::Named(name)) => Ok(Action::Set(name, Template::parse_body(value)?)),
                _ => Err(format!("{name} is a built-in variable")),
            },
            ["break"] => Ok(Action::Break),
            ["use", route] if route.starts_with('@') => values::check_name(&route[1..]).map(Action::Use),
            _ => Err("write `rewrite REGEX TARGET [FLAG]`, `return STATUS [TEXT]`, `set NAME VALUE`, `use @ROUTE` or `break`, \
                      perhaps after `if VALUE OPERATOR OPERAND` or `if -f FILE`"
                .to_owned()),
        }
    }
}

impl Target {
    pub(crate) fn parse(text: &str) -> Result<Target, String> {
        match text.split_at_checked(1) {
            Some(("@", name)) => values::check_name(name).map(Target::Route),
            Some(("=", code)) => status(code).map(Target::Status),
            _ => Template::parse(text).map(Target::Path),
        }
    }

    pub(crate) fn template(&self) -> Option<&Template> {
        match self {
            Target::Path(template) => Some(template),
            Target::Route(_) | Target::Status(_) => None,
        }
    }
}

impl ErrorPage {
    pub(crate) fn parse(text: &str) -> Result<ErrorPage, String> {
        let words = split_words(text)?;
        let (codes, page_status, target) = match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            [codes, target] => (*codes, PageStatus::OfError, *target),
            [codes, "=", target] => (*codes, PageStatus::OfPage, *target),
            [codes, code, target] if code.starts_with('=') => {
                (*codes, PageStatus::Fixed(status(&code[1..])?), *target)
            }
            _ => return Err(format!("{text:?} is not STATUS[,STATUS…] [=[STATUS]] TARGET")),
        };
        let statuses: Vec<_> = codes.split(',').map(status).collect::<Result<_, _>>()?;
        if statuses.iter().any(|status| status.as_u16() < 300)
            || !(target.starts_with(['/', '@', '$']) || is_url(target))
        {
            return Err(format!("{text:?} needs statuses from 300 on, and a path, an @ROUTE or a URL"));
        }
        Ok(ErrorPage { statuses, status: page_status, target: Target::parse(target)? })
    }
}

impl Replacement {
    pub(crate) fn parse(text: &str) -> Result<Replacement, String> {
        let [from, to] =
            <[String; 2]>::try_from(split_words(text)?).map_err(|_| format!("{text:?} is not FROM TO"))?;
        let from = match from.strip_prefix('~') {
            Some(pattern) => Test::Matches(Pattern::parse(pattern)?),
            None => Test::Equals(Template::parse(&from)?),
        };
        Ok(Replacement { from, to: Template::parse(&to)? })
    }
}

/// Writes words so that they are read back as they are.
pub fn join_words(words: &[impl AsRef<str>]) -> String {
    let quoted =
        |word: &str| match word.is_empty() || word.starts_with('"') || word.contains(char::is_whitespace) {
            true => format!("\"{}\"", word.replace('"', "\"\"")),
            false => word.to_owned(),
        };
    words.iter().map(|word| quoted(word.as_ref())).collect::<Vec<_>>().join(" ")
}

pub(crate) fn split_words(text: &str) -> Result<Vec<String>, String> {
    let (mut words, mut chars) = (Vec::new(), text.chars().peekable());
    while let Some(first) = chars.find(|c| !c.is_whitespace()) {
        let mut word = String::new();
        if first == '"' {
            loop {
                match chars.next().ok_or("a quote is not closed")? {
                    '"' if chars.next_if_eq(&'"').is_none() => break,
                    other => word.push(other),
                }
            }
        } else {
            word.extend([first].into_iter().chain(chars.by_ref().take_while(|c| !c.is_whitespace())));
        }
        words.push(word);
    }
    Ok(words)
}

fn is_url(text: &str) -> bool {
    ["http://", "https://", "$scheme", "${scheme}"].iter().any(|start| text.starts_with(start))
}

fn status(text: &str) -> Result<StatusCode, String> {
    let status = text.parse::<StatusCode>().ok().filter(|status| (200..600).contains(&status.as_u16()));
    status.ok_or_else(|| format!("{text:?} is not a status from 200 to 599"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_words_are_split_as_they_were() {
        let words = ["return", "", "a \"b\"\n", "\"", "^/a\\.b\"$"];
        assert_eq!(split_words(&join_words(&words)).unwrap(), words);
    }
}
