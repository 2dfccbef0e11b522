//! `althing init` and `althing deploy`: the files of a secured cluster, and their installation on its machines.
//!
//! ```text
//!   cluster.yaml (the members) ─┐      ┌─▶ NAME/althing.yaml   a member's /etc/althing.yaml
//!   member.yaml (the settings) ─┼──────┼─▶ NAME/althing/       its /etc/althing
//!   the CAs, keys and password ─┘      └─▶ admin.env, deploy   for the administrator
//! ```
//!
//! Every run of `init` brings the right side up to date with the left, and creates what a new cluster lacks. So an interrupted run can be repeated.
//!
//! Invariants:
//! - `KeysStay`: no key is overwritten or deleted, and one that a cluster has lost is not replaced by a new one.
//! - `CheckedFirst`: nothing is written for members or settings that are refused.
//! - `Verified`: a certificate is written only after a TLS handshake with it has succeeded.
//!
//! `init` contacts no member; [`deploy`] does.

mod admin_env;
mod args;
mod authority;
mod bundle;
mod certificate;
pub mod deploy;
mod files;
mod roster;
mod secrets;
mod settings;
mod template;

use std::collections::BTreeMap;
use std::path::Path;

use report::escape::shell_word;
use report::failure::{Failure, Outcome};
use report::output;

pub use args::InitArgs;
use authority::{Authority, Purpose};
use bundle::Versions;
use certificate::{Identity, Issued};
use files::{Access, Directory};
use roster::{Member, Roster};
use settings::Settings;
use template::Template;

const DEPLOY: &str = "deploy";
/// The line by which the script of release 0.5 copies the files.
const UNCHECKED_COPY: &str = r#"scp -q -r "$member/althing.yaml""#;
/// The new CA for clients alone, because Java's `keytool` imports only the first certificate of a file.
const NEW_CA: &str = "new-ca.pem";
/// In a member's directory, which becomes its `/etc`.
const CONFIGURATION: &str = "althing.yaml";
const CREDENTIALS: &str = "althing";

/// Brings the directory up to date, and prints what has changed.
///
/// # Errors
/// A member or a setting is refused, a file cannot be read or written, or a certificate has to be signed elsewhere.
pub fn run(args: &InitArgs) -> Outcome {
    let mut top = Directory::at(args.dir.clone());
    let stored = Roster::read(&top)?;
    let is_new = stored.is_none();
    let roster = Roster::next(stored, &args.members, args.add.as_ref())?.with_cert_names(&args.cert_name);
    let mut template = Template::read(&top, is_new)?.with_services(&args.services).with_settings(&args.set);
    if let Some(added) = &args.add {
        template = template.admitting(added, &roster)?;
    }
    let configurations = template.configurations(&roster)?;
    let environment = admin_env::text(top.path(), &template, &roster)?;

    let has_created_key = secrets::prepare(&mut top, is_new)?;
    let mut prepare = |purpose| prepare_authority(&mut top, purpose, args, &roster, &template, is_new);
    let (clients, peers) = (prepare(Purpose::Clients)?, prepare(Purpose::Peers)?);
    if peers.admits_others(&clients) && !template.restricts_peers(&roster.members()[0])? {
        return Err(Failure::new(
            "peer-ca.pem has a CA that also vouches for others, who could then pose as members",
        )
        .next("keep only a CA that signs for nothing but the members there, without those above it; or name the members with --set peer-cert-allowed-cn=NAMES"));
    }
    let authorities = [clients, peers];
    name_removals(&top, &roster, &configurations)?;
    template.write(&mut top)?;
    roster.write(&mut top)?;
    top.update(admin_env::FILE, &environment, Access::Private)?;
    let script =
        top.create_if_missing(DEPLOY, Access::Executable, || Ok(include_str!("deploy.sh").to_owned()))?;
    if script.contains(UNCHECKED_COPY) {
        output::warning(
            "./deploy overwrites the machines' files unread: use `althing deploy`, or delete the script to get a new one",
        );
    }
    if has_created_key {
        let key = top.file(secrets::DATA_KEY);
        output::line(format_args!(
            "keep a copy of {}: without it, no data or backup can be read",
            shown(&key)
        ))?;
    }

    let mut requests = Vec::new();
    for (member, configuration) in roster.members().iter().zip(&configurations) {
        requests.extend(write_member(
            &mut top,
            member,
            configuration,
            &authorities,
            &template,
            &roster,
            args.renew,
        )?);
    }
    if !requests.is_empty() {
        return Err(Failure::new(format_args!(
            "your CA has to sign these requests:\n  {}",
            requests.join("\n  ")
        ))
        .next("save each certificate, followed by any intermediate ones, and run `althing init` again"));
    }
    Ok(())
}

/// Warns of each setting and port that the members' present files have, and their new `configurations` lack.
fn name_removals(top: &Directory, roster: &Roster, configurations: &[String]) -> Result<(), Failure> {
    let mut removals: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (member, configuration) in roster.members().iter().zip(configurations) {
        let present = top.below(&member.name).read(CONFIGURATION)?.unwrap_or_default();
        let [present, next] = [&present, configuration].map(|text| Settings::parse(text).unwrap_or_default());
        for setting in present.removed_by(&next) {
            removals.entry(setting).or_default().push(&member.name);
        }
    }
    for (setting, names) in removals {
        output::warning(format_args!("removed from {}: {setting}", names.join(", ")));
    }
    Ok(())
}

fn prepare_authority(
    top: &mut Directory,
    purpose: Purpose,
    args: &InitArgs,
    roster: &Roster,
    template: &Template,
    is_new: bool,
) -> Result<Authority, Failure> {
    let mut authority = Authority::open(top, purpose, is_new)?;
    if args.new_ca.contains(&purpose) && authority.has_successor(top)? {
        output::line(format_args!("{}: has a new CA already", purpose.certificate_file()))?;
    } else if args.new_ca.contains(&purpose) {
        authority = authority.add_successor(top)?;
        output::line(format_args!("{}: added a new CA", purpose.certificate_file()))?;
    }
    if purpose == Purpose::Clients
        && args.new_ca.contains(&purpose)
        && let Some(pem) = authority.signing_certificate()
    {
        top.update(NEW_CA, pem, Access::Public)?;
    }
    if args.drop_old_ca.contains(&purpose) {
        authority = authority.without_predecessors()?;
        for member in roster.members() {
            let credentials = top.below(&member.name).below(CREDENTIALS);
            let hosts = template.certified_hosts(roster, member, purpose)?;
            Identity { member, authority: &authority, hosts }.verify(&credentials).map_err(|failure| {
                Failure::new(format_args!("{} still needs the old CA: {}", member.name, failure.what()))
                    .next("run `althing init --renew`, and deploy every member")
            })?;
        }
        top.update(purpose.certificate_file(), &authority.trusted(), Access::Public)?;
        output::line(format_args!("{}: only the new CA is left", purpose.certificate_file()))?;
    }
    Ok(authority)
}

/// Returns a line for each certificate that has to be signed elsewhere.
fn write_member(
    top: &mut Directory,
    member: &Member,
    configuration: &str,
    authorities: &[Authority],
    template: &Template,
    roster: &Roster,
    renews: bool,
) -> Result<Vec<String>, Failure> {
    let mut etc = top.below(&member.name);
    let mut credentials = etc.below(CREDENTIALS);
    let is_new = !etc.path().exists();
    // The files may be from an earlier release, or edited, and have been copied to the machine.
    Versions::record(&etc)?;
    secrets::copy(top, &mut credentials)?;
    let mut requests = Vec::new();
    for authority in authorities {
        credentials.update(authority.purpose.certificate_file(), &authority.trusted(), Access::Public)?;
        let hosts = template.certified_hosts(roster, member, authority.purpose)?;
        match (Identity { member, authority, hosts }).prepare(&mut credentials, renews)? {
            Issued::Valid => {}
            Issued::Requested { request, certificate, why } => {
                let file = format!("{}-{}.csr", member.name, authority.purpose.identity());
                top.update(&file, &request, Access::Public)?;
                requests.push(format!("{}, for {} ({why})", shown(&top.file(&file)), shown(&certificate)));
            }
        }
    }
    etc.update(CONFIGURATION, configuration, Access::Public)?;
    Versions::record(&etc)?;
    let changed = [etc.written(), credentials.written()].concat();
    let state = match (is_new, changed.is_empty()) {
        (true, _) => "created".to_owned(),
        (false, true) => "unchanged".to_owned(),
        (false, false) => format!("changed {}", changed.join(", ")),
    };
    output::line(format_args!("{}: {state}", member.name))?;
    Ok(requests)
}

/// A path as the user would type it.
fn shown(path: &Path) -> String {
    shell_word(path.strip_prefix(".").unwrap_or(path).display())
}
