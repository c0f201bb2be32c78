//! A set's members in bytewise order, with fast lookup by rank.

use crate::Bytes;

/// A run that grows to twice this is halved.
const RUN: usize = 512;

/// Sorted runs, in order, none of them empty.
#[derive(Debug)]
pub(crate) struct Ranked(Vec<Vec<Bytes>>);

impl Ranked {
    pub(crate) fn new(mut members: Vec<&[u8]>) -> Self {
        members.sort_unstable();
        Self(
            members
                .chunks(RUN)
                .map(|run| run.iter().map(|member| member.to_vec()).collect())
                .collect(),
        )
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    pub(crate) fn nth(&self, mut rank: usize) -> Option<&Bytes> {
        for run in &self.0 {
            if rank < run.len() {
                return run.get(rank);
            }
            rank -= run.len();
        }
        None
    }

    /// The run that a member belongs to, and its place there.
    fn find(&self, member: &Bytes) -> Option<(usize, Result<usize, usize>)> {
        let run = self.0.partition_point(|run| run[0] <= *member).saturating_sub(1);
        Some((run, self.0.get(run)?.binary_search(member)))
    }

    pub(crate) fn insert(&mut self, member: &Bytes) {
        match self.find(member) {
            None => self.0.push(vec![member.clone()]),
            Some((_, Ok(_))) => {}
            Some((run, Err(place))) => {
                self.0[run].insert(place, member.clone());
                if self.0[run].len() == 2 * RUN {
                    let half = self.0[run].split_off(RUN);
                    self.0.insert(run + 1, half);
                }
            }
        }
    }

    pub(crate) fn remove(&mut self, member: &Bytes) {
        let Some((run, Ok(place))) = self.find(member) else { return };
        self.0[run].remove(place);
        if self.0[run].is_empty() {
            self.0.remove(run);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ranks_are_those_of_a_sorted_set_while_runs_split_and_go() {
        let (mut ranked, mut set) = (Ranked::new(Vec::new()), BTreeSet::new());
        for step in 0..12_000_u32 {
            let member = (step * 7_919 % 5_003).to_string().into_bytes();
            if step < 6_000 {
                ranked.insert(&member);
                set.insert(member);
            } else {
                ranked.remove(&member);
                set.remove(&member);
            }
            if step % 1_000 == 999 {
                assert!((0..=ranked.len()).filter_map(|rank| ranked.nth(rank)).eq(&set));
            }
        }
    }
}
