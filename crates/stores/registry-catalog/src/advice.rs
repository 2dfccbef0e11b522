//! The command that findings about a service suggest.

/// The command that lists a service's instances. The name is a client's input, so it is quoted for a shell.
pub fn list_command(service: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    match service.chars().all(is_plain) && !service.starts_with('-') {
        true => format!("althing service list {service}"),
        false => format!("althing service list -- '{}'", service.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_argument() {
        for (name, argument) in
            [("web-1", "web-1"), ("a; $(b)", "-- 'a; $(b)'"), ("it's", r"-- 'it'\''s'"), ("-h", "-- '-h'")]
        {
            assert_eq!(list_command(name), format!("althing service list {argument}"));
        }
    }
}
