//! Which statements a branch may run. Both drivers send one statement at a time, so its first keyword tells its kind.

use atomic_commit::Protocol;
use transaction_contract::operation::{Action, Statement};
use transaction_contract::participant::{BranchError, ErrorKind};

use crate::tokens::{Dialect, tokenize};

/// These would end the transaction behind the coordinator's back, or could run a statement that does.
const TRANSACTION_CONTROL: [&str; 9] =
    ["ABORT", "BEGIN", "COMMIT", "END", "EXECUTE", "PREPARE", "ROLLBACK", "START", "XA"];

const TO_SAVEPOINT: [&str; 3] = ["ROLLBACK TO", "ROLLBACK WORK TO", "ROLLBACK TRANSACTION TO"];

/// These need a data stream, or would move the session away from the marker table.
const UNSUPPORTED: [&str; 3] = ["COPY", "LOAD", "USE"];

/// Refuses what no database branch can do.
pub fn admit(action: &Action, protocol: Protocol) -> Result<(), BranchError> {
    if protocol == Protocol::ThreePhase {
        return Err(invalid(
            "3PC needs a pre-committed state, and a SQL database has only one prepared state; \
             use 2PC, whose replicated decision does not block either",
        ));
    }
    let sql = &statement_of(action)?.sql;
    let (keyword, _) = first_keyword(sql)
        .ok_or_else(|| invalid("the statement must start with a keyword, after plain comments at most"))?;
    if TRANSACTION_CONTROL.contains(&keyword.as_str()) && !starts_with(sql, &TO_SAVEPOINT) {
        return Err(invalid(&format!(
            "{keyword} is not allowed: the coordinator begins and ends the transaction"
        )));
    }
    if UNSUPPORTED.contains(&keyword.as_str()) {
        return Err(invalid(&format!("{keyword} is not supported in a transaction")));
    }
    Ok(())
}

/// The statement of an action.
pub fn statement_of(action: &Action) -> Result<&Statement, BranchError> {
    match action {
        Action::Sql(statement) => Ok(statement),
        _ => Err(invalid("a database takes sql, not a payload")),
    }
}

/// Whether the statement's first keywords are one of these phrases.
pub fn starts_with(sql: &str, phrases: &[&str]) -> bool {
    let first = first_keyword(sql);
    phrases.iter().any(|phrase| {
        let mut keywords = std::iter::successors(first.clone(), |(_, rest)| first_keyword(rest));
        phrase.split(' ').all(|word| keywords.next().is_some_and(|(keyword, _)| keyword == word))
    })
}

/// Whether it is `SET TRANSACTION … READ ONLY`.
pub fn asks_for_read_only(sql: &str) -> bool {
    starts_with(sql, &["SET TRANSACTION"])
        && tokenize(sql, Dialect::Mysql).iter().any(|token| token.is("ONLY"))
}

/// In upper case, with the text after it. `None` if it follows a comment that the two databases read differently: a nested or an executable one,
/// or one with a bare carriage return.
fn first_keyword(sql: &str) -> Option<(String, &str)> {
    let mut rest = sql;
    loop {
        rest = rest.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == '(');
        if let Some(line) = rest.strip_prefix("--") {
            let (comment, after) = line.split_once('\n')?;
            rest = (!comment.trim_end().contains('\r')).then_some(after)?;
        } else if let Some(block) = rest.strip_prefix("/*") {
            let (comment, after) = block.split_once("*/")?;
            let is_nested = comment.contains("/*") || comment.ends_with('/');
            let is_executable = comment.starts_with('!') || comment.starts_with("M!");
            rest = (!is_nested && !is_executable).then_some(after)?;
        } else {
            let keyword: String = rest.chars().take_while(char::is_ascii_alphabetic).take(16).collect();
            return (!keyword.is_empty()).then(|| (keyword.to_ascii_uppercase(), &rest[keyword.len()..]));
        }
    }
}

fn invalid(message: &str) -> BranchError {
    BranchError::new(ErrorKind::Invalid, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_control_is_refused_however_it_is_written() {
        for sql in [
            "commit",
            "  /* note */ COMMIT",
            "-- note\r\nEnd",
            "-- note\rCOMMIT --\nSELECT",
            ";COMMIT",
            "/* /* */ SELECT */ COMMIT",
            "/* /*/ SELECT */ */ COMMIT",
            "/*! XA END 'a' */",
            "PREPARE TRANSACTION 'a'",
            "ROLLBACK",
            "ROLLBACK /* TO */ AND CHAIN",
            "ROLLBACK PREPARED 'to'",
            "",
        ] {
            assert!(admit(&action(sql), Protocol::TwoPhase).is_err(), "{sql}");
        }
        for sql in [
            "update t set note = 'COMMIT'",
            "/* a */ -- b\r\n(SELECT 1)",
            "CREATE TABLE t (i int)",
            "rollback work to s",
        ] {
            assert_eq!(admit(&action(sql), Protocol::TwoPhase), Ok(()), "{sql}");
        }
    }

    #[test]
    fn three_phase_commit_is_refused_with_the_reason() {
        let error = admit(&action("SELECT 1"), Protocol::ThreePhase).unwrap_err();
        assert!(error.message.contains("only one prepared state"));
    }

    fn action(sql: &str) -> Action {
        Action::Sql(Statement { sql: sql.to_owned(), ..Statement::default() })
    }
}
