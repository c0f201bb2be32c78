//! Depth-first search for a linearization of the operations on one object, such as a key.
//!
//! A *configuration* is the set of operations ordered so far and the state that they leave. An operation may be next if
//! none that is not yet ordered was answered before it began. A [`Model`] supplies the operations and their effects.
//!
//! Invariants:
//! - B1. A configuration is entered once: those seen are kept, the set as the exclusive or of 128 random bits for each
//!   operation, so that two sets are mixed up with a chance of about 2^-80 in a whole search.
//! - B2. An operation whose answer says that it changed nothing is taken at once where it fits, and without alternatives:
//!   in any order that starts from here it could be moved to the front. (A put of the value that is there already could
//!   not: elsewhere it may be needed for its effect.)
//! - B3. An operation of unknown outcome need not be ordered at all.

use std::collections::HashSet;
use std::hash::Hash;

/// The end of a list.
const END: usize = usize::MAX;

/// Most operations named in a proof.
const SHOWN: usize = 4;

/// The operations on one object. They are numbered from 0, in the order in which they began.
pub trait Model {
    /// The object's value.
    type State: Clone + Eq + Hash;

    /// The number of operations.
    fn operations(&self) -> usize;

    /// When the operation began, and when it was answered. Without an answer it may have had no effect.
    fn times(&self, op: usize) -> (u64, Option<u64>);

    /// The state after the operation, or `None` if it cannot be next at `state`.
    fn step(&mut self, state: &Self::State, op: usize) -> Option<Self::State>;

    /// An operation that must be ordered before this one, although their times may overlap.
    fn predecessor(&self, op: usize) -> Option<usize>;

    /// Whether the operation was answered, and no later one can need its effect if it fits at `state` (B2).
    fn is_idle(&self, state: &Self::State, op: usize) -> bool;

    /// Candidates are tried in ascending order of this time.
    fn due(&self, op: usize) -> u64 {
        self.times(op).1.unwrap_or(u64::MAX)
    }

    /// Tells the model that the operation has been added to the order, or removed from it.
    fn set_ordered(&mut self, _op: usize, _is_ordered: bool) {}
}

/// The result of a search.
#[derive(Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Found<S> {
    /// There is an order.
    Order,
    /// There is none. At the furthest point reached, these operations were waiting at this state.
    NoOrder(Vec<usize>, S),
    /// The steps ran out.
    GaveUp,
}

/// Searches for an order that starts at `initial`. Each candidate that it considers uses one of the `steps`.
pub fn search<M: Model>(model: &mut M, initial: M::State, steps: &mut u64) -> Found<M::State> {
    Search::new(model, initial).run(steps)
}

struct Search<'a, M: Model> {
    model: &'a mut M,
    taken: Vec<bool>,
    /// Operations not yet ordered, by call, as a list in two arrays; the last element of `after` is the head.
    after: Vec<usize>,
    before: Vec<usize>,
    /// Answered operations not yet ordered.
    left: usize,
    state: M::State,
    set: u128,
    seen: HashSet<(u128, M::State)>,
    path: Vec<Choice<M::State>>,
    candidates: Vec<usize>,
    furthest: Furthest<M::State>,
}

struct Furthest<S> {
    depth: usize,
    operations: Vec<usize>,
    state: S,
}

/// A step of the path: which operation, out of the candidates in order, and the state before.
struct Choice<S> {
    op: usize,
    rank: usize,
    state: S,
    /// B2: no alternatives.
    forced: bool,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a mut M, state: M::State) -> Self {
        let len = model.operations();
        assert!((0..len).is_sorted_by_key(|op| model.times(op).0), "operations are out of order");
        let mut after: Vec<usize> = (1..=len).chain([0]).collect();
        after[len.saturating_sub(1)] = END;
        Self {
            taken: vec![false; len],
            after,
            before: (0..len).map(|at| at.checked_sub(1).unwrap_or(len)).collect(),
            left: (0..len).filter(|&op| model.times(op).1.is_some()).count(),
            model,
            furthest: Furthest { depth: 0, operations: Vec::new(), state: state.clone() },
            state,
            set: 0,
            seen: HashSet::new(),
            path: Vec::new(),
            candidates: Vec::new(),
        }
    }

    fn run(mut self, steps: &mut u64) -> Found<M::State> {
        let mut rank = 0;
        while self.left > 0 {
            self.list_candidates();
            let used = u64::try_from(self.candidates.len()).unwrap_or(u64::MAX);
            let Some(left) = steps.checked_sub(used) else {
                *steps = 0;
                return Found::GaveUp;
            };
            *steps = left;
            if self.advance(rank) {
                rank = 0;
                continue;
            }
            self.remember_furthest();
            match self.go_back() {
                Some(next) => rank = next,
                None => return Found::NoOrder(self.furthest.operations, self.furthest.state),
            }
        }
        Found::Order
    }

    fn is_answered(&self, op: usize) -> bool {
        self.model.times(op).1.is_some()
    }

    /// Operations that may be next, in the order in which they are tried.
    fn list_candidates(&mut self) {
        let model = &*self.model;
        let (call, end) = (|op| model.times(op).0, |op| model.times(op).1.unwrap_or(u64::MAX));
        self.candidates.clear();
        let mut first_end = u64::MAX;
        let mut at = self.after[self.taken.len()];
        while at != END && call(at) <= first_end {
            first_end = first_end.min(end(at));
            self.candidates.push(at);
            at = self.after[at];
        }
        let is_free = |op| model.predecessor(op).is_none_or(|before| self.taken[before]);
        self.candidates.retain(|&at| call(at) <= first_end && is_free(at));
        self.candidates.sort_by_key(|&at| (model.due(at), end(at), at));
    }

    /// Takes the next step from here if there is one. Candidates before `first` have been tried.
    fn advance(&mut self, first: usize) -> bool {
        for rank in (0..self.candidates.len()).filter(|_| first == 0) {
            let op = self.candidates[rank];
            if self.model.is_idle(&self.state, op)
                && let Some(next) = self.model.step(&self.state, op).filter(|it| *it == self.state)
            {
                self.take(rank, next, true);
                return true;
            }
        }
        for rank in first..self.candidates.len() {
            let op = self.candidates[rank];
            let Some(next) = self.model.step(&self.state, op) else { continue };
            let is_pointless = !self.is_answered(op) && next == self.state;
            if !is_pointless && self.seen.insert((self.set ^ bits(op), next.clone())) {
                self.take(rank, next, false);
                return true;
            }
        }
        false
    }

    fn take(&mut self, rank: usize, next: M::State, forced: bool) {
        let op = self.candidates[rank];
        let (before, after) = (self.before[op], self.after[op]);
        self.after[before] = after;
        if after != END {
            self.before[after] = before;
        }
        self.taken[op] = true;
        self.model.set_ordered(op, true);
        self.left -= usize::from(self.is_answered(op));
        self.set ^= bits(op);
        let state = std::mem::replace(&mut self.state, next);
        self.path.push(Choice { op, rank, state, forced });
    }

    /// Undoes steps up to the last one with alternatives; the rank of the next of them.
    fn go_back(&mut self) -> Option<usize> {
        loop {
            let Choice { op, rank, state, forced } = self.path.pop()?;
            let (before, after) = (self.before[op], self.after[op]);
            self.after[before] = op;
            if after != END {
                self.before[after] = op;
            }
            self.taken[op] = false;
            self.model.set_ordered(op, false);
            self.left += usize::from(self.is_answered(op));
            self.set ^= bits(op);
            self.state = state;
            if !forced {
                return Some(rank + 1);
            }
        }
    }

    fn remember_furthest(&mut self) {
        let depth = self.path.len();
        if depth < self.furthest.depth
            || !self.furthest.operations.is_empty() && depth == self.furthest.depth
        {
            return;
        }
        let answered = self.candidates.iter().copied().filter(|&op| self.is_answered(op));
        let operations = answered.take(SHOWN).collect();
        self.furthest = Furthest { depth, operations, state: self.state.clone() };
    }
}

/// 128 random bits of an operation (SplitMix64 twice).
fn bits(op: usize) -> u128 {
    let seed = u64::try_from(op).unwrap_or(u64::MAX);
    let mix = |seed: u64| hovercraft_splitmix::first(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    u128::from(mix(seed.wrapping_mul(2))) << 64 | u128::from(mix(seed.wrapping_mul(2) + 1))
}
