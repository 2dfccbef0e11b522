//! Names the scripts of a traced request. A span gets no keys or arguments, since whoever reads traces may have no right to them.

use redis_machine::args::is;
use redis_machine::{Commands, excerpt};
use sha1::{Digest, Sha1};

/// A batch is timed as a whole, so any of its scripts may be the slow one. So many of them are named.
const NAMES_MAX: usize = 4;

/// The SHA of the script that a command runs, or the name of its function.
pub(crate) fn of_command(args: &[&[u8]]) -> Option<String> {
    let [command, script, ..] = args else { return None };
    let is_any = |names: &[&str]| names.iter().any(|name| is(command, name));
    if is_any(&["eval", "eval_ro"]) {
        Some(Sha1::digest(script).iter().map(|byte| format!("{byte:02x}")).collect())
    } else if is_any(&["evalsha", "evalsha_ro"]) {
        Some(excerpt(script).to_ascii_lowercase())
    } else if is_any(&["fcall", "fcall_ro"]) {
        Some(excerpt(script).into_owned())
    } else {
        None
    }
}

/// The different scripts and functions of a batch, if it has any.
pub(crate) fn of_batch(commands: &Commands) -> Option<String> {
    let mut cursor = commands.cursor();
    if !cursor.has_script() {
        return None;
    }
    let (mut args, mut names) = (Vec::new(), Vec::new());
    while names.len() < NAMES_MAX && cursor.read(&mut args) {
        if let Some(name) = of_command(&args).filter(|name| !names.contains(name)) {
            names.push(name);
        }
    }
    Some(names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_named_by_its_sha_and_a_function_by_its_name() {
        const SHA: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
        let names = |lines: &[&str]| {
            let mut commands = Commands::default();
            lines.iter().for_each(|line| commands.push(&Vec::from_iter(line.split(',').map(str::as_bytes))));
            of_batch(&commands)
        };
        let by_sha = format!("evalsha,{},1,secret", SHA.to_uppercase());
        assert_eq!(
            names(&["GET,a", "EVAL,return 1,0", &by_sha, "FCALL,Rank,0"]),
            Some(format!("{SHA}, Rank"))
        );
        assert_eq!(names(&["GET,eval"]), None);
    }
}
