//! Generates the implementation of `TypedService`, which decodes requests and calls the methods.

use proc_macro2::{Literal, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned as _;

use crate::definition::{Definition, Method, Options, Parameter, Role};
use crate::{description, support};

pub(crate) fn generate(service: &Definition) -> TokenStream {
    let (state, support) = (&service.state, support());
    let Options { settings, events, .. } = &service.options;
    let constants = constants(service);
    let calls = service.calls().enumerate().map(|(position, method)| call_arm(position, method));
    let description = description::generate(service);
    let timers = service.with_role(Role::Timer).map(timer_arm);
    let callbacks = |role, comparison: TokenStream| {
        service.with_role(role).map(move |method| {
            let (since, invocation) = (method.since, invocation(method, &quote!(self)));
            quote!(if version #comparison #since { #invocation; })
        })
    };
    let migrations = callbacks(Role::Migration, quote!(==));
    let closings = callbacks(Role::SessionClosed, quote!(>=));
    let metrics = service.with_role(Role::Metrics).map(|method| &method.ident);
    let timer_keys = service.with_role(Role::Timer).flat_map(|method| {
        let name = method.name();
        method.arguments().map(move |key| {
            let (key, support) = (&key.ty, crate::support());
            quote!(impl #support::OnTimer<#key> for #state { const METHOD: &'static str = #name; })
        })
    });
    let checks = checks(service);
    quote! {
        #[automatically_derived]
        #[allow(unused_variables, clippy::all, clippy::too_many_lines, reason = "it is generated")]
        impl #support::TypedService for #state {
            type Settings = #settings;
            type Event = #events;
            #constants

            #[inline]
            fn method(name: &[u8], version: u16) -> ::core::option::Option<(usize, #support::Method<Self>)> {
                match name { #(#calls)* _ => ::core::option::Option::None }
            }

            #description

            fn timer(name: &str) -> ::core::option::Option<#support::TimerHandler<Self>> {
                match name { #(#timers)* _ => ::core::option::Option::None }
            }

            fn migrate_to(&mut self, context: &mut #support::Context<'_, Self>, version: u16) {
                #(#migrations)*
            }

            fn close_session(&mut self, context: &mut #support::Context<'_, Self>, caller: #support::Caller) {
                let version = context.version();
                #(#closings)*
            }

            fn report_metrics(&self, report: &mut dyn FnMut(#support::Metric)) {
                #(Self::#metrics(self, report);)*
            }
        }
        #(#timer_keys)*
        #checks
    }
}

fn constants(service: &Definition) -> TokenStream {
    let (Options { name, versions, event_bytes, .. }, support) = (&service.options, support());
    let optional = |version| match version {
        Some::<u16>(version) => quote!(::core::option::Option::Some(#version)),
        None => quote!(::core::option::Option::None),
    };
    let callers_from = optional(service.options.callers_from);
    let acknowledged_from = optional(service.options.acknowledged_from);
    let reads_context = service.with_role(Role::Read).any(Method::has_context);
    let calls = service.calls().map(Method::name);
    let has_timers = service.with_role(Role::Timer).next().is_some();
    let event_bytes = event_bytes.as_ref().map_or(quote!(#support::EVENT_BYTES), |it| quote!(#it));
    quote! {
        const NAME: &'static str = #name;
        const VERSIONS: ::core::ops::RangeInclusive<u16> = #versions;
        const CRATE_VERSION: ::core::option::Option<&'static str> = ::core::option_env!("CARGO_PKG_VERSION");
        const EVENT_BYTES: u64 = #event_bytes;
        const HAS_TIMERS: bool = #has_timers;
        const CALLERS_FROM: ::core::option::Option<u16> = #callers_from;
        const ACKNOWLEDGED_FROM: ::core::option::Option<u16> = #acknowledged_from;
        const READS_CONTEXT: bool = #reads_context;
        const PANICS_UNWIND: bool = ::core::cfg!(panic = "unwind");
        const CALLS: &'static [&'static str] = &[#(#calls),*];
    }
}

/// The rules that need the compiler's knowledge of types.
fn checks(service: &Definition) -> TokenStream {
    let (state, support) = (&service.state, support());
    let newest = service
        .methods
        .iter()
        .map(|method| method.removed_in.unwrap_or(method.since))
        .max()
        .unwrap_or(1);
    let aliases = service.calls().filter(|method| !method.returns_result()).map(|method| {
        let returns = &method.returns;
        quote_spanned! {returns.span()=>
            const _: () = {
                #[allow(unused_imports, reason = "it is unused if the check fails")]
                use #support::AnyReturnType as _;
                ::core::assert!(
                    !#support::Returns::<#returns>::IS_RESULT,
                    "write this type as `Result<T, E>`, so that an error undoes the call"
                );
            };
        }
    });
    quote! {
        const _: () = #support::check::<#state>(#newest);
        #(#aliases)*
    }
}

/// Calls a method with the variables `context`, `caller` and `argument_N`.
fn invocation(method: &Method, receiver: &TokenStream) -> TokenStream {
    let (ident, mut places) = (&method.ident, 0_usize..);
    let values = method.parameters.iter().map(|parameter| match parameter {
        Parameter::Context => format_ident!("context"),
        Parameter::Caller => format_ident!("caller"),
        Parameter::Argument(_) => format_ident!("argument_{}", places.next().unwrap_or_default()),
    });
    quote!(Self::#ident(#receiver, #(#values),*))
}

fn call_arm(position: usize, method: &Method) -> TokenStream {
    let support = support();
    let name = Literal::byte_string(method.name().as_bytes());
    let exists = method.exists();
    let kind = if method.role == Role::Write { quote!(Write) } else { quote!(Read) };
    let operator = method.needs_operator.then(|| quote!(context.require_operator()?;));
    let caller = method.has_caller().then(|| quote!(let caller = context.require_caller()?;));
    let arguments = method.arguments().enumerate().map(|(place, argument)| {
        let (variable, ty) = (format_ident!("argument_{place}"), &argument.ty);
        let label = argument.label();
        quote!(let #variable = arguments.take::<#ty>(#label)?;)
    });
    let invocation = invocation(method, &quote!(state));
    let write =
        if method.returns_result() { quote!(reply_with_result) } else { quote!(reply_with_value) };
    quote! {
        #name if #exists => {
            ::core::option::Option::Some((#position, #support::Method::#kind(|state, context, arguments, reply| {
                #operator
                #caller
                #(#arguments)*
                arguments.end()?;
                ::core::result::Result::Ok(#support::#write(reply, &#invocation))
            })))
        }
    }
}

fn timer_arm(method: &Method) -> TokenStream {
    let (name, support) = (method.name(), support());
    let invocation = invocation(method, &quote!(state));
    quote! {
        #name => ::core::option::Option::Some(|target, input| {
            let argument_0 = #support::State::load(input)?;
            if let ::core::option::Option::Some((state, context)) = target {
                #invocation;
            }
            ::core::result::Result::Ok(())
        }),
    }
}
