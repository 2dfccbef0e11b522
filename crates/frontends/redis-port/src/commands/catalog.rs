//! `COMMAND` and every `HELP`, from the table of commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use redis_machine::args::{Keyword, is};
use redis_machine::{Error, Glob, Keys, Output, Result, Spec, excerpt, flag, table};

const FLAG_NAMES: [(u16, &str); 7] = [
    (flag::WRITE, "write"),
    (flag::READ, "readonly"),
    (flag::GROWS, "denyoom"),
    (flag::ADMIN, "admin"),
    (flag::NO_SCRIPT, "noscript"),
    (flag::BLOCKING, "blocking"),
    (flag::FAST, "fast"),
];

/// The subcommands of each command that has any.
static SUBCOMMANDS: LazyLock<BTreeMap<&str, Vec<&Spec>>> = LazyLock::new(|| {
    let mut by_command = BTreeMap::<_, Vec<_>>::new();
    for spec in table().specs() {
        if let Some((command, _)) = spec.name.split_once('|') {
            by_command.entry(command).or_default().push(spec);
        }
    }
    by_command
});

/// Each command's part of the reply, by [`Spec::index`], in RESP2 and RESP3. Some clients ask for all on every connection.
static DESCRIPTIONS: LazyLock<Vec<[Vec<u8>; 2]>> = LazyLock::new(|| {
    let encode = |spec, is_resp3| {
        let mut out = Output::new(is_resp3);
        describe(spec, &mut out);
        out.bytes
    };
    table().specs().iter().map(|spec| [encode(spec, false), encode(spec, true)]).collect()
});

fn commands() -> Vec<&'static Spec> {
    table().specs().iter().filter(|spec| !spec.name.contains('|')).collect()
}

fn subcommands(command: &str) -> &'static [&'static Spec] {
    SUBCOMMANDS.get(command).map_or(&[], Vec::as_slice)
}

pub(super) fn help(command: &str, out: &mut Output) {
    let names = subcommands(command).iter().map(|spec| spec.name[command.len() + 1..].to_uppercase());
    let title =
        format!("{} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:", command.to_uppercase());
    out.help(&[title].into_iter().chain(names).collect::<Vec<_>>());
}

pub(crate) fn run(subcommand: &str, args: &[&[u8]], out: &mut Output) -> Result {
    run_among(subcommand, args, |_| true, out)
}

/// The same for a port that serves only some commands.
pub(crate) fn run_among(
    subcommand: &str,
    args: &[&[u8]],
    is_served: fn(&Spec) -> bool,
    out: &mut Output,
) -> Result {
    let names = args.get(2..).unwrap_or_default();
    let served = |specs: Vec<&'static Spec>| Vec::from_iter(specs.into_iter().filter(|spec| is_served(spec)));
    let named = |name: &&[u8]| table().named(name).filter(|spec| is_served(spec));
    let selected = || match names {
        [] => served(commands()).into_iter().map(Some).collect(),
        _ => names.iter().take(table().specs().len()).map(named).collect::<Vec<_>>(),
    };
    match subcommand {
        "count" => out.count(served(commands()).len()),
        "list" => out.bulks(served(filtered(names)?).into_iter().map(|spec| spec.name.as_bytes())),
        "getkeys" => out.bulks(keys(names)?.into_iter()),
        _ => {
            let specs = selected();
            out.array(specs.len());
            for spec in specs {
                match spec {
                    Some(spec) => {
                        out.bytes.extend_from_slice(&DESCRIPTIONS[spec.index][usize::from(out.is_resp3)])
                    }
                    None => out.null(),
                }
            }
        }
    }
    Ok(())
}

/// `ACL CAT [category]`.
pub(super) fn list_categories(args: &[&[u8]], out: &mut Output) -> Result {
    let all: BTreeSet<_> = table().specs().iter().flat_map(Spec::categories).collect();
    match args {
        [] => out.bulks(all.into_iter().map(str::as_bytes)),
        [name] if all.iter().any(|category| is(name, category)) => {
            out.bulks(filtered(&[b"filterby", b"aclcat", name])?.into_iter().map(|spec| spec.name.as_bytes()))
        }
        [name] => return Err(Error::new(format_args!("Unknown category '{}'", excerpt(name)))),
        _ => return Err(Error::arity("acl|cat")),
    }
    Ok(())
}

fn filtered(filter: &[&[u8]]) -> Result<Vec<&'static Spec>> {
    let mut specs: Vec<_> = table().specs().iter().collect();
    match filter {
        [] => {}
        [word, kind, value] if is(word, "filterby") => match Keyword::new(kind).as_str() {
            "module" => specs.clear(),
            "aclcat" => specs.retain(|spec| spec.acl_categories().any(|category| is(value, category))),
            "pattern" => {
                let pattern = Glob::new(&value.to_ascii_lowercase())?;
                specs.retain(|spec| pattern.matches(spec.name.as_bytes()));
            }
            _ => return Err(Error::SYNTAX),
        },
        _ => return Err(Error::SYNTAX),
    }
    Ok(specs)
}

fn keys<'a>(args: &[&'a [u8]]) -> Result<Vec<&'a [u8]>> {
    let spec = table().identify(args).map_err(|_| Error::new("Invalid command specified"))?;
    if spec.keys == Keys::None {
        return Err(Error::new("The command has no key arguments"));
    }
    if !spec.accepts(args.len()) {
        return Err(Error::new("Invalid number of arguments specified for command"));
    }
    Ok(spec.keys_of(args).collect())
}

fn describe(spec: &Spec, out: &mut Output) {
    let (positions, has_movable_keys) = match spec.keys {
        Keys::None => ([0; 3], false),
        Keys::Range(first, last, step) => ([first as i64, last as i64, step as i64], false),
        Keys::Counted(_) | Keys::CountedPairs | Keys::Streams => ([0; 3], true),
        Keys::DestinationAndCounted | Keys::OptionalDestination(_) => ([1; 3], true),
    };
    let mut flags: Vec<_> =
        FLAG_NAMES.into_iter().filter(|(flag, _)| spec.has(*flag)).map(|(_, name)| name).collect();
    flags.extend((spec.group == "pubsub").then_some("pubsub"));
    flags.extend(has_movable_keys.then_some("movablekeys"));
    out.array(10);
    out.field(spec.name).integer(spec.arity.into());
    out.set(flags.len());
    flags.into_iter().for_each(|flag| out.status(flag));
    positions.into_iter().for_each(|position| out.integer(position));
    let (categories, subcommands) = (spec.acl_categories().collect::<Vec<_>>(), subcommands(spec.name));
    out.set(categories.len());
    categories.into_iter().for_each(|category| out.status(&format!("@{category}")));
    // No tips and no key specifications: clients then use the positions, or COMMAND GETKEYS.
    out.set(0);
    out.set(0);
    out.array(subcommands.len());
    subcommands.iter().for_each(|subcommand| describe(subcommand, out));
}
