//! Generates a service's requests, its blocking client and its asynchronous client.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote};

use crate::definition::{Definition, Method, Role};
use crate::support;

/// The same call in each of the three types.
struct Functions {
    request: TokenStream,
    blocking: TokenStream,
    asynchronous: TokenStream,
}

pub(crate) fn generate(service: &Definition) -> TokenStream {
    let (state, support) = (&service.state, support());
    let requests = format_ident!("{state}Request");
    let (blocking, asynchronous) =
        (format_ident!("{state}Client"), format_ident!("Async{state}Client"));
    let functions: Vec<_> = service.calls().map(|it| functions(state, &requests, it)).collect();
    let (request_functions, blocking_functions, asynchronous_functions) = (
        functions.iter().map(|it| &it.request),
        functions.iter().map(|it| &it.blocking),
        functions.iter().map(|it| &it.asynchronous),
    );
    let allow = quote! {
        #[allow(dead_code, unreachable_pub, private_interfaces, clippy::all, reason = "it is generated")]
    };
    let about_requests =
        format!("Encodes the calls of `{state}`, for tests and for `Client::submit`.");
    let about_blocking =
        format!("A blocking client of `{state}`. It dereferences to the client inside.");
    let about_asynchronous = format!("An async client of `{state}`. All clones share one session.");
    quote! {
        #[doc = #about_requests]
        #allow
        #[derive(Debug)]
        #[non_exhaustive]
        pub struct #requests;

        #allow
        impl #requests { #(#request_functions)* }

        #[doc = #about_blocking]
        #allow
        #[derive(Debug)]
        pub struct #blocking<BackEnd = #support::Udp>(#support::Client<BackEnd>);

        #allow
        impl<BackEnd: #support::Queue> #blocking<BackEnd> {
            /// Sends the calls through this client.
            pub fn new(client: #support::Client<BackEnd>) -> Self { Self(client) }

            /// The client inside, for example to close it.
            pub fn into_inner(self) -> #support::Client<BackEnd> { self.0 }

            #(#blocking_functions)*
        }

        impl<BackEnd> ::core::ops::Deref for #blocking<BackEnd> {
            type Target = #support::Client<BackEnd>;
            fn deref(&self) -> &Self::Target { &self.0 }
        }

        impl<BackEnd> ::core::ops::DerefMut for #blocking<BackEnd> {
            fn deref_mut(&mut self) -> &mut Self::Target { &mut self.0 }
        }

        #[doc = #about_asynchronous]
        #allow
        #[derive(Clone, Debug)]
        pub struct #asynchronous(#support::AsyncClient);

        #allow
        impl #asynchronous {
            /// Sends the calls through this client.
            pub fn new(client: #support::AsyncClient) -> Self { Self(client) }

            /// The client inside, for example to close it.
            pub fn into_inner(self) -> #support::AsyncClient { self.0 }

            #(#asynchronous_functions)*
        }

        impl ::core::ops::Deref for #asynchronous {
            type Target = #support::AsyncClient;
            fn deref(&self) -> &Self::Target { &self.0 }
        }
    }
}

fn functions(state: &Ident, requests: &Ident, method: &Method) -> Functions {
    let (ident, name, returns, support) =
        (&method.ident, method.name(), &method.returns, support());
    let (kind, noun) = match method.role {
        Role::Write => (quote!(Write), "write"),
        _ => (quote!(Read), "read"),
    };
    let about = format!("The {noun} `{state}::{name}`.");
    let (results, constructor) = if method.returns_result() {
        let fallible = quote!(<#returns as #support::Fallible>);
        (quote!(#fallible::Value, #fallible::Error), quote!(fallible_request))
    } else {
        (quote!(#returns), quote!(infallible_request))
    };
    let names: Vec<_> = method.arguments().map(|argument| &argument.name).collect();
    let types = method.arguments().map(|argument| &argument.ty);
    let parameters = quote!(#(#names: #types),*);
    let values = method.arguments().map(|argument| {
        let name = &argument.name;
        if argument.is_bytes() { quote!(#support::ByteString::new(#name)) } else { quote!(#name) }
    });
    let request = quote!(#requests::#ident(#(#names),*));
    let service = quote!(<#state as #support::TypedService>::NAME);
    Functions {
        request: quote! {
            #[doc = #about]
            pub fn #ident(#parameters) -> #support::Request<#results> {
                #support::#constructor(#support::Kind::#kind, &(#name, #(#values,)*))
            }
        },
        blocking: quote! {
            #[doc = #about]
            pub fn #ident(&mut self, #parameters) -> #support::Call<'_, BackEnd, #results> {
                #support::call(&mut self.0, #service, #request)
            }
        },
        asynchronous: quote! {
            #[doc = #about]
            pub fn #ident(&self, #parameters) -> #support::AsyncCall<#results> {
                #support::async_call(&self.0, #service, #request)
            }
        },
    }
}
