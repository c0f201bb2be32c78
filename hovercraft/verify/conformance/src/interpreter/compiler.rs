//! Compiles declarations: types, parsers, controls, actions and the package.
//!
//! The compiler makes one pass, checks types, and produces closures. It reads a parser or control again for each of its
//! instances, so that every instance has its own variables, tables and registers.

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context as _, Result, bail, ensure};

use super::expressions::Value;
use super::externs::Object;
use super::machine::{Code, Composite, Place, State, Type, code, sequence};
use super::tables::Table;
use super::tokens::Tokens;

/// What a name stands for.
#[derive(Clone)]
pub(super) enum Name {
    Type(Type),
    Constant(Value),
    Variable(Place),
    /// A parser or control type: whether it is a parser, and the position of its parameters among the tokens.
    Block(bool, usize),
    /// An instance of a parser or control.
    Instance(Rc<Callable>),
    Action(Rc<Callable>),
    /// The code that applies a table, and returns whether it hit.
    Table(Code),
    /// An extern that the architecture has.
    Extern,
    Object(Object),
    /// An instance of a package.
    Package(Vec<Rc<Callable>>),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Direction {
    None,
    In,
    Out,
    InOut,
}

/// An action, or the `apply` of a parser or control.
pub(super) struct Callable {
    pub(super) parameters: Vec<(Direction, Place)>,
    pub(super) body: Code,
}

/// A compiled program.
pub(super) struct Program {
    /// The parsers and controls of the package, in its order.
    pub(super) blocks: Vec<Rc<Callable>>,
    pub(super) tables: Vec<Table>,
    /// The state after power-on.
    pub(super) initial: State,
}

pub(super) struct Compiler {
    pub(super) tokens: Tokens,
    /// The global scope comes first.
    pub(super) scopes: Vec<BTreeMap<Rc<str>, Name>>,
    /// The names of the instances that are being compiled, below the package's parser or control.
    path: Vec<Rc<str>>,
    /// The states of the parser that is being compiled, in the order of their first mention.
    pub(super) states: Vec<Rc<str>>,
    pub(super) tables: Vec<Table>,
    pub(super) initial: State,
}

/// A parser that visits more states than this for one packet is in a loop.
const STATES_MAX: usize = 256;

pub(super) fn compile(tokens: Tokens) -> Result<Program> {
    let mut compiler = Compiler {
        tokens,
        scopes: vec![BTreeMap::from([("bool".into(), Name::Type(Type::Bool))])],
        path: Vec::new(),
        states: Vec::new(),
        tables: Vec::new(),
        initial: State::default(),
    };
    while !compiler.tokens.peek(0).is_empty() {
        compiler.declaration().with_context(|| compiler.tokens.location())?;
    }
    let Name::Package(blocks) = compiler.lookup("main")? else { bail!("`main` is no package") };
    Ok(Program { blocks, tables: compiler.tables, initial: compiler.initial })
}

impl Compiler {
    fn find(&self, name: &str) -> Option<&Name> {
        self.scopes.iter().rev().find_map(|scope| scope.get(name))
    }

    pub(super) fn lookup(&self, name: &str) -> Result<Name> {
        let unknown =
            || format!("`{name}` is not declared, or the interpreter does not support it");
        self.find(name).cloned().with_context(unknown)
    }

    pub(super) fn declare(&mut self, name: Rc<str>, meaning: Name) -> Result<()> {
        let scope = self.scopes.last_mut().context("no scope")?;
        ensure!(scope.insert(Rc::clone(&name), meaning).is_none(), "`{name}` is declared twice");
        Ok(())
    }

    pub(super) fn scoped<T>(&mut self, inner: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.scopes.push(BTreeMap::new());
        let result = inner(self);
        self.scopes.pop();
        result
    }

    /// The control plane's name for a member of the current instance.
    pub(super) fn qualified(&self, name: &str) -> String {
        self.path.iter().map(|part| format!("{part}.")).collect::<String>() + name
    }

    pub(super) fn allocate(&mut self, kind: Type, is_writable: bool) -> Place {
        let slot = self.initial.slots.len();
        self.initial.slots.resize(slot + kind.slots(), 0);
        Place { slot, kind, is_writable }
    }

    /// Reads items between two brackets, separated by commas.
    pub(super) fn list<T>(
        &mut self,
        [open, close]: [&str; 2],
        mut item: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.tokens.expect(open)?;
        let mut items = Vec::new();
        while !self.tokens.accept(close) {
            if !items.is_empty() {
                self.tokens.expect(",")?;
            }
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Reads items between braces.
    pub(super) fn braced<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.tokens.expect("{")?;
        let mut items = Vec::new();
        while !self.tokens.accept("}") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    pub(super) fn is_type(&self, token: &str) -> bool {
        token == "bit" || matches!(self.find(token), Some(Name::Type(_)))
    }

    pub(super) fn kind(&mut self) -> Result<Type> {
        let name = self.tokens.identifier()?;
        if &*name == "bit" {
            self.tokens.expect("<")?;
            let width = self.tokens.next()?.parse().ok().filter(|width| (1..=64).contains(width));
            self.tokens.expect(">")?;
            return Ok(Type::Bits(width.context("the interpreter supports widths from 1 to 64")?));
        }
        match (self.lookup(&name)?, &*name) {
            (Name::Type(kind), _) => Ok(kind),
            (Name::Extern, "packet_in") => Ok(Type::PacketIn),
            (Name::Extern, "packet_out") => Ok(Type::PacketOut),
            _ => bail!("`{name}` is no type"),
        }
    }

    fn declaration(&mut self) -> Result<()> {
        // The interpreter initializes every variable to 0, as this annotation asks for.
        self.tokens.accept("@pa_auto_init_metadata");
        let word = self.tokens.next()?;
        let (name, meaning) = match &*word {
            "typedef" => {
                let kind = self.kind()?;
                (self.tokens.identifier()?, Name::Type(kind))
            }
            "const" => {
                let (kind, name) = (self.kind()?, self.tokens.identifier()?);
                self.tokens.expect("=")?;
                (name, Name::Constant(Value::constant(kind.clone(), self.constant(&kind)?)))
            }
            "extern" => (self.tokens.identifier()?, Name::Extern),
            "enum" => {
                let name = self.tokens.identifier()?;
                let members = self.list(["{", "}"], |this| this.tokens.identifier())?;
                return self
                    .declare(Rc::clone(&name), Name::Type(Type::Enum(name, members.into())));
            }
            "header" | "struct" => return self.composite(&*word == "header"),
            "action" => return self.action(),
            "parser" | "control" => {
                let name = self.tokens.identifier()?;
                self.declare(name, Name::Block(&*word == "parser", self.tokens.at))?;
                return self.tokens.skip_block();
            }
            "V1Switch" | "Pipeline" | "Switch" => {
                self.lookup(&word)?;
                let blocks = self.list(["(", ")"], Self::package_argument)?.concat();
                (self.tokens.identifier()?, Name::Package(blocks))
            }
            other => bail!("the interpreter does not support the declaration `{other}`"),
        };
        self.tokens.expect(";")?;
        self.declare(name, meaning)
    }

    fn package_argument(&mut self) -> Result<Vec<Rc<Callable>>> {
        let name = self.tokens.identifier()?;
        match self.lookup(&name)? {
            Name::Package(blocks) => Ok(blocks),
            Name::Block(is_parser, at) => {
                let arguments = self.list(["(", ")"], Self::expression)?;
                Ok(vec![self.instantiate(is_parser, at, arguments)?])
            }
            _ => bail!("`{name}` is no parser, control or package"),
        }
    }

    fn composite(&mut self, is_header: bool) -> Result<()> {
        let (name, mut slots) = (self.tokens.identifier()?, usize::from(is_header));
        let fields = self.braced(|this| {
            let is_writable = !this.tokens.accept("@padding");
            let (kind, name, slot) = (this.kind()?, this.tokens.identifier()?, slots);
            this.tokens.expect(";")?;
            slots += kind.slots();
            Ok((name, Place { slot, kind, is_writable }))
        })?;
        if is_header {
            let bits: u32 = fields.iter().map(|field| field.1.kind.width()).sum::<Result<_>>()?;
            ensure!(bits.is_multiple_of(8), "the header {name} has {bits} bits, not whole bytes");
        }
        let composite = Composite { name: Rc::clone(&name), is_header, fields, slots };
        self.declare(name, Name::Type(Type::Composite(Rc::new(composite))))
    }

    fn parameters(&mut self) -> Result<Vec<(Direction, Place)>> {
        self.list(["(", ")"], |this| {
            let words =
                [("in", Direction::In), ("out", Direction::Out), ("inout", Direction::InOut)];
            let found = words.into_iter().find(|word| this.tokens.accept(word.0));
            let direction = found.map_or(Direction::None, |word| word.1);
            let (kind, name) = (this.kind()?, this.tokens.identifier()?);
            let place = this.allocate(kind, matches!(direction, Direction::Out | Direction::InOut));
            this.declare(name, Name::Variable(place.clone()))?;
            Ok((direction, place))
        })
    }

    /// Reads the parameters and the body of an action or a method.
    pub(super) fn function(&mut self) -> Result<Rc<Callable>> {
        self.scoped(|this| {
            Ok(Rc::new(Callable { parameters: this.parameters()?, body: this.block()? }))
        })
    }

    fn action(&mut self) -> Result<()> {
        let (name, action) = (self.tokens.identifier()?, self.function()?);
        self.declare(name, Name::Action(action))
    }

    /// Compiles an instance of the parser or control whose parameters start at this token.
    fn instantiate(
        &mut self,
        is_parser: bool,
        at: usize,
        arguments: Vec<Value>,
    ) -> Result<Rc<Callable>> {
        let (resume, outer) = (self.tokens.at, self.scopes.split_off(1));
        self.tokens.at = at;
        let instance = self.scoped(|this| {
            let parameters = this.parameters()?;
            this.constructor_parameters(arguments)?;
            let body = if is_parser { this.parser_body() } else { this.control_body() }?;
            Ok(Rc::new(Callable { parameters, body }))
        })?;
        self.tokens.at = resume;
        self.scopes.extend(outer);
        Ok(instance)
    }

    fn constructor_parameters(&mut self, arguments: Vec<Value>) -> Result<()> {
        let parameters = match self.tokens.peek(0) {
            "(" => self.list(["(", ")"], |this| Ok((this.kind()?, this.tokens.identifier()?)))?,
            _ => Vec::new(),
        };
        ensure!(parameters.len() == arguments.len(), "expected {} arguments", parameters.len());
        for ((kind, name), argument) in parameters.into_iter().zip(arguments) {
            let value = argument.convert(&kind)?.known()?;
            self.declare(name, Name::Constant(Value::constant(kind, value)))?;
        }
        Ok(())
    }

    fn control_body(&mut self) -> Result<Code> {
        self.tokens.expect("{")?;
        let mut steps = Vec::new();
        while !self.tokens.accept("apply") {
            if self.tokens.accept("action") {
                self.action()?;
            } else if self.tokens.accept("table") {
                self.table()?;
            } else if self.is_type(self.tokens.peek(0)) {
                steps.push(self.variable()?);
            } else {
                self.instance()?;
            }
        }
        steps.push(self.block()?);
        self.tokens.expect("}")?;
        Ok(sequence(steps))
    }

    fn parser_body(&mut self) -> Result<Code> {
        self.states = vec!["accept".into(), "start".into()];
        let mut bodies = BTreeMap::new();
        self.braced(|this| {
            if !this.tokens.accept("state") {
                return this.instance();
            }
            let (name, body) = (this.tokens.identifier()?, this.parser_state()?);
            ensure!(bodies.insert(Rc::clone(&name), body).is_none(), "`{name}` is declared twice");
            Ok(())
        })?;
        let body = |name| bodies.remove(name).with_context(|| format!("no state `{name}`"));
        let states = self.states[1..].iter().map(body).collect::<Result<Vec<_>>>()?;
        Ok(code(move |state| {
            let mut current = 1;
            for _ in 0..STATES_MAX {
                current = usize::try_from(states[current - 1](state)?)?;
                if current == 0 {
                    return Ok(0);
                }
            }
            bail!("the parser is in a loop")
        }))
    }

    /// Reads the instantiation of a control or an extern.
    fn instance(&mut self) -> Result<()> {
        let of = self.tokens.next()?;
        let (is_parser, at) = match self.lookup(&of)? {
            Name::Block(is_parser, at) => (is_parser, at),
            Name::Extern => return self.object(&of),
            _ => bail!("`{of}` cannot be instantiated"),
        };
        ensure!(!is_parser, "the interpreter does not support nested parsers");
        let (arguments, name) =
            (self.list(["(", ")"], Self::expression)?, self.tokens.identifier()?);
        self.tokens.expect(";")?;
        self.path.push(Rc::clone(&name));
        let instance = self.instantiate(is_parser, at, arguments)?;
        self.path.pop();
        self.declare(name, Name::Instance(instance))
    }
}
