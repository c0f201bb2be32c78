//! Makes random edits to a program, and checks that none that the comparison accepts changes a replay.

use rand::rngs::Xoshiro256PlusPlus as Random;
use rand::seq::IndexedMutRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::model::{History, Method, Part, Program, Type};

struct Author {
    random: Random,
    last_name: u32,
    /// An argument that replaces another one of its type is a renamed one with another body, which no description
    /// shows. So one program's edits either add arguments or remove them.
    adds_arguments: bool,
}

impl Author {
    fn name(&mut self) -> u32 {
        self.last_name += 1;
        self.last_name
    }

    fn part(&mut self, depth: u32) -> Part {
        Part {
            role: self.name(),
            name: self.name(),
            is_optional: self.random.random(),
            content: self.any_type(depth),
        }
    }

    fn parts(&mut self, depth: u32) -> Vec<Part> {
        (0..self.random.random_range(1..4)).map(|_| self.part(depth)).collect()
    }

    fn any_type(&mut self, depth: u32) -> Type {
        match self.random.random_range(0..if depth == 0 { 3 } else { 9 }) {
            0 => Type::Narrow,
            1 => Type::Wide,
            2 => Type::Text,
            3 => Type::List(self.any_type(depth - 1).into()),
            4 | 5 => Type::Map(self.any_type(depth - 1).into(), self.any_type(depth - 1).into()),
            6 | 7 => Type::Struct(self.name(), self.parts(depth - 1)),
            _ => Type::Enum(self.name(), self.parts(depth - 1)),
        }
    }

    fn method(&mut self) -> Method {
        let depth = self.random.random_range(0..3);
        let is_write = self.random.random();
        Method {
            role: self.name(),
            name: self.name(),
            is_write,
            arguments: self.parts(depth),
            reply: self.any_type(2),
        }
    }

    fn program(&mut self) -> Program {
        let state = Type::Struct(self.name(), self.parts(2));
        Program {
            methods: vec![self.method(), self.method()],
            state,
            initial: 0,
            event: self.any_type(2),
            newest: 1,
        }
    }

    fn edit(&mut self, program: &mut Program) {
        let method = program.methods.choose_mut(&mut self.random).unwrap();
        match self.random.random_range(0..20) {
            0 => method.name = self.name(),
            1 => method.is_write ^= true,
            2 if self.adds_arguments => method.arguments.push(self.part(0)),
            2 => method.arguments.truncate(1),
            3..9 => self.edit_parts(&mut method.arguments),
            9..11 => self.edit_type(&mut method.reply),
            11 => program.methods.push(self.method()),
            12 => program.methods.reverse(),
            13 => program.initial += 1,
            14..16 => self.edit_type(&mut program.event),
            _ => self.edit_type(&mut program.state),
        }
    }

    fn edit_parts(&mut self, parts: &mut [Part]) {
        let one = self.random.random_range(0..parts.len());
        match self.random.random_range(0..7) {
            0 => parts[one].name = self.name(),
            1 | 2 => parts.swap(one, self.random.random_range(0..parts.len())),
            3 => parts[one].is_optional ^= true,
            _ => self.edit_type(&mut parts[one].content),
        }
    }

    fn edit_type(&mut self, edited: &mut Type) {
        match (self.random.random_range(0..10), &mut *edited) {
            (1.., Type::List(part)) | (1..6, Type::Map(part, _)) | (6.., Type::Map(_, part)) => {
                self.edit_type(part)
            }
            (1, Type::Struct(name, _) | Type::Enum(name, _)) => *name = self.name(),
            (2, Type::Struct(_, parts) | Type::Enum(_, parts)) => {
                parts.insert(self.random.random_range(0..=parts.len()), self.part(0));
            }
            (3, Type::Struct(_, parts) | Type::Enum(_, parts)) => parts.truncate(1),
            (4.., Type::Struct(_, parts) | Type::Enum(_, parts)) => self.edit_parts(parts),
            _ => *edited = self.any_type(0),
        }
    }

    /// The old program has written the data. Clients of both programs send requests.
    fn history(&mut self, old: &Program, new: &Program) -> History {
        let random = &mut self.random;
        let mut history = History {
            requests: Vec::new(),
            snapshots: Vec::new(),
            replies: Vec::new(),
            events: Vec::new(),
        };
        for _ in 0..6 {
            for method in old.methods.iter().chain(&new.methods) {
                let arguments =
                    method.arguments.iter().map(|part| part.content.message(random, true));
                history.requests.push((method.name, arguments.collect()));
            }
            let mut meaning = |of: &Type| of.read(&of.message(random, false), false).unwrap();
            history
                .replies
                .extend(old.methods.iter().map(|method| (method.role, meaning(&method.reply))));
            history.events.push(meaning(&old.event));
            history.snapshots.push(old.state.message(random, false));
        }
        history
    }
}

#[test]
fn no_accepted_edit_changes_a_replay() {
    let mut accepted = 0;
    let mut harmful = 0;
    for seed in 0..2_500 {
        let mut author = Author {
            random: Random::seed_from_u64(seed),
            last_name: 0,
            adds_arguments: seed % 4 < 2,
        };
        let old = author.program();
        let mut new = Program { newest: 1 + u16::from(seed % 2 == 0), ..old.clone() };
        (0..author.random.random_range(1..4)).for_each(|_| author.edit(&mut new));
        let history = author.history(&old, &new);
        let is_harmless = old.replay(&history) == new.replay(&history);
        let stored = old.interface();
        let program = new.interface();
        if stored.admits(&program).is_ok() {
            assert!(is_harmless, "seed {seed}\n{stored}\n{program}");
            accepted += usize::from(stored.to_string() != program.to_string());
        }
        harmful += usize::from(!is_harmless);
    }
    assert!(accepted > 100 && harmful > 1_000, "{accepted} accepted edits, {harmful} harmful ones");
}
