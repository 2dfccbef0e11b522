//! The reminder that an upgrade is not finalized.

use api_types::upgrade::UpgradeStatus;

use super::facts::Finding;

/// The verdict is `ok`: such a cluster is healthy, and an operator may keep the way back open for a while.
pub fn reminder(status: &UpgradeStatus) -> Option<Finding> {
    let UpgradeStatus { version, supported, .. } = *status;
    let remedy = match status.unready_members().join(", ") {
        _ if version >= supported => return None,
        unready if unready.is_empty() => "`althing upgrade finalize`, once no downgrade is needed".to_owned(),
        unready => format!("run this version on {unready}, then `althing upgrade finalize`"),
    };
    let what = format!("the upgrade is not finalized: version {version} is active, {supported} is supported");
    Some(Finding { remedy: Some(remedy), ..Finding::fine("upgrade", what) })
}

#[cfg(test)]
mod tests {
    use api_types::upgrade::MemberVersions;

    use super::*;
    use crate::doctor::Verdict;

    #[test]
    fn an_unfinalized_cluster_is_healthy_and_is_reminded() {
        assert_eq!(reminder(&status(2, 2)), None);
        for (member_supports, remedy) in [(2, "`althing upgrade finalize`"), (1, "run this version on n1")] {
            let finding = reminder(&status(1, member_supports)).unwrap();
            assert_eq!(finding.verdict, Verdict::Fine);
            assert!(finding.remedy.unwrap().starts_with(remedy));
        }
    }

    fn status(version: u8, member_supports: u8) -> UpgradeStatus {
        let (id, name) = ("1".to_owned(), "n1".to_owned());
        let member =
            MemberVersions { id, name, supported: Some(member_supports), bound: Some(1), error: None };
        UpgradeStatus {
            version,
            supported: 2,
            finalized: version == 2,
            members: vec![member],
            groups: Vec::new(),
        }
    }
}
