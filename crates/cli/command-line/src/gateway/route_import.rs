//! `althing route import`: prints the routes for an nginx configuration, and names what they do not honour.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use gateway_proxy::route::BATCH_MAX;
use nginx_import::{Finding, Import, Options, Severity};
use serde_json::json;

use super::route::yaml_lines;
use super::route_file::FILE_BYTES_MAX;
use crate::failure::{Failure, Outcome};
use crate::output;

/// They apply to every configuration.
const DIFFERENCES: &str = "In every configuration, unlike nginx, the gateway:
  speaks HTTP/1.1 to backends, adds X-Request-Id, traceparent and Via, and passes on a backend's Server header;
  writes its own errors as JSON, and its redirects to the same site as relative URLs with one leading slash;
  refuses TRACE and malformed requests without their error_page, and without the variables of add_header;
  answers 400 to a path with . or .. segments, to one that a backend could mistake for another location's, to a raw \", < or >
    in a query, to a Host with an empty label or an unusual character, and to a repeated header that a rule or a map reads;
  answers 400 to a raw `, < or > in a path, to a URL that is not UTF-8, and to a header with a name or a value that HTTP forbids;
  drops a backend's header with such a name, makes a space of a control character in its value, and may reorder different headers;
  fails a response with a transfer coding other than chunked, or with a bare line feed at the end of a chunk's line;
  encodes again what it copies from the decoded path into a URL, line breaks included, and removes the headers that Connection names;
  follows a symbolic link out of a root only into --allow-paths, and takes request heads of up to 64 KiB;
  sends no request body on to the path of an error page or an X-Accel-Redirect;
  gives a request without a Host no $host if its server has no name of its own, and serves no file from a root with that $host;
  passes on no 103 response, and does not retry a request after its timeout.";

/// `althing route import`.
#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    /// nginx.conf, or a file that its http block includes
    file: PathBuf,
    /// Print the routes even if directives are refused; a location that such a directive may guard answers 501
    #[arg(long)]
    keep_going: bool,
    /// Bind the routes to the gateways with this name
    #[arg(long, value_name = "NAME", value_parser = gateway_proxy::route::check_name)]
    gateway: Option<String>,
    /// Where the relative paths of include, password files and certificates begin [default: the file's directory]
    #[arg(long, value_name = "DIR")]
    config_dir: Option<PathBuf>,
    /// Where the relative paths of root and alias begin
    #[arg(long, value_name = "DIR", default_value = "/usr/share/nginx")]
    prefix: PathBuf,
}

/// Needs no cluster.
///
/// # Errors
/// The file cannot be read, has no server, or has a directive that is refused.
pub(super) fn run(args: &ImportArgs, is_json: bool) -> Outcome {
    let absolute = |path: &Path| std::path::absolute(Path::new(".").join(path)).map_err(Failure::new);
    let config_dir = absolute(args.config_dir.as_deref().or(args.file.parent()).unwrap_or(Path::new(".")))?;
    let source =
        args.file.canonicalize().ok().filter(|path| path.is_file()).map(|path| path.display().to_string());
    let options =
        Options { config_dir, source, prefix: absolute(&args.prefix)?, gateway: args.gateway.clone() };
    let import = nginx_import::import(&args.file, &options).map_err(Failure::new)?;
    let refused = import.findings.iter().filter(|finding| finding.severity == Severity::Refused).count();
    let is_usable = !import.routes.is_empty() && (refused == 0 || args.keep_going);
    let printed = if is_json {
        let routes: Vec<_> = import.routes.iter().map(|(_, spec)| spec).filter(|_| is_usable).collect();
        output::json(&json!({ "routes": routes, "gateway_flags": import.flags, "findings": import.findings }))
    } else {
        eprintln!("{}", remarks(&import.findings).join("\n"));
        let text = routes_file(&import);
        if import.routes.len() > BATCH_MAX || text.len() as u64 > FILE_BYTES_MAX {
            eprintln!(
                "One `route apply` takes {BATCH_MAX} routes and {} MiB, and these {} routes exceed that. Import each site's file \
                 by itself, or split the list between two sites.",
                FILE_BYTES_MAX >> 20,
                import.routes.len()
            );
        }
        if is_usable { output::line(text) } else { Ok(()) }
    };
    match refused {
        _ if is_usable => printed,
        0 => {
            Err(Failure::new(format_args!("{} has no server block that takes requests", args.file.display())))
        }
        _ => Err(Failure::new(format_args!("directives that cannot be honoured: {refused}"))
            .next("change them, or add --keep-going")),
    }
}

/// The refusals come last, where they are seen.
fn remarks(findings: &[Finding]) -> Vec<String> {
    let of = |severity| findings.iter().filter(move |finding| finding.severity == severity);
    let line = |kind, it: &Finding| {
        format!("{}:{}: {kind}: {}: {}", it.file, it.line, it.directive.escape_debug(), it.reason)
    };
    let ignored: BTreeSet<_> = of(Severity::Ignored).map(|finding| finding.directive.as_str()).collect();
    let ignored = (!ignored.is_empty())
        .then(|| format!("Ignored, because they tune nginx itself: {}.", Vec::from_iter(ignored).join(", ")));
    let notes = of(Severity::Note).map(|finding| line("note", finding));
    [DIFFERENCES.to_owned()]
        .into_iter()
        .chain(ignored)
        .chain(notes)
        .chain(of(Severity::Refused).map(|finding| line("refused", finding)))
        .collect()
}

fn routes_file(import: &Import) -> String {
    let comment = |text: &str| format!("# {}", text.replace(char::is_control, " "));
    let is_plain = |flag: &str| flag.chars().all(|c| c.is_ascii_alphanumeric() || "-_=.,:/".contains(c));
    let quoted = |flag: &String| {
        if is_plain(flag) { flag.clone() } else { format!("'{}'", flag.replace('\'', "'\\''")) }
    };
    let command =
        format!("  althing gateway {}", import.flags.iter().map(quoted).collect::<Vec<_>>().join(" "));
    let mut lines = vec![
        comment("Apply this with `althing route apply`, and serve it with:"),
        comment(&command),
        "routes:".to_owned(),
    ];
    for (place, spec) in &import.routes {
        lines.extend([comment(place), format!("- {}", yaml_lines(spec).join("\n  "))]);
    }
    lines.join("\n")
}
