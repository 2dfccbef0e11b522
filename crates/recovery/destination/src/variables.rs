//! Reads the `AWS_` variables. An empty variable counts as unset.

/// The value of `name` without a final line break, which a Kubernetes Secret made from a file often has.
pub(crate) fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    let value = value.trim_end_matches(['\r', '\n']);
    (!value.is_empty()).then(|| value.to_owned())
}

/// The names and values of all `AWS_` variables that are set.
pub(crate) fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, _)| name.into_string().ok())
        .filter(|name| name.starts_with("AWS_"))
        .filter_map(|name| variable(&name).map(|value| (name, value)))
}
