//! Generates the methods of `TypedService` that describe each version.

use proc_macro2::TokenStream;
use quote::quote;

use crate::definition::{Definition, Method, Role};
use crate::support;

pub(crate) fn generate(service: &Definition) -> TokenStream {
    let support = support();
    let methods = service.methods.iter().map(|method| {
        let since = method.since;
        let name = method.name();
        let keys = method.arguments().map(|key| &key.ty);
        let statement = match method.role {
            Role::Write | Role::Read => call(method),
            Role::Timer => quote!(#(describer.timer::<#keys>(#name);)*),
            Role::Migration => quote!(describer.migration(#since);),
            Role::SessionClosed => quote!(describer.session_closed();),
            Role::Metrics => return TokenStream::new(),
        };
        let exists = method.exists();
        quote!(if #exists { #statement })
    });
    quote! {
        fn describe(describer: &mut #support::Describer) {
            let version = describer.version();
            #(#methods)*
        }

        fn interfaces() -> &'static [::std::string::String] {
            static ALL: ::std::sync::OnceLock<::std::vec::Vec<::std::string::String>> = ::std::sync::OnceLock::new();
            ALL.get_or_init(#support::describe_all::<Self>)
        }
    }
}

fn call(method: &Method) -> TokenStream {
    let support = support();
    let Method { returns, needs_operator, .. } = method;
    let name = method.name();
    let is_write = method.role == Role::Write;
    let arguments = method.arguments().map(|argument| {
        let label = argument.label();
        let ty = &argument.ty;
        quote!(describer.argument::<#ty>(#label))
    });
    let fallible = quote!(<#returns as #support::Fallible>);
    let results = if method.returns_result() {
        quote! {
            value: describer.shape::<#fallible::Value>(),
            error: ::core::option::Option::Some(describer.shape::<#fallible::Error>()),
        }
    } else {
        quote!(value: describer.shape::<#returns>(), error: ::core::option::Option::None,)
    };
    quote! {
        let call = #support::DescribedCall {
            name: ::std::string::String::from(#name),
            write: #is_write,
            operator: #needs_operator,
            arguments: ::std::vec![#(#arguments),*],
            #results
        };
        describer.call(call);
    }
}
