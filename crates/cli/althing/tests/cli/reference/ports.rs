//! `ports.md`, from the built-in services and the flags that open a port.

use super::{Page, code, prose, table};

#[test]
fn the_page_is_current() {
    let services = dev_cluster::BUILT_IN
        .iter()
        .map(|it| [code([it.name]), it.dev_port.to_string(), it.protocol.to_owned()]);
    let root = command_line::command();
    let mut listeners = Vec::new();
    for name in ["serve", "agent", "gateway", "proxy", "dev", "lab"] {
        for flag in root.find_subcommand(name).unwrap().get_arguments().filter(|flag| !flag.is_hide_set()) {
            let long = flag.get_long().unwrap_or_default();
            if long.starts_with("listen")
                || ["port", "base-port", "admin", "tcp", "gateway-tcp"].contains(&long)
            {
                let help = flag.get_help().unwrap().to_string();
                let mut help = help.split(" [env:").next().unwrap().to_owned();
                help.extend(
                    flag.get_default_values().iter().map(|value| format!(" [default: {}]", value.display())),
                );
                listeners.push([format!("`{name} --{long}`"), prose(help)]);
            }
        }
    }
    Page::read("ports.md").check_or_update(&[
        "## Services".to_owned(),
        table(["name in `--listen`", "port in `althing dev`", "protocol"], services),
        "## Flags that open a port".to_owned(),
        table(["flag", "meaning"], listeners),
    ]);
}
