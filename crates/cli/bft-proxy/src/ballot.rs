//! Counting answers: whatever `needed` replicas say alike is true.

/// What replicas have answered so far, one answer each.
#[derive(Debug)]
pub(crate) struct Ballot<T> {
    needed: usize,
    /// Each answer, and how many gave it.
    answers: Vec<(T, usize)>,
}

impl<T: PartialEq> Ballot<T> {
    /// Nobody has answered yet.
    pub fn new(needed: usize) -> Ballot<T> {
        Ballot { needed, answers: Vec::new() }
    }

    /// Takes the answer of one more replica, and returns it if enough have given it.
    pub fn count(&mut self, answer: T) -> Option<T> {
        let known = self.answers.iter().position(|(it, _)| *it == answer);
        let index = known.unwrap_or_else(|| {
            self.answers.push((answer, 0));
            self.answers.len() - 1
        });
        self.answers[index].1 += 1;
        (self.answers[index].1 >= self.needed).then(|| self.answers.swap_remove(index).0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_byzantine_replica_cannot_decide_the_answer() {
        let mut ballot = Ballot::new(2);
        assert_eq!(ballot.count("lie"), None);
        assert_eq!(ballot.count("truth"), None);
        assert_eq!(ballot.count("truth"), Some("truth"));
    }
}
