//! nginx's syntax: words, quotes, blocks and `include`.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::fs::File;
use std::iter::Peekable;
use std::path::Path;
use std::rc::Rc;
use std::str::Chars;

use report::input::{self, InputError};

use crate::{Finding, Severity, Unreadable};

/// Of all files together, each as often as it is included.
const BYTES_MAX: u64 = 16 << 20;
const FILES_MAX: usize = 10_000;
/// Of blocks and includes together.
const DEPTH_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Directive {
    pub(crate) name: String,
    pub(crate) args: Vec<String>,
    pub(crate) block: Option<Vec<Directive>>,
    /// False if it is unknown, malformed or out of place, so that nothing reads it.
    pub(crate) is_usable: bool,
    file: Rc<str>,
    line: usize,
    remark: RefCell<Option<(Severity, String)>>,
    /// Whether the routes lack some of its effect.
    is_lost: Cell<bool>,
}

enum Token {
    Word(String),
    Semicolon,
    Open,
    Close,
    End,
}

struct Lexer<'t> {
    chars: Peekable<Chars<'t>>,
    file: Rc<str>,
    line: usize,
}

struct Reader<'p> {
    config_dir: &'p Path,
    bytes_left: u64,
    files_left: usize,
}

/// The directives of a file, with those of included files in place. An `include` that remains has been refused.
pub(crate) fn read(path: &Path, config_dir: &Path) -> Result<Vec<Directive>, Unreadable> {
    let mut reader = Reader { config_dir, bytes_left: BYTES_MAX, files_left: FILES_MAX };
    let text =
        reader.load(path).map_err(|reason| Unreadable { place: path.display().to_string(), reason })?;
    reader.block(&mut Lexer::new(&text, path), 0, false)
}

/// Visits each directive before those in its block.
pub(crate) fn walk<'a>(block: &'a [Directive], visit: &mut dyn FnMut(&'a Directive)) {
    for directive in block {
        visit(directive);
        walk(directive.children(), visit);
    }
}

impl Directive {
    /// Empty if there is none.
    pub(crate) fn arg(&self, index: usize) -> &str {
        self.args.get(index).map_or("", String::as_str)
    }

    pub(crate) fn children(&self) -> &[Directive] {
        self.block.as_deref().unwrap_or_default()
    }

    pub(crate) fn file(&self) -> &str {
        &self.file
    }

    pub(crate) fn place(&self) -> String {
        format!("{}:{}", self.file, self.line)
    }

    /// The first remark of the highest severity stands.
    pub(crate) fn remark(&self, severity: Severity, reason: impl Display) {
        let mut remark = self.remark.borrow_mut();
        if remark.as_ref().is_none_or(|(earlier, _)| *earlier < severity) {
            *remark = Some((severity, reason.to_string()));
        }
    }

    pub(crate) fn refuse(&self, reason: impl Display) {
        self.is_lost.set(true);
        self.remark(Severity::Refused, reason);
    }

    /// Refuses it if `result` is an error.
    pub(crate) fn accept<T>(&self, result: Result<T, String>) -> Option<T> {
        result.map_err(|reason| self.refuse(reason)).ok()
    }

    /// False for one that has only a remark of that severity, because the routes apply it more strictly than nginx.
    pub(crate) fn is_refused(&self) -> bool {
        self.is_lost.get()
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        let (severity, reason) = self.remark.borrow().clone()?;
        Some(Finding {
            severity,
            file: self.file.to_string(),
            line: self.line,
            directive: self.name.clone(),
            reason,
        })
    }
}

impl Reader<'_> {
    fn load(&mut self, path: &Path) -> Result<String, String> {
        self.files_left =
            self.files_left.checked_sub(1).ok_or(format!("more than {FILES_MAX} files are included"))?;
        let bytes = File::open(path)
            .map_err(InputError::from)
            .and_then(|file| input::read_bytes(file, self.bytes_left));
        let bytes = bytes.map_err(|error| error.to_string())?;
        self.bytes_left -= bytes.len() as u64;
        // A comment may be in any encoding. The lexer refuses a word that has bad bytes.
        let text = text_encoding::decode_lossy(&bytes).map_err(|error| error.to_string())?;
        Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
    }

    fn block(
        &mut self,
        lexer: &mut Lexer<'_>,
        depth: usize,
        is_in_braces: bool,
    ) -> Result<Vec<Directive>, Unreadable> {
        if depth > DEPTH_MAX {
            return Err(
                lexer.error(format_args!("blocks and includes are nested more than {DEPTH_MAX} deep"))
            );
        }
        let mut directives = Vec::new();
        loop {
            let (name, line) = match lexer.next()? {
                Token::Word(name) => (name, lexer.line),
                Token::Close if is_in_braces => return Ok(directives),
                Token::End if !is_in_braces => return Ok(directives),
                Token::End => return Err(lexer.error("the file ends before a block is closed with }")),
                Token::Semicolon | Token::Open | Token::Close => {
                    return Err(lexer.error("expected a directive's name"));
                }
            };
            let mut args = Vec::new();
            let block = loop {
                match lexer.next()? {
                    Token::Word(word) => args.push(word),
                    Token::Semicolon => break None,
                    Token::Open => break Some(self.block(lexer, depth + 1, true)?),
                    Token::Close | Token::End => {
                        return Err(lexer.error(format_args!("{name:?} of line {line} lacks its ;")));
                    }
                }
            };
            let directive = Directive {
                name,
                args,
                block,
                is_usable: true,
                file: lexer.file.clone(),
                line,
                remark: RefCell::default(),
                is_lost: Cell::new(false),
            };
            if directive.name == "include" && directive.args.len() == 1 && directive.block.is_none() {
                directives.extend(self.include(&directive, depth)?);
                directives.extend(Some(directive).filter(Directive::is_refused));
            } else {
                directives.push(directive);
            }
        }
    }

    fn include(&mut self, include: &Directive, depth: usize) -> Result<Vec<Directive>, Unreadable> {
        let mut paths = vec![self.config_dir.join(include.arg(0))];
        if include.arg(0).contains(['*', '?', '[']) {
            let pattern =
                Path::new(&glob::Pattern::escape(&self.config_dir.to_string_lossy())).join(include.arg(0));
            let found = glob::glob(&pattern.to_string_lossy()).map_err(|error| error.to_string());
            let found =
                found.and_then(|found| found.collect::<Result<_, _>>().map_err(|error| error.to_string()));
            paths = include.accept(found).unwrap_or_default();
            paths.retain(|path| {
                !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
            });
        }
        let mut directives = Vec::new();
        for path in paths {
            match self.load(&path) {
                Ok(text) => directives.extend(self.block(&mut Lexer::new(&text, &path), depth + 1, false)?),
                Err(reason) => include.refuse(format_args!("cannot read {}: {reason}", path.display())),
            }
        }
        Ok(directives)
    }
}

impl<'t> Lexer<'t> {
    fn new(text: &'t str, path: &Path) -> Lexer<'t> {
        Lexer { chars: text.chars().peekable(), file: path.display().to_string().into(), line: 1 }
    }

    fn error(&self, reason: impl Display) -> Unreadable {
        Unreadable { place: format!("{}:{}", self.file, self.line), reason: reason.to_string() }
    }

    fn take(&mut self, is_wanted: impl Fn(char) -> bool) -> Option<char> {
        let next = self.chars.next_if(|next| is_wanted(*next))?;
        self.line += usize::from(next == '\n');
        Some(next)
    }

    fn next(&mut self) -> Result<Token, Unreadable> {
        match self.token()? {
            Token::Word(word) if word.contains(char::REPLACEMENT_CHARACTER) => {
                Err(self.error("this is not valid UTF-8: save it as UTF-8"))
            }
            token => Ok(token),
        }
    }

    fn token(&mut self) -> Result<Token, Unreadable> {
        loop {
            match self.take(|_| true) {
                None => return Ok(Token::End),
                Some(';') => return Ok(Token::Semicolon),
                Some('{') => return Ok(Token::Open),
                Some('}') => return Ok(Token::Close),
                Some('#') => while self.take(|next| next != '\n').is_some() {},
                Some(space) if space.is_ascii_whitespace() => {}
                Some(quote @ ('"' | '\'')) => return self.quoted(quote).map(Token::Word),
                Some(first) => return Ok(Token::Word(self.bare(first))),
            }
        }
    }

    /// `#` and `}` are letters inside a word, and so is the `{` of `${name}`.
    fn bare(&mut self, first: char) -> String {
        let (mut word, mut next) = (String::new(), Some(first));
        while let Some(letter) = next {
            self.push(&mut word, letter);
            next = self
                .take(|next| !(next.is_ascii_whitespace() || next == ';' || (next == '{' && letter != '$')));
        }
        word
    }

    fn quoted(&mut self, quote: char) -> Result<String, Unreadable> {
        let (mut word, line) = (String::new(), self.line);
        loop {
            match self.take(|_| true) {
                None => return Err(self.error(format_args!("the quote of line {line} is not closed"))),
                Some(letter) if letter == quote => break,
                Some(letter) => self.push(&mut word, letter),
            }
        }
        match self.chars.peek().copied() {
            Some(next) if !(next.is_ascii_whitespace() || ";{)".contains(next)) => {
                Err(self.error(format_args!("unexpected {next:?} after a quote")))
            }
            _ => Ok(word),
        }
    }

    /// A backslash stays unless it is one of six escapes.
    fn push(&mut self, word: &mut String, letter: char) {
        match (letter == '\\').then(|| self.take(|_| true)).flatten() {
            None => word.push(letter),
            Some(same @ ('"' | '\'' | '\\')) => word.push(same),
            Some('t') => word.push('\t'),
            Some('r') => word.push('\r'),
            Some('n') => word.push('\n'),
            Some(other) => word.extend([letter, other]),
        }
    }
}
