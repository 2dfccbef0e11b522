//! `location` blocks: one route for each, and for what nginx does without one.

use crate::draft::Draft;
use crate::scope::{Scope, named};
use crate::server::Server;
use crate::syntax::Directive;
use crate::{lengths, pattern};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Prefix,
    FinalPrefix,
    Exact,
    Regex { ignores_case: bool },
    Named,
}

#[derive(Clone)]
pub(crate) struct Location<'a> {
    pub(crate) directive: &'a Directive,
    pub(crate) kind: Kind,
    pub(crate) text: &'a str,
    pub(crate) scope: Scope<'a>,
    /// The prefix that the scope's `alias` replaces.
    pub(crate) aliased: &'a str,
}

struct Tree<'a> {
    server: &'a Server<'a>,
    drafts: Vec<Draft<'a>>,
    /// The prefixes and exact paths so far.
    paths: Vec<Location<'a>>,
}

pub(crate) fn translate<'a>(server: &'a Server<'a>) -> Vec<Draft<'a>> {
    let whole = Location {
        directive: server.directive,
        kind: Kind::Prefix,
        text: "/",
        scope: server.scope.clone(),
        aliased: "",
    };
    let mut tree = Tree { server, drafts: Vec::new(), paths: Vec::new() };
    let mut first = Draft::new(server, &whole, server.route_name("rules"));
    first.place("match", "first");
    first.close_lost_names();
    if server.share.only_closes {
        return vec![first];
    }
    let always_returns = first.add_server_rules();
    if first.has_rules() {
        first.add_response_fields(true);
        tree.drafts.push(first);
    }
    let top = children(&whole);
    for (order, location) in top.iter().enumerate() {
        match location.kind {
            Kind::Regex { .. } => tree.add_regex(location, None, order),
            Kind::Named => {
                let mut draft = Draft::new(server, location, server.named_routes[location.text].clone());
                draft.place("match", "none");
                draft.place("location_name", &location.text[1..]);
                tree.add(draft, location);
            }
            _ => tree.add_path(location, &top, location.kind == Kind::FinalPrefix, &[]),
        }
    }
    let is_reached = !always_returns || server.scope.one("error_page").is_some();
    if is_reached && !top.iter().any(|location| location.is_prefix() && matches!(location.text, "/" | "")) {
        let mut draft = Draft::new(server, &whole, server.route_name("root"));
        draft.add_content(&[server.directive.children()]);
        tree.drafts.push(draft);
    }
    tree.add_slash_redirects();
    lengths::check(&tree.drafts);
    tree.drafts
}

fn children<'a>(parent: &Location<'a>) -> Vec<Location<'a>> {
    let read = |directive: &'a Directive| {
        let (kind, text) = directive.accept(parse(directive))?;
        let aliased =
            if named(directive.children(), "alias").next().is_some() { text } else { parent.aliased };
        Some(Location { directive, kind, text, scope: parent.scope.enter(directive.children()), aliased })
    };
    named(parent.directive.children(), "location").filter_map(read).collect()
}

fn parse(location: &Directive) -> Result<(Kind, &str), String> {
    let modifiers = [
        ("=", Kind::Exact),
        ("^~", Kind::FinalPrefix),
        ("~*", Kind::Regex { ignores_case: true }),
        ("~", Kind::Regex { ignores_case: false }),
    ];
    let first = location.arg(0);
    let modified =
        modifiers.into_iter().find_map(|(modifier, kind)| Some((kind, first.strip_prefix(modifier)?)));
    match (modified, location.args.get(1)) {
        (Some((kind, "")), Some(text)) => Ok((kind, text)),
        (_, Some(_)) => Err(format!("{first} is not one of =, ^~, ~, ~*")),
        (Some(joined), None) => Ok(joined),
        (None, None) => Ok((if first.starts_with('@') { Kind::Named } else { Kind::Prefix }, first)),
    }
}

impl Location<'_> {
    pub(crate) fn is_prefix(&self) -> bool {
        matches!(self.kind, Kind::Prefix | Kind::FinalPrefix)
    }

    pub(crate) fn is_regex(&self) -> bool {
        matches!(self.kind, Kind::Regex { .. })
    }
}

impl<'a> Tree<'a> {
    fn add(&mut self, mut draft: Draft<'a>, location: &Location<'a>) {
        if !location.is_prefix() {
            named(location.directive.children(), "location")
                .for_each(|inner| inner.refuse("is supported only inside a prefix location"));
        }
        self.drafts.extend(draft.add_location());
        self.drafts.push(draft);
    }

    /// nginx tries the expressions in a prefix's own block, and then `outer`, which are those of the blocks around it.
    /// `rivals` are the locations beside it and beside those blocks.
    fn add_path(
        &mut self,
        location: &Location<'a>,
        rivals: &[Location<'a>],
        is_final: bool,
        outer: &[Location<'a>],
    ) {
        let is_exact = location.kind == Kind::Exact;
        if self
            .paths
            .iter()
            .any(|earlier| earlier.text == location.text && (earlier.kind == Kind::Exact) == is_exact)
        {
            return location.directive.refuse("an earlier location has the same path");
        }
        self.paths.push(location.clone());
        let mut draft = Draft::new(
            self.server,
            location,
            self.server.route_name(if location.text == "/" { "root" } else { location.text }),
        );
        draft.place("path", encode(location.text));
        if is_exact || is_final {
            draft.place("match", if is_exact { "exact" } else { "final-prefix" });
        }
        self.add(draft, location);
        if is_exact {
            return;
        }
        let (regexes, paths): (Vec<_>, Vec<_>) = children(location).into_iter().partition(Location::is_regex);
        let all_regexes = [&regexes[..], outer].concat();
        for (order, regex) in all_regexes.iter().enumerate() {
            self.add_regex(regex, Some(location.text), order);
        }
        for inner in &paths {
            let hides = |rival: &Location<'_>| {
                rival.is_prefix()
                    && rival.text.len() > location.text.len()
                    && inner.text.starts_with(rival.text)
            };
            if inner.kind == Kind::Named || !inner.text.starts_with(location.text) || rivals.iter().any(hides)
            {
                inner.directive.refuse("no request reaches it inside this location");
            } else {
                let outer = if inner.kind == Kind::FinalPrefix { outer } else { &all_regexes };
                let others = rivals
                    .iter()
                    .chain(&paths)
                    .filter(|rival| !std::ptr::eq(rival.directive, inner.directive));
                self.add_path(inner, &others.cloned().collect::<Vec<_>>(), is_final, outer);
            }
        }
    }

    fn add_regex(&mut self, location: &Location<'a>, prefix: Option<&str>, order: usize) {
        let regex = pattern::translate(location.text, location.kind == Kind::Regex { ignores_case: true });
        let Some(regex) = location.directive.accept(regex) else { return };
        let mut draft =
            Draft::new(self.server, location, self.server.route_name(&format!("re {}", location.text)));
        if let Some(prefix) = prefix {
            draft.place("path", encode(prefix));
        }
        draft.place("regex", regex);
        draft.place("order", order);
        // nginx never reaches the second of two equal expressions.
        if !self.drafts.iter().any(|earlier| earlier.matches_as(&draft)) {
            self.add(draft, location);
        }
    }

    /// nginx redirects `/app` to a proxied location `/app/`.
    fn add_slash_redirects(&mut self) {
        let mut redirected = Vec::new();
        for location in &self.paths {
            let is_proxied = ["proxy_pass", "grpc_pass"]
                .iter()
                .any(|name| named(location.directive.children(), name).next().is_some());
            let Some(path) = location.text.strip_suffix('/').filter(|path| is_proxied && !path.is_empty())
            else {
                continue;
            };
            if self.paths.iter().any(|other| other.text == path) || redirected.contains(&path) {
                continue;
            }
            redirected.push(path);
            let mut draft =
                Draft::new(self.server, location, self.server.route_name(&format!("{path} slash")));
            draft.place("path", encode(path));
            draft.place("match", "exact");
            draft.add_rule(
                &["return", "301", &format!("{}$is_args$args", encode(location.text).replace('$', "$$"))],
                location.directive,
            );
            draft.add_visibility();
            draft.add_response_fields(false);
            self.drafts.push(draft);
        }
    }
}

/// nginx's locations are decoded paths, and a route's are encoded.
pub(crate) fn encode(path: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_graphic() && !b"%?#*".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    path.bytes().map(encoded).collect()
}
