//! `INFO`. Connections and commands are this member's; the data is the keyspace's.
//!
//! It has every name that Redis has. `sections` writes the fields that have a value, and `constants.txt` lists the others.
//!
//! **Invariant:** no field visits the clients or their keys. Some clients send `INFO` on every connection.

mod sections;

use std::fmt::{Display, Write};
use std::sync::LazyLock;

use redis_machine::Output;
use redis_machine::args::is;

use super::data_figures::DataFigures;
use crate::followers::report::Report;
use crate::hub::Hub;
use crate::session::Session;

/// The usual sections fit into this.
const USUAL_BYTES: usize = 8 << 10;

struct Page<'a> {
    hub: &'a Hub,
    session: &'a Session,
    data: &'a DataFigures,
    replication: &'a Report,
    text: String,
}

struct Section {
    title: &'static str,
    write: fn(&mut Page<'_>),
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    /// It needs the figures of the shards.
    Data,
    /// It needs the followers' report.
    Followers,
    /// It is not among the default sections.
    OnRequest,
}

const SERVER: Section = Section { title: "Server", write: sections::server, kind: Kind::Plain };

const SECTIONS: [Section; 13] = [
    SERVER,
    Section { title: "Clients", write: sections::clients, kind: Kind::Data },
    Section { title: "Memory", write: sections::memory, kind: Kind::Data },
    Section { title: "Persistence", write: sections::persistence, kind: Kind::Data },
    Section { title: "Stats", write: sections::stats, kind: Kind::Data },
    Section { title: "Replication", write: sections::replication, kind: Kind::Followers },
    Section { title: "CPU", write: sections::cpu, kind: Kind::Plain },
    Section { title: "Modules", write: |_| {}, kind: Kind::Plain },
    Section { title: "Commandstats", write: sections::commandstats, kind: Kind::OnRequest },
    Section { title: "Errorstats", write: sections::errorstats, kind: Kind::Plain },
    Section { title: "Latencystats", write: sections::latencystats, kind: Kind::OnRequest },
    Section { title: "Cluster", write: sections::cluster, kind: Kind::Plain },
    Section { title: "Keyspace", write: sections::keyspace, kind: Kind::Data },
];

/// That port may be open to clients who must learn nothing of the data.
const SENTINEL_SECTIONS: [Section; 3] = [
    SERVER,
    Section { title: "Clients", write: sections::clients, kind: Kind::Plain },
    Section { title: "Sentinel", write: sections::sentinel, kind: Kind::Plain },
];

/// For each title, its lines in `constants.txt`, as they are sent.
static CONSTANTS: LazyLock<Vec<(&str, String)>> = LazyLock::new(|| {
    let mut sections = Vec::new();
    for line in
        include_str!("constants.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        match line.strip_prefix('[') {
            Some(title) => sections.push((title.trim_end_matches(']'), String::new())),
            None => sections.last_mut().expect("the file begins with a title").1.extend([line, "\r\n"]),
        }
    }
    sections
});

pub(super) async fn info(session: &Session, requested: &[&[u8]], out: &mut Output) {
    let Session { hub, shards, .. } = session;
    let is_requested = |name: &str| requested.iter().any(|word| is(word, name));
    let is_chosen = |section: &&Section| {
        let is_default = section.kind != Kind::OnRequest && (requested.is_empty() || is_requested("default"));
        is_default || [section.title, "all", "everything"].into_iter().any(is_requested)
    };
    let offered = if session.sentinel.is_some() { &SENTINEL_SECTIONS[..] } else { &SECTIONS };
    let chosen = Vec::from_iter(offered.iter().filter(is_chosen));
    let needs = |kind| chosen.iter().any(|section| section.kind == kind);
    let data =
        if needs(Kind::Data) { DataFigures::gather(hub, shards).await } else { DataFigures::default() };
    let replication =
        if needs(Kind::Followers) { Box::pin(Report::of(hub, shards)).await } else { Report::default() };
    let text = String::with_capacity(USUAL_BYTES);
    let mut page = Page { hub, session, data: &data, replication: &replication, text };
    for Section { title, write, .. } in chosen {
        page.text.extend([if page.text.is_empty() { "# " } else { "\r\n# " }, *title, "\r\n"]);
        write(&mut page);
        page.text.extend(CONSTANTS.iter().find(|(of, _)| of == title).map(|(_, lines)| lines.as_str()));
    }
    out.verbatim(&page.text);
}

impl Page<'_> {
    fn add(&mut self, name: &str, value: impl Display) {
        self.add_line(name, "", &value);
    }

    fn add_ratio(&mut self, name: &str, ratio: f64) {
        self.add(name, format_args!("{ratio:.2}"));
    }

    /// Adds `name` and `name_human`.
    fn add_size(&mut self, name: &str, bytes: u64) {
        self.add(name, bytes);
        match bytes.checked_ilog(1024).unwrap_or(0).min(4) {
            0 => self.add_line(name, "_human", &format_args!("{bytes}B")),
            power => {
                let (amount, unit) =
                    (bytes as f64 / 1024_u64.pow(power) as f64, &"BKMGT"[power as usize..][..1]);
                self.add_line(name, "_human", &format_args!("{amount:.2}{unit}"));
            }
        }
    }

    fn add_line(&mut self, name: &str, suffix: &str, value: &dyn Display) {
        self.text.extend([name, suffix, ":"]);
        write!(self.text, "{value}\r\n").expect("a string takes any text");
    }
}
