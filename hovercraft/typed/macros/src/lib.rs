//! The macros of `hovercraft_sdk::typed`, which documents them.
//!
//! They generate as little as possible. The logic is in `hovercraft-typed` and in the SDK.
#![forbid(unsafe_code)]

mod clients;
mod definition;
mod description;
mod dispatch;
mod state;

use proc_macro2::TokenStream;
use quote::quote;
use syn::{DeriveInput, ItemImpl, parse_macro_input};

use crate::definition::Definition;

/// Saves and restores every field of a struct or an enum.
#[proc_macro_derive(State)]
pub fn derive_state(item: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let item = parse_macro_input!(item as DeriveInput);
    state::derive(&item).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Makes the `pub` methods of an `impl` block the calls of a replicated service, and generates its clients.
#[proc_macro_attribute]
pub fn service(
    options: proc_macro::TokenStream,
    block: proc_macro::TokenStream,
) -> proc_macro::TokenStream {
    let mut block = parse_macro_input!(block as ItemImpl);
    let generated = match Definition::parse(options.into(), &mut block) {
        Ok(service) => {
            let errors = service.errors.iter().map(syn::Error::to_compile_error);
            errors.chain([dispatch::generate(&service), clients::generate(&service)]).collect()
        }
        Err(error) => error.into_compile_error(),
    };
    quote! {
        #[allow(unreachable_pub, elided_lifetimes_in_paths, reason = "`pub` marks a call")]
        #block
        #generated
    }
    .into()
}

/// The module that has all items which generated code names.
fn support() -> TokenStream {
    quote!(::hovercraft_sdk::typed::macro_support)
}
