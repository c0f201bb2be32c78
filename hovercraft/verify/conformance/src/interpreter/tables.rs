//! Compiles tables, and the lists of cases that constant tables share with a parser's `select`.

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context as _, Result, bail, ensure};
use p4_control::plan::Action;

use super::compiler::{Callable, Compiler, Direction, Name};
use super::expressions::Value;
use super::machine::{Code, Entries, State, Type, code, mask};

type Actions = BTreeMap<Rc<str>, Rc<Callable>>;

/// A table that the control plane writes.
pub(super) struct Table {
    pub(super) name: String,
    widths: Vec<u32>,
    actions: Actions,
    size: u64,
}

impl Table {
    /// Adds an entry to `entries`, if it fits the table.
    pub(super) fn add(&self, entries: &mut Entries, key: &[u64], action: &Action) -> Result<()> {
        let fits = |values: &[u64], widths: &[u32]| {
            let mut pairs = values.iter().zip(widths);
            values.len() == widths.len() && pairs.all(|(value, width)| *value <= mask(*width))
        };
        ensure!(fits(key, &self.widths), "the key {key:?} does not fit");
        let known = self.actions.get(action.name).with_context(|| format!("no {action:?}"))?;
        let widths = known.parameters.iter().map(|parameter| parameter.1.kind.width());
        ensure!(
            fits(&action.data, &widths.collect::<Result<Vec<_>>>()?),
            "{action:?} does not fit"
        );
        entries.insert(key.to_vec(), (action.name, action.data.clone()));
        ensure!(entries.len() as u64 <= self.size, "the table is full");
        Ok(())
    }
}

/// One case: the value and mask of each key, and the code that runs if all match.
struct Case {
    pattern: Vec<(u64, u64)>,
    run: Code,
}

/// Cases in the order of their priority.
pub(super) struct Cases {
    keys: Vec<Code>,
    cases: Vec<Case>,
}

impl Cases {
    /// Reads the cases in braces. `result` reads what follows a colon.
    pub(super) fn read(
        compiler: &mut Compiler,
        keys: &[Value],
        mut result: impl FnMut(&mut Compiler) -> Result<Code>,
    ) -> Result<Self> {
        let cases = compiler.braced(|this| {
            let mut left = keys.iter();
            let mut next =
                |this: &mut Compiler| this.pattern(left.next().context("too many keys")?);
            let pattern = if this.tokens.accept("default") {
                vec![(0, 0); keys.len()]
            } else if keys.len() == 1 {
                vec![next(this)?]
            } else {
                this.list(["(", ")"], next)?
            };
            ensure!(pattern.len() == keys.len(), "too few keys");
            this.tokens.expect(":")?;
            Ok(Case { pattern, run: result(this)? })
        })?;
        Ok(Self { keys: keys.iter().map(|key| Rc::clone(&key.code)).collect(), cases })
    }

    pub(super) fn find(&self, state: &mut State) -> Result<Option<&Code>> {
        let keys = values(&self.keys, state)?;
        let keys = keys.as_slice();
        // Iterator adapters would double the time of the tests, which are not optimized.
        for case in &self.cases {
            let (pattern, mut at) = (case.pattern.as_slice(), 0);
            while at < keys.len() && keys[at] & pattern[at].1 == pattern[at].0 {
                at += 1;
            }
            if at == keys.len() {
                return Ok(Some(&case.run));
            }
        }
        Ok(None)
    }
}

fn values(keys: &[Code], state: &mut State) -> Result<Vec<u64>> {
    keys.iter().map(|key| key(state)).collect()
}

/// The properties of a table.
#[derive(Default)]
struct Properties {
    keys: Vec<Value>,
    is_exact: Vec<bool>,
    actions: Actions,
    size: Option<u64>,
    entries: Option<Cases>,
}

impl Compiler {
    fn pattern(&mut self, key: &Value) -> Result<(u64, u64)> {
        let all = mask(key.kind.width()?);
        if self.tokens.accept("_") {
            return Ok((0, 0));
        }
        let value = self.constant(&key.kind)?;
        let mask = if self.tokens.accept("&&&") { self.constant(&key.kind)? } else { all };
        Ok((value & mask, mask))
    }

    pub(super) fn table(&mut self) -> Result<()> {
        let (name, mut properties) = (self.tokens.identifier()?, Properties::default());
        self.braced(|this| this.property(&mut properties))?;
        let Properties { keys, is_exact, actions, size, entries } = properties;
        let widths = keys.iter().map(|key| key.kind.width()).collect::<Result<Vec<_>>>()?;
        if let Some(cases) = entries {
            let count = cases.cases.len() as u64;
            ensure!(size.is_none_or(|size| count <= size), "{count} entries exceed the size");
            for case in &cases.cases {
                let mut keys = case.pattern.iter().zip(&widths).zip(&is_exact);
                let fits = keys.all(|((key, width), is_exact)| !is_exact || key.1 == mask(*width));
                ensure!(fits, "an entry of {name} has a mask for an exact key");
            }
            let apply = code(move |state| match cases.find(state)? {
                Some(run) => run(state).map(|_| 1),
                None => Ok(0),
            });
            return self.declare(name, Name::Table(apply));
        }
        ensure!(!is_exact.contains(&false), "the control plane writes only exact keys");
        let (number, size) = (self.tables.len(), size.context("the table has no size")?);
        let table = Table { name: self.qualified(&name), widths, actions: actions.clone(), size };
        self.tables.push(table);
        self.initial.tables.push(Entries::new());
        let keys: Vec<Code> = keys.into_iter().map(|key| key.code).collect();
        let apply = code(move |state| {
            let key = values(&keys, state)?;
            let Some((name, data)) = state.tables[number].get(&key) else { return Ok(0) };
            let action = &actions[*name];
            for ((_, parameter), value) in action.parameters.iter().zip(data) {
                state.slots[parameter.slot] = *value;
            }
            (action.body)(state).map(|_| 1)
        });
        self.declare(name, Name::Table(apply))
    }

    fn property(&mut self, table: &mut Properties) -> Result<()> {
        let (is_constant, name) = (self.tokens.accept("const"), self.tokens.next()?);
        self.tokens.expect("=")?;
        match (&*name, is_constant) {
            ("key", false) => {
                (table.keys, table.is_exact) = self.braced(Self::key)?.into_iter().unzip();
            }
            ("actions", false) => table.actions.extend(self.braced(Self::listed_action)?),
            ("size", false) => {
                table.size = Some(self.constant(&Type::Integer)?);
                self.tokens.expect(";")?;
            }
            ("entries", true) => {
                let call = |this: &mut Self| {
                    let name = this.tokens.identifier()?;
                    let unlisted = || format!("`{name}` is not among the table's actions");
                    let call = this.call(table.actions.get(&name).with_context(unlisted)?)?;
                    this.tokens.expect(";").map(|()| call)
                };
                table.entries = Some(Cases::read(self, &table.keys, call)?);
            }
            _ => bail!("the interpreter does not support the table property `{name}`"),
        }
        Ok(())
    }

    /// Reads a key, and whether it is matched exactly.
    fn key(&mut self) -> Result<(Value, bool)> {
        let value = self.expression()?;
        self.tokens.expect(":")?;
        let is_exact = match &*self.tokens.next()? {
            "exact" => true,
            "ternary" => false,
            other => bail!("the interpreter does not support the match kind `{other}`"),
        };
        if self.tokens.accept("@name") {
            self.list(["(", ")"], |this| this.tokens.next())?;
        }
        self.tokens.expect(";").map(|()| (value, is_exact))
    }

    fn listed_action(&mut self) -> Result<(Rc<str>, Rc<Callable>)> {
        let name = self.tokens.next()?;
        let Name::Action(action) = self.lookup(&name)? else { bail!("`{name}` is no action") };
        let is_data = action.parameters.iter().all(|parameter| parameter.0 == Direction::None);
        ensure!(is_data, "the interpreter supports no directions in a table's action");
        self.tokens.expect(";").map(|()| (name, action))
    }
}
