//! `server` blocks: what their routes share, and the names of those.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use gateway_routes::Spec;

use crate::draft::Draft;
use crate::hosts::{self, Assignment, PLACEHOLDER, Share};
use crate::listen::{Listeners, Socket};
use crate::scope::{Scope, named};
use crate::syntax::{Directive, walk};
use crate::{Needs, Options, location};

const NAME_PART_BYTES_MAX: usize = 36;

/// What all servers share.
pub(crate) struct Http<'a> {
    pub(crate) block: &'a [Directive],
    /// False for a file that a distribution's `nginx.conf` includes.
    pub(crate) is_whole: bool,
    pub(crate) options: &'a Options,
    pub(crate) needs: RefCell<Needs>,
    names: RefCell<BTreeSet<String>>,
}

/// A server on some of its sockets.
pub(crate) struct Server<'a> {
    pub(crate) http: &'a Http<'a>,
    pub(crate) directive: &'a Directive,
    pub(crate) scope: Scope<'a>,
    /// `$server_name`.
    pub(crate) name: String,
    pub(crate) share: Share,
    sockets: Vec<Socket>,
    /// The routes' field of that name.
    pub(crate) listeners: Vec<String>,
    /// Whether nginx sees its IPv4 clients as `::ffff:A.B.C.D`.
    pub(crate) has_mapped_clients: bool,
    /// The route of each `@name`.
    pub(crate) named_routes: BTreeMap<&'a str, String>,
    /// Its directives at any depth.
    descendants: Vec<&'a Directive>,
}

/// Returns the routes and the gateway's flags.
pub(crate) fn translate_all(
    block: &[Directive],
    is_whole: bool,
    options: &Options,
) -> (Vec<(String, Spec)>, Vec<String>) {
    let http = Http { block, is_whole, options, needs: RefCell::default(), names: RefCell::default() };
    let mut listeners = Listeners::default();
    let assignments = hosts::assign(&http, &mut listeners);
    let servers: Vec<_> =
        assignments.into_iter().map(|assignment| Server::new(&http, assignment, &listeners)).collect();
    let drafts: Vec<_> = servers.iter().flat_map(location::translate).collect();
    // Every refusal has to be known before a route is finished.
    let specs: Vec<_> = drafts.iter().map(Draft::check).collect();
    let routes = drafts.iter().zip(specs).filter_map(|(draft, spec)| draft.finish(spec)).collect();
    let name = options.gateway.iter().map(|name| format!("--name={name}"));
    (routes, name.chain(listeners.flags()).chain(http.needs.borrow().flags()).collect())
}

impl<'a> Server<'a> {
    fn new(http: &'a Http<'a>, assignment: Assignment<'a>, listeners: &Listeners) -> Server<'a> {
        let Assignment { server: directive, share, sockets } = assignment;
        let own_scope = || Scope::default().enter(http.block).enter(directive.children());
        let scope = if share.only_closes { Scope::default() } else { own_scope() };
        let name = named(directive.children(), "server_name")
            .next()
            .map_or("", |names| names.arg(0).trim_start_matches('.'));
        let name = name.to_ascii_lowercase();
        let mut server = Server {
            http,
            directive,
            scope,
            name,
            share,
            listeners: listeners.names(&sockets),
            has_mapped_clients: sockets.iter().any(|socket| listeners.mapping_ports.contains(&socket.port)),
            sockets,
            named_routes: BTreeMap::new(),
            descendants: Vec::new(),
        };
        walk(directive.children(), &mut |descendant| server.descendants.push(descendant));
        for label in named(directive.children(), "location")
            .map(|location| location.arg(0))
            .filter(|label| label.starts_with('@'))
        {
            let route = server.route_name(&format!("at{label}"));
            server.named_routes.insert(label, route);
        }
        server
    }

    pub(crate) fn everywhere(&self, name: &str) -> impl Iterator<Item = &'a Directive> {
        self.descendants
            .iter()
            .copied()
            .filter(move |directive| directive.is_usable && directive.name == name)
    }

    /// RefusalsStayClosed. The requests of a refused location could go to any other, since expressions match anywhere.
    pub(crate) fn is_closed(&self) -> bool {
        let is_refused_location =
            |directive: &&Directive| directive.name == "location" && directive.is_refused();
        self.share.is_closed || (!self.share.only_closes && self.descendants.iter().any(is_refused_location))
    }

    /// A new name, which stays the same when the configuration is imported again.
    pub(crate) fn route_name(&self, label: &str) -> String {
        let hosts = &self.share.hosts;
        let site = hosts.iter().find(|host| !["*", PLACEHOLDER].contains(&host.as_str()));
        let site = match site {
            _ if self.share.only_closes => format!("refused {}", self.share.lost_patterns()),
            Some(host) => host.clone(),
            None if hosts.iter().any(|host| host == "*") => "default".to_owned(),
            None => format!("host {PLACEHOLDER}"),
        };
        let family = if self.sockets[0].is_ipv6 { "ipv6" } else { "" };
        let owners = self.http.options.gateway.iter().chain([&site]).map(|owner| distinct_slug(owner));
        let parts = owners.chain([self.sockets[0].port.to_string(), family.to_owned(), slug(label)]);
        let name = parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("-");
        let mut candidates =
            std::iter::once(name.clone()).chain((2_u32..).map(|number| format!("{name}-{number}")));
        candidates
            .find(|candidate| self.http.names.borrow_mut().insert(candidate.clone()))
            .unwrap_or_default()
    }
}

/// Differs for different texts, such as `a.test` and `*.a.test`, since their routes may come from separate imports.
fn distinct_slug(text: &str) -> String {
    let mut slug = slug(text);
    if slug != text {
        // FNV-1a.
        let hash = text
            .bytes()
            .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        slug.truncate(NAME_PART_BYTES_MAX - 9);
        slug = format!("{slug}-{hash:08x}").trim_start_matches('-').to_owned();
    }
    slug
}

fn slug(text: &str) -> String {
    let words =
        text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '.')).map(|word| word.trim_matches('.'));
    let mut slug = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    slug.truncate(NAME_PART_BYTES_MAX);
    slug
}
