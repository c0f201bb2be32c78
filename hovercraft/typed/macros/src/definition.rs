//! Reads the options and the methods of a `#[service]` block.

use std::collections::BTreeSet;

use proc_macro2::{Group, Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt as _;
use syn::parse::Parser as _;
use syn::{
    Attribute, Error, Expr, FnArg, ImplItem, ImplItemFn, ItemImpl, LitInt, LitStr, Pat, Result,
    ReturnType, Signature, Type, Visibility, parse_quote,
};

/// The attributes of methods that this macro consumes.
const ATTRIBUTES: [&str; 7] =
    ["since", "removed_in", "operator", "timer", "migrate", "session_closed", "metrics"];

pub(crate) struct Definition {
    /// The service's struct.
    pub(crate) state: Ident,
    pub(crate) options: Options,
    pub(crate) methods: Vec<Method>,
    /// The rest is still generated, so that each mistake causes few further errors.
    pub(crate) errors: Vec<Error>,
}

pub(crate) struct Options {
    pub(crate) name: String,
    pub(crate) versions: Expr,
    pub(crate) settings: Type,
    pub(crate) events: Type,
    pub(crate) event_bytes: Option<Expr>,
    pub(crate) acknowledged_from: Option<u16>,
    pub(crate) callers_from: Option<u16>,
}

/// A method that clients or the runtime call.
pub(crate) struct Method {
    pub(crate) ident: Ident,
    pub(crate) role: Role,
    /// The first version that has it. For a migration, it is the version that it migrates to.
    pub(crate) since: u16,
    /// The first version that no longer has it.
    pub(crate) removed_in: Option<u16>,
    pub(crate) needs_operator: bool,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) returns: Type,
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Role {
    Write,
    Read,
    Timer,
    Migration,
    SessionClosed,
    Metrics,
}

pub(crate) enum Parameter {
    Context,
    Caller,
    Argument(Box<Argument>),
}

pub(crate) struct Argument {
    pub(crate) name: Ident,
    pub(crate) ty: Type,
}

impl Definition {
    /// Also removes the macro's attributes from the block.
    pub(crate) fn parse(options: TokenStream, block: &mut ItemImpl) -> Result<Self> {
        let mut functions = Vec::new();
        for item in &mut block.items {
            if let ImplItem::Fn(function) = item {
                let is_own =
                    |it: &mut Attribute| ATTRIBUTES.iter().any(|name| it.path().is_ident(name));
                let own: Vec<_> = function.attrs.extract_if(.., is_own).collect();
                functions.push((own, &*function));
            }
        }
        let state = match &*block.self_ty {
            Type::Path(ty) if block.trait_.is_none() => ty.path.get_ident(),
            _ => None,
        };
        let Some(state) = state.cloned() else {
            let text = "`#[service]` needs a block such as `impl Ledger`, without a trait, a path or generics";
            return Err(Error::new_spanned(&block.self_ty, text));
        };
        let (mut methods, mut errors) = (Vec::new(), Vec::new());
        for (attributes, function) in functions {
            match Method::parse(&state, &attributes, function) {
                Ok(method) => methods.extend(method),
                Err(error) => errors.push(error),
            }
        }
        let mut service = Self { state, options: Options::parse(options)?, methods, errors };
        let checks = [service.check_callers(), service.check_timers()];
        service.errors.extend(checks.into_iter().filter_map(Result::err));
        Ok(service)
    }

    /// Tracking callers changes the replicated state, so it must not begin by accident in a running version.
    fn check_callers(&self) -> Result<()> {
        let needs_callers =
            |it: &&Method| it.has_caller() || it.needs_operator || it.role == Role::SessionClosed;
        let lacks_them =
            |it: &&Method| self.options.callers_from.is_none_or(|first| it.since < first);
        let Some(method) = self.methods.iter().filter(needs_callers).find(lacks_them) else {
            return Ok(());
        };
        let text = "this method needs callers. In a new service, add `callers_from = 1` to `#[service]`. A running \
                    service needs a new version N, `callers_from = N`, and a new method with `#[since(N)]`";
        Err(Error::new(method.ident.span(), text))
    }

    fn check_timers(&self) -> Result<()> {
        let mut keys = BTreeSet::new();
        let mut arguments = self.with_role(Role::Timer).flat_map(Method::arguments);
        let repeated = arguments.find(|key| !keys.insert(key.ty.to_token_stream().to_string()));
        let text = "another `#[timer]` method takes this type. Wrap the key in a struct of its own";
        repeated.map_or(Ok(()), |key| Err(Error::new_spanned(&key.ty, text)))
    }

    pub(crate) fn with_role(&self, role: Role) -> impl Iterator<Item = &Method> {
        self.methods.iter().filter(move |method| method.role == role)
    }

    /// The methods that clients call.
    pub(crate) fn calls(&self) -> impl Iterator<Item = &Method> {
        self.methods.iter().filter(|method| method.is_call())
    }
}

impl Options {
    fn parse(tokens: TokenStream) -> Result<Self> {
        let mut options = Self {
            name: String::new(),
            versions: parse_quote!(1..=1),
            settings: parse_quote!(()),
            events: parse_quote!(()),
            event_bytes: None,
            acknowledged_from: None,
            callers_from: None,
        };
        let parser = syn::meta::parser(|option| {
            match option.path.require_ident()?.to_string().as_str() {
                "name" => options.name = option.value()?.parse::<LitStr>()?.value(),
                "versions" => options.versions = option.value()?.parse()?,
                "settings" => options.settings = option.value()?.parse()?,
                "events" => options.events = option.value()?.parse()?,
                "event_bytes" => options.event_bytes = Some(option.value()?.parse()?),
                "acknowledged_from" => {
                    options.acknowledged_from =
                        Some(option.value()?.parse::<LitInt>()?.base10_parse()?);
                }
                "callers_from" => {
                    options.callers_from = Some(option.value()?.parse::<LitInt>()?.base10_parse()?);
                }
                _ => {
                    let text = "the options are `name`, `versions`, `settings`, `events`, `event_bytes`, \
                                `acknowledged_from` and `callers_from`";
                    return Err(option.error(text));
                }
            }
            Ok(())
        });
        parser.parse2(tokens)?;
        if options.name.is_empty() {
            let text =
                "write `#[service(name = \"…\")]`, with the value of `service` in cluster.ron";
            return Err(Error::new(Span::call_site(), text));
        }
        Ok(options)
    }
}

impl Method {
    /// Returns `None` for a helper.
    fn parse(
        state: &Ident,
        attributes: &[Attribute],
        function: &ImplItemFn,
    ) -> Result<Option<Self>> {
        let signature = &function.sig;
        let fail = |text| Err(Error::new(signature.ident.span(), text));
        let Marks { role, since, removed_in, needs_operator } = Marks::parse(attributes)?;
        let is_public = matches!(function.vis, Visibility::Public(_));
        if role.is_none() && !(is_public && signature.receiver().is_some()) {
            let text = "only a `pub` method with `&self` or `&mut self` is a call";
            return if attributes.is_empty() { Ok(None) } else { fail(text) };
        }
        if signature.asyncness.is_some() || !signature.generics.params.is_empty() {
            return fail("a method of a service cannot be async or generic");
        }
        if function.attrs.iter().any(|it| it.path().is_ident("cfg")) {
            return fail(
                "a method of a service cannot depend on `cfg`, because all builds must agree",
            );
        }
        let is_mutable = has_mutable_receiver(signature)?;
        let returns = match &signature.output {
            ReturnType::Default => parse_quote!(()),
            ReturnType::Type(_, ty) => name_self(ty, state)?,
        };
        let typed = signature.inputs.iter().filter_map(|input| match input {
            FnArg::Typed(typed) => Some(typed),
            FnArg::Receiver(_) => None,
        });
        let parse = |(place, typed): (usize, &syn::PatType)| {
            Ok(Parameter::new(place, &typed.pat, name_self(&typed.ty, state)?))
        };
        let method = Self {
            ident: signature.ident.clone(),
            role: role.unwrap_or(if is_mutable { Role::Write } else { Role::Read }),
            since,
            removed_in,
            needs_operator,
            parameters: typed.enumerate().map(parse).collect::<Result<_>>()?,
            returns,
        };
        method.defect(is_mutable).map_or(Ok(Some(method)), fail)
    }

    fn defect(&self, is_mutable: bool) -> Option<&'static str> {
        let arguments = self.arguments().count();
        let is_callback =
            is_mutable && matches!(&self.returns, Type::Tuple(it) if it.elems.is_empty());
        let is_borrowed =
            |it: &Argument| has_token(&it.ty, &["&"]) && !it.is_text() && !it.is_bytes();
        let is_hashed = |ty: &Type| has_token(ty, &["HashMap", "HashSet"]);
        let has_hash_table =
            self.arguments().any(|it| is_hashed(&it.ty)) || is_hashed(&self.returns);
        Some(match self.role {
            _ if self.removed_in.is_some_and(|version| version <= self.since) => {
                "`#[removed_in]` must name a version after the first one that has this method"
            }
            Role::Migration | Role::SessionClosed | Role::Metrics if self.removed_in.is_some() => {
                "`#[removed_in]` applies only to a call or a timer"
            }
            Role::Write | Role::Read if self.arguments().any(is_borrowed) => {
                "an argument must be an owned value, `&str` or `&[u8]`"
            }
            Role::Write | Role::Read if has_token(&self.returns, &["&"]) => {
                "a call must return an owned value, such as `String` instead of `&str`"
            }
            Role::Write | Role::Read if has_hash_table => {
                "use `BTreeMap` or `BTreeSet`, because a hash table has another order on each node"
            }
            Role::Write | Role::Read => return None,
            _ if self.needs_operator => "`#[operator]` applies only to a call",
            Role::Timer
                if !is_callback || arguments != 1 || self.has_caller() || self.since > 1 =>
            {
                "write `#[timer] fn name(&mut self, context: &mut Context<Self>, key: Key)`, without a return type or `#[since]`"
            }
            Role::Migration if !is_callback || arguments > 0 || self.has_caller() => {
                "write `#[migrate(to = VERSION)] fn name(&mut self, context: &mut Context<Self>)`. It fails by panicking"
            }
            Role::SessionClosed if !is_callback || arguments > 0 => {
                "write `#[session_closed] fn name(&mut self, context: &mut Context<Self>, caller: Caller)`"
            }
            Role::Metrics if is_mutable || self.parameters.len() != 1 || self.since > 1 => {
                "write `#[metrics] fn name(&self, report: &mut dyn FnMut(Metric))`, without `#[since]`"
            }
            _ => return None,
        })
    }

    /// The name in requests and snapshots.
    pub(crate) fn name(&self) -> String {
        self.ident.unraw().to_string()
    }

    /// The condition under which the variable `version` names a version that has this method.
    pub(crate) fn exists(&self) -> TokenStream {
        let since = self.since;
        let end = self.removed_in.iter();
        quote!(version >= #since #(&& version < #end)*)
    }

    fn is_call(&self) -> bool {
        matches!(self.role, Role::Write | Role::Read)
    }

    pub(crate) fn has_context(&self) -> bool {
        self.parameters.iter().any(|parameter| matches!(parameter, Parameter::Context))
    }

    pub(crate) fn has_caller(&self) -> bool {
        self.parameters.iter().any(|it| matches!(it, Parameter::Caller))
    }

    pub(crate) fn arguments(&self) -> impl Iterator<Item = &Argument> {
        self.parameters.iter().filter_map(|parameter| match parameter {
            Parameter::Argument(argument) => Some(&**argument),
            _ => None,
        })
    }

    /// Whether an `Err` undoes it. The generated code checks that no other alias hides a `Result`.
    pub(crate) fn returns_result(&self) -> bool {
        last_name(&self.returns).is_some_and(|name| name == "Result")
    }
}

/// The attributes of a method.
struct Marks {
    role: Option<Role>,
    since: u16,
    removed_in: Option<u16>,
    needs_operator: bool,
}

impl Marks {
    fn parse(attributes: &[Attribute]) -> Result<Self> {
        let (mut role, mut since, mut needs_operator) = (None, None, false);
        let mut removed_in = None;
        for attribute in attributes {
            let name = attribute.path().require_ident()?.to_string();
            if name == "removed_in" {
                removed_in = Some(attribute.parse_args::<LitInt>()?.base10_parse()?);
                continue;
            }
            let version = match name.as_str() {
                "since" => Some(attribute.parse_args::<LitInt>()?.base10_parse()?),
                "migrate" => Some(migration_version(attribute)?),
                _ => attribute.meta.require_path_only().map(|_| None)?,
            };
            let marked = match name.as_str() {
                "timer" => Some(Role::Timer),
                "migrate" => Some(Role::Migration),
                "session_closed" => Some(Role::SessionClosed),
                "metrics" => Some(Role::Metrics),
                _ => None,
            };
            if role.and(marked).is_some() || since.and(version).is_some() {
                return Err(Error::new_spanned(attribute, "this contradicts an earlier attribute"));
            }
            if version == Some(0) {
                return Err(Error::new_spanned(attribute, "versions begin at 1"));
            }
            (role, since) = (role.or(marked), since.or(version));
            needs_operator |= name == "operator";
        }
        Ok(Self { role, since: since.unwrap_or(1), removed_in, needs_operator })
    }
}

fn migration_version(attribute: &Attribute) -> Result<u16> {
    let mut version = None;
    let parsed = attribute.parse_nested_meta(|option| {
        let value = option.value()?.parse::<LitInt>()?.base10_parse()?;
        version = option.path.is_ident("to").then_some(value);
        Ok(())
    });
    let error = || Error::new_spanned(attribute, "write `#[migrate(to = VERSION)]`");
    parsed.ok().and(version).ok_or_else(error)
}

impl Parameter {
    fn new(place: usize, pattern: &Pat, ty: Type) -> Self {
        let name = match pattern {
            Pat::Ident(pattern) => pattern.ident.clone(),
            _ => format_ident!("argument_{place}"),
        };
        match &ty {
            Type::Reference(it) if last_name(&it.elem).is_some_and(|it| it == "Context") => {
                Self::Context
            }
            _ if last_name(&ty).is_some_and(|it| it == "Caller") => Self::Caller,
            _ => Self::Argument(Box::new(Argument { name, ty })),
        }
    }
}

impl Argument {
    /// The name in descriptions and rejections. A leading underscore only silences the compiler.
    pub(crate) fn label(&self) -> String {
        self.name.unraw().to_string().trim_start_matches('_').to_owned()
    }

    fn borrows(&self, name: &str) -> bool {
        matches!(&self.ty, Type::Reference(it) if it.elem.to_token_stream().to_string() == name)
    }

    fn is_text(&self) -> bool {
        self.borrows("str")
    }

    pub(crate) fn is_bytes(&self) -> bool {
        self.borrows("[u8]")
    }
}

fn has_mutable_receiver(signature: &Signature) -> Result<bool> {
    let receiver = signature.receiver().map(|it| it.to_token_stream().to_string().replace(' ', ""));
    match receiver.as_deref() {
        Some("&mutself") => Ok(true),
        Some("&self") => Ok(false),
        _ => Err(Error::new(signature.ident.span(), "take `&self` or `&mut self`")),
    }
}

fn last_name(ty: &Type) -> Option<&Ident> {
    match ty {
        Type::Path(ty) => ty.path.segments.last().map(|segment| &segment.ident),
        Type::Group(group) => last_name(&group.elem),
        _ => None,
    }
}

fn has_token(tokens: &impl ToTokens, wanted: &[&str]) -> bool {
    tokens.to_token_stream().into_iter().any(|token| match token {
        TokenTree::Group(group) => has_token(&group.stream(), wanted),
        other => wanted.contains(&other.to_string().as_str()),
    })
}

/// Replaces `Self`, which means another type in the clients.
fn name_self(ty: &Type, state: &Ident) -> Result<Type> {
    fn replace(tokens: TokenStream, state: &Ident) -> TokenStream {
        let replace_one = |token| match token {
            TokenTree::Ident(name) if name == "Self" => state.clone().into(),
            TokenTree::Group(group) => {
                Group::new(group.delimiter(), replace(group.stream(), state)).into()
            }
            other => other,
        };
        tokens.into_iter().map(replace_one).collect()
    }
    syn::parse2(replace(ty.to_token_stream(), state))
}
