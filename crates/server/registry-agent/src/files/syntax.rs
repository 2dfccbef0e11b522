//! The syntax of Consul's files: JSON, and version 1 of HCL. Every field keeps its line, for messages.
//!
//! Libraries read only HCL 2, which refuses what Consul's users write: commas between fields, several fields on a line, quoted keys,
//! and a literal `${…}` in a string.

use serde_json::Value;

const DEPTH_MAX: usize = 32;

/// A value, and the line on which it or its key starts.
#[derive(Debug)]
pub(super) struct Node {
    pub line: usize,
    pub content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    Scalar(Value),
    List(Vec<Node>),
    /// A key may be repeated.
    Object(Fields),
}

pub(super) type Fields = Vec<(String, Node)>;

/// A line, and what is wrong there.
pub(super) type LineError = (usize, String);

struct Parser<'t> {
    rest: &'t str,
    line: usize,
}

/// The fields at the top of a file.
pub(super) fn parse(text: &str) -> Result<Fields, LineError> {
    let mut parser = Parser { rest: text, line: 1 };
    let opened = parser.eat('{')?.then_some(parser.line);
    let fields = parser.fields(opened, 0)?;
    if parser.peek()?.is_some() { Err(parser.expected("the end of the file")) } else { Ok(fields) }
}

impl<'t> Parser<'t> {
    /// `opened`: the line of the opening brace, if there is one.
    fn fields(&mut self, opened: Option<usize>, depth: usize) -> Result<Fields, LineError> {
        let mut fields = Vec::new();
        loop {
            match (self.peek()?, opened) {
                (None, None) => return Ok(fields),
                (None, Some(line)) => return Err((line, "this { is never closed".to_owned())),
                (Some('}'), Some(_)) => {
                    self.take(1);
                    return Ok(fields);
                }
                _ => fields.push(self.field(depth)?),
            }
            self.eat(',')?;
        }
    }

    /// `key = value`, `"key": value`, `key { … }`, or `key "label" { … }`, which nests.
    fn field(&mut self, depth: usize) -> Result<(String, Node), LineError> {
        let line = self.line;
        let key = match self.peek()? {
            Some('"') => self.string()?,
            Some(first) if first.is_alphabetic() || first == '_' => self.word().to_owned(),
            _ => return Err(self.expected("a key")),
        };
        let no_value = || (line, format!("expected =, : or {{ after {key:?}"));
        let content = if self.eat('=')? || self.eat(':')? || self.peek()? == Some('{') {
            self.value(depth + 1)?
        } else if self.line == line && depth < DEPTH_MAX {
            match self.field(depth + 1)? {
                labelled @ (_, Node { content: Content::Object(_), .. }) => Content::Object(vec![labelled]),
                _ => return Err(no_value()),
            }
        } else {
            return Err(no_value());
        };
        Ok((key, Node { line, content }))
    }

    fn value(&mut self, depth: usize) -> Result<Content, LineError> {
        if depth > DEPTH_MAX {
            return Err((self.line, format!("nested more than {DEPTH_MAX} levels deep")));
        }
        if self.eat('{')? {
            return self.fields(Some(self.line), depth).map(Content::Object);
        }
        if self.eat('[')? {
            let mut items = Vec::new();
            while !self.eat(']')? {
                items.push(Node { line: self.line, content: self.value(depth + 1)? });
                if !self.eat(',')? && self.peek()? != Some(']') {
                    return Err(self.expected(", or ]"));
                }
            }
            return Ok(Content::List(items));
        }
        Ok(Content::Scalar(match self.peek()? {
            Some('"') => self.string()?.into(),
            Some('<') if self.rest.starts_with("<<") => self.heredoc()?.into(),
            _ => {
                let error = self.expected("a value, with text in double quotes");
                serde_json::from_str(self.word()).map_err(|_| error)?
            }
        }))
    }

    fn string(&mut self) -> Result<String, LineError> {
        let mut is_escaped = true;
        let end = self.rest.find(|character| {
            let is_end = character == '\n' || (character == '"' && !is_escaped);
            is_escaped = character == '\\' && !is_escaped;
            is_end
        });
        let end = end
            .filter(|end| self.rest[*end..].starts_with('"'))
            .ok_or_else(|| (self.line, "this string is never closed".to_owned()))?;
        serde_json::from_str(&self.take(end + 1).replace('\t', "\\t")).map_err(|_| {
            (
                self.line,
                "a string has an invalid escape or a control character; write a backslash as \\\\".to_owned(),
            )
        })
    }

    /// `<<END`, or `<<-END`, which removes the indentation of the closing marker from every line.
    fn heredoc(&mut self) -> Result<String, LineError> {
        let (line, opening) = (self.line, self.rest_of_line());
        let marker = opening.trim_start_matches(['<', '-']).trim();
        let mut lines: Vec<&str> = Vec::new();
        while !self.rest.is_empty() {
            let next = self.rest_of_line();
            if next.trim() == marker {
                let indentation = if opening.starts_with("<<-") {
                    &next[..next.len() - next.trim_start().len()]
                } else {
                    ""
                };
                return Ok(lines.iter().map(|line| line.strip_prefix(indentation).unwrap_or(line)).collect());
            }
            lines.push(next);
        }
        Err((line, format!("<<{marker} is never closed")))
    }

    fn word(&mut self) -> &'t str {
        let end =
            self.rest.find(|character: char| !character.is_alphanumeric() && !"_-+.".contains(character));
        self.take(end.unwrap_or(self.rest.len()))
    }

    fn eat(&mut self, wanted: char) -> Result<bool, LineError> {
        let is_next = self.peek()? == Some(wanted);
        self.take(usize::from(is_next));
        Ok(is_next)
    }

    /// Skips white space and comments.
    fn peek(&mut self) -> Result<Option<char>, LineError> {
        loop {
            self.take(self.rest.len() - self.rest.trim_start().len());
            if self.rest.starts_with('#') || self.rest.starts_with("//") {
                self.rest_of_line();
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let length = comment
                    .find("*/")
                    .ok_or_else(|| (self.line, "this comment is never closed".to_owned()))?;
                self.take(length + "/**/".len());
            } else {
                return Ok(self.rest.chars().next());
            }
        }
    }

    fn rest_of_line(&mut self) -> &'t str {
        self.take(self.rest.find('\n').map_or(self.rest.len(), |end| end + 1))
    }

    fn take(&mut self, bytes: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        self.line += taken.matches('\n').count();
        taken
    }

    /// Shows one character only: the file may hold secrets.
    fn expected(&self, what: &str) -> LineError {
        let found =
            self.rest.chars().next().map_or("the end of the file".to_owned(), |next| format!("{next:?}"));
        (self.line, format!("expected {what}, and found {found}"))
    }
}
