//! Who may use a location: addresses, methods, passwords and `auth_request`.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};

use gateway_routes::HASH_SCHEMES;
use ipnet::{IpNet, Ipv4Net};
use report::input;

use crate::Severity;
use crate::draft::Draft;
use crate::syntax::Directive;
use crate::variables::ASKED_BY;

const MAPPED_PREFIX_BITS: u8 = 96;
const PASSWORDS_BYTES_MAX: u64 = 16 << 20;
/// The length of a hash of the traditional, DES-based `crypt`.
const DES_HASH_BYTES: usize = 13;

impl<'a> Draft<'a> {
    /// What holds for a whole server: which headers count, and who the client is.
    pub(crate) fn add_request_reading(&mut self) {
        let scope = &self.server.scope;
        if let Some(underscores) = scope.switched("underscores_in_headers", true) {
            self.add("drop_underscores", false, underscores);
        }
        for proxy in scope.all("set_real_ip_from").into_iter().filter(|proxy| proxy.arg(0) != "unix:") {
            self.add("real_ip_from", proxy.arg(0), proxy);
        }
        if !self.has("real_ip_from") {
            return;
        }
        match scope.one("real_ip_header") {
            Some(header) if header.arg(0) == "proxy_protocol" => {
                header
                    .refuse("remove this and set_real_ip_from, and start the gateway with --proxy-protocol");
            }
            Some(header) => self.add("real_ip_header", header.arg(0), header),
            None => {}
        }
        if let Some(recursive) = scope.switched("real_ip_recursive", true) {
            self.add("real_ip_recursive", true, recursive);
        }
    }

    pub(crate) fn add_visibility(&mut self) {
        if let Some(internal) = self.location.scope.one("internal") {
            self.add("internal", true, internal);
        }
        if let Some(limit) = self.location.scope.one("client_max_body_size") {
            self.add("max_body", limit.arg(0), limit);
        }
    }

    pub(crate) fn add_access(&mut self) {
        let scope = self.location.scope.clone();
        self.add_addresses(&scope.all_of(&["allow", "deny"]));
        if let (Some(realm), Some(file)) = (scope.unless_off("auth_basic"), scope.one("auth_basic_user_file"))
        {
            let path = self.fixed(file).map(|name| self.allow_file(&name));
            path.iter().for_each(|path| check_hashes(path, file));
            self.try_add("basic_auth_file", path, file);
            self.try_add("basic_auth_realm", self.fixed(realm), realm);
        }
        if let Some(request) = scope.unless_off("auth_request") {
            self.try_add("auth_path", self.fixed(request), request);
            let places: Vec<_> = scope.all("auth_request_set").into_iter().map(Directive::place).collect();
            if !places.is_empty() {
                self.add_rule(&["set", ASKED_BY, &places.join(" ").replace('$', "$$")], request);
            }
        }
    }

    /// The first argument, which may have no variable.
    pub(crate) fn fixed(&self, directive: &Directive) -> Result<String, String> {
        Some(self.fold_constants(directive.arg(0))?)
            .filter(|text| !text.contains('$'))
            .ok_or_else(|| "variables are not supported here".to_owned())
    }

    /// Lets the gateway read a file that the configuration names, and returns its path.
    pub(crate) fn allow_file(&self, name: &str) -> String {
        let path = self.server.http.options.config_dir.join(name);
        self.server.http.needs.borrow_mut().directories.insert(path.clone());
        path.display().to_string()
    }

    /// nginx checks the method after the rules, which a rule cannot do.
    pub(crate) fn add_method_limit(&mut self, has_rules: bool) {
        let Some(limit) = self.own("limit_except").next() else { return };
        let denies_all = matches!(limit.children(), [only] if only.name == "deny" && only.arg(0) == "all");
        if has_rules || !denies_all {
            return limit.refuse(
                "is supported only with `deny all` in it, in a location without rewrite, return, set or if",
            );
        }
        let mut methods: Vec<_> =
            limit.args.iter().map(|method| regex::escape(&method.to_ascii_uppercase())).collect();
        if methods.iter().any(|method| method == "GET") {
            methods.push("HEAD".to_owned());
        }
        self.add_rule(
            &["if", "$request_method", "!~", &format!("^(?:{})$", methods.join("|")), "return", "403"],
            limit,
        );
    }

    /// In nginx the first matching line decides. In a route `deny` always wins, and `allow` denies the rest.
    fn add_addresses(&mut self, lines: &[&'a Directive]) {
        let (mut ranges, mut denies_rest) = (Vec::<(bool, IpNet, &Directive)>::new(), None);
        for line in lines.iter().copied().filter(|line| line.arg(0) != "unix:") {
            let (allows, text) = (line.name == "allow", line.arg(0));
            if text == "all" {
                denies_rest = if allows { None } else { Some(line) };
                break;
            }
            let range = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
            let range = line.accept(range.map_err(|_| format!("{text} is not an address or a CIDR range")));
            let reached = range.filter(|range| !ranges.iter().any(|(_, earlier, _)| earlier.contains(range)));
            ranges.extend(reached.map(|range| (allows, range, line)));
        }
        // nginx judges a mapped address by the lines for IPv6 if there is none for IPv4.
        if self.server.has_mapped_clients && lines.iter().all(|line| line.arg(0).contains(':')) {
            let mapped =
                ranges.iter().filter_map(|(allows, range, line)| Some((*allows, unmapped(range)?, *line)));
            ranges.extend(mapped.collect::<Vec<_>>());
        }
        for (allows, range, line) in &ranges {
            let mut allowed = ranges.iter().filter(|(allows, ..)| *allows).map(|(_, range, _)| range);
            if *allows && denies_rest.is_some() {
                self.add("allow", range.to_string(), line);
            } else if !allows && (denies_rest.is_none() || allowed.clone().any(|wider| wider.contains(range)))
            {
                match allowed.find(|narrower| range.contains(*narrower)) {
                    Some(narrower) => line.refuse(format_args!(
                        "{narrower} is allowed inside it, but in a route deny wins over allow"
                    )),
                    None => self.add("deny", range.to_string(), line),
                }
            }
        }
        if let Some(line) = denies_rest.filter(|_| !self.has("allow")) {
            self.add("deny", vec!["0.0.0.0/0", "::/0"], line);
        }
    }
}

/// The IPv4 addresses whose mapped forms are in an IPv6 range.
fn unmapped(range: &IpNet) -> Option<IpNet> {
    let IpNet::V6(range) = range else { return None };
    match range.prefix_len().checked_sub(MAPPED_PREFIX_BITS) {
        Some(length) => Ipv4Net::new(range.network().to_ipv4_mapped()?, length).ok().map(IpNet::V4),
        None => range.contains(&Ipv4Addr::UNSPECIFIED.to_ipv6_mapped()).then(IpNet::default),
    }
}

/// Names the users whom the gateway would lock out. The login itself holds, so it closes no route.
fn check_hashes(path: &str, directive: &Directive) {
    let read =
        File::open(path).map_err(Into::into).and_then(|file| input::read_bytes(file, PASSWORDS_BYTES_MAX));
    let bytes = match read {
        Ok(bytes) => bytes,
        Err(error) => {
            let reason = format_args!(
                "cannot check {path} for DES and yescrypt hashes, which the gateway does not accept: {error}"
            );
            return directive.remark(Severity::Note, reason);
        }
    };
    let is_foreign = |hash: &str| {
        let is_des = hash.len() >= DES_HASH_BYTES
            && hash.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./_".contains(&byte));
        (is_des || hash.starts_with('$')) && !HASH_SCHEMES.iter().any(|scheme| hash.starts_with(scheme))
    };
    let text = String::from_utf8_lossy(&bytes);
    let lines = text
        .split(['\n', '\r'])
        .map(|line| line.trim_start_matches('\u{feff}').trim())
        .filter(|line| !line.starts_with('#'));
    let has_spaces = |line: &str| line.contains(':') && line.trim() != line && !line.trim().starts_with('#');
    if text.split(['\n', '\r']).any(has_spaces) {
        let reason = format_args!(
            "the gateway ignores the spaces around a line of {path}, and nginx does not: remove them"
        );
        directive.remark(Severity::Note, reason);
    }
    let entries = lines.filter_map(|line| line.split_once(':'));
    let users: Vec<_> = entries
        .filter(|(_, rest)| rest.split(':').next().is_some_and(is_foreign))
        .map(|(user, _)| user)
        .collect();
    if let [first, others @ ..] = &users[..] {
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        directive.remark(
            Severity::Refused,
            format_args!("the gateway accepts no DES or yescrypt hash, as of the user {first:?}{more}: make new ones with htpasswd -B"),
        );
    }
}
