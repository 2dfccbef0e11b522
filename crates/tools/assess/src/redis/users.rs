//! Judges `ACL LIST` by the parser of `ACL SETUSER`.

use redis_store::{AclError, AclLogin, AclPermissions, AclRule};
use report::failure::Failure;

use super::node::Node;
use crate::assessment::{Assessment, Finding, excerpt};

pub(super) async fn examine(node: &mut Node, assessment: &mut Assessment) -> Result<(), Failure> {
    let reply = node.connection.call("ACL LIST").await?;
    if let Some(why) = reply.refusal("ACL LIST") {
        assessment.not_seen(format_args!("users and their rules: {why}"));
    }
    for line in reply.items() {
        check(&line.text(), assessment);
    }
    Ok(())
}

fn check(line: &str, assessment: &mut Assessment) {
    let words: Vec<&str> = line.split(' ').collect();
    let [_, user, rules @ ..] = &words[..] else { return };
    if rules.contains(&"off") {
        return;
    }
    // Without a password, `default` is a port that demands no login.
    let is_anonymous = *user == "default" && rules.contains(&"nopass");
    let (mut parsed, mut is_in_selector) = (Vec::new(), false);
    for rule in rules.iter().filter(|rule| !(is_anonymous && **rule == "nopass")) {
        if is_in_selector {
            is_in_selector = !rule.ends_with(')');
            continue;
        }
        match AclRule::parse_all(&[rule]) {
            Ok(rule) => parsed.extend(rule),
            Err(error) => {
                is_in_selector = error == AclError::Selector(1) && !rule.ends_with(')');
                assessment.block(refused_rule(rule, &error).at(user));
            }
        }
    }
    match AclLogin::default().after(&parsed).err().or(AclPermissions::default().after(&parsed).err()) {
        Some(error @ AclError::NoPassword) => {
            assessment.block(Finding::new("login", "nopass", error).at(user))
        }
        Some(error @ AclError::Passwords) => {
            assessment.block(Finding::new("login", "passwords", error).at(user))
        }
        Some(error) => assessment.block(Finding::new("rule", "size", error).at(user)),
        None => {}
    }
}

fn refused_rule(rule: &str, error: &AclError) -> Finding {
    let name = match error {
        AclError::Selector(_) => "selector".to_owned(),
        _ if rule.starts_with(['#', '!', '>', '<']) => "password".to_owned(),
        _ => excerpt(rule),
    };
    Finding::new("rule", name, error.to_string().replace("rule 1", "this rule"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refused_rule_is_named_and_no_password() {
        let [a, b, c] = ["a", "b", "c"].map(|digit| format!("#{}", digit.repeat(64)));
        for (rules, expected) in [
            ("default on nopass sanitize-payload ~* &* +@all".to_owned(), "; "),
            (format!("ann on {a} ~app:* resetchannels -@all +get -debug"), "; "),
            ("ann off nopass (+get ~a)".to_owned(), "; "),
            (format!("ann on {a} (%R~a -@all +get) +get|key -@json"), "selector, +get|key, -@json; "),
            ("ann on nopass +@all".to_owned(), "nopass; "),
            (format!("ann on {a} {b} {c} #short"), "password, passwords; "),
        ] {
            let mut assessment = Assessment::empty();
            check(&format!("user {rules}"), &mut assessment);
            assert_eq!(assessment.names(), expected, "{rules}");
        }
    }
}
