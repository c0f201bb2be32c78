//! `#[derive(State)]`.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::{ToTokens as _, format_ident, quote, quote_spanned};
use syn::ext::IdentExt as _;
use syn::spanned::Spanned as _;
use syn::{Data, DeriveInput, Error, Member, Result, Type, parse_quote};

use crate::support;

/// A struct, or a variant of an enum.
struct Shape {
    /// `Self` or `Self::Variant`.
    path: TokenStream,
    /// `None` for a struct.
    variant: Option<String>,
    /// The name in error messages.
    title: String,
    has_names: bool,
    /// In the order of the encoding.
    fields: Vec<Field>,
}

struct Field {
    member: Member,
    name: String,
    /// Its position in the source.
    place: usize,
    /// Its variable in a pattern.
    binding: Ident,
    ty: Type,
}

pub(crate) fn derive(item: &DeriveInput) -> Result<TokenStream> {
    let (name, support) = (&item.ident, support());
    let shapes = match &item.data {
        Data::Struct(data) => vec![Shape::parse(name, None, &data.fields)?],
        Data::Enum(data) => {
            let parse = |it: &syn::Variant| Shape::parse(name, Some(&it.ident), &it.fields);
            data.variants.iter().map(parse).collect::<Result<_>>()?
        }
        Data::Union(_) => return Err(Error::new(name.span(), "use an enum instead of a union")),
    };
    let mut generics = item.generics.clone();
    generics.type_params_mut().for_each(|it| it.bounds.push(parse_quote!(#support::State)));
    let (parameters, arguments, conditions) = generics.split_for_impl();

    let constants = constants(&shapes);
    let patterns: Vec<_> = shapes.iter().map(Shape::pattern).collect();
    let saves = shapes.iter().map(Shape::save);
    let commits = shapes.iter().map(Shape::commit);
    let shape = shape(name, &item.data, &shapes);
    let load = match &item.data {
        Data::Struct(_) => shapes[0].load(),
        _ => load_variant(&name.to_string(), &shapes),
    };
    Ok(quote! {
        #[automatically_derived]
        #[allow(unused_variables, reason = "a type may have no fields")]
        impl #parameters #support::State for #name #arguments #conditions {
            #constants

            fn shape(types: &mut #support::Types) -> #support::Shape {
                #shape
            }

            fn save(&self, output: &mut #support::Encoder) {
                match self { #(#patterns => { #saves })* }
            }

            fn load(
                input: &mut #support::Decoder<'_>,
            ) -> ::core::result::Result<Self, #support::LoadError> {
                #load
            }

            #[inline]
            fn commit(&mut self) {
                match self { #(#patterns => { #commits })* }
            }
        }
    })
}

fn constants(shapes: &[Shape]) -> TokenStream {
    let support = support();
    let (mut versions, mut messages) = (Vec::new(), Vec::new());
    for shape in shapes {
        for field in &shape.fields {
            let state = field.as_state();
            let message = format!(
                "each write would copy the whole collection in the field `{}` of `{}`. Use `Map` or `Set` of \
                 `hovercraft_sdk::typed`, such as `Map<u64, T>` for a list. Put a collection that rarely changes \
                 into an `Arc`",
                field.name, shape.title
            );
            versions.push(quote!(#state::NEWEST));
            messages.push(quote! {
                if #state::COPIED.is_some() {
                    ::core::option::Option::Some(#message)
                } else {
                    ::core::option::Option::None
                }
            });
        }
    }
    // Earlier versions would write such a variant as an empty map, and the earlier release as its name.
    let variants = shapes.iter().filter(|it| it.variant.is_some() && !it.fields.is_empty()).map(|shape| {
        let states = shape.fields.iter().map(Field::as_state);
        quote! {
            ::core::assert!(#(#states::SINCE == 0)||*, "a variant without fields cannot get any. Add a new variant");
        }
    });
    quote! {
        const NEWEST: u16 = {
            #(#variants)*
            #support::newest(&[#(#versions),*])
        };
        const COPIED: ::core::option::Option<&'static str> = #support::first_message(&[#(#messages),*]);
    }
}

/// The expression for the type's form in a description.
fn shape(name: &Ident, data: &Data, shapes: &[Shape]) -> TokenStream {
    let support = support();
    let variants = shapes.iter().map(|shape| {
        let name = &shape.variant;
        let content = shape.describe();
        match shape.is_plain_variant() {
            true => quote!(#support::Variant::new(#name, ::core::option::Option::None)),
            false => quote!(#support::Variant::new(#name, ::core::option::Option::Some(#content))),
        }
    });
    let content = match data {
        Data::Struct(_) => shapes[0].describe(),
        _ => quote!(#support::Shape::Enum(::std::vec![#(#variants),*])),
    };
    let name = name.unraw().to_string();
    quote!(types.of_derived::<Self>(#name, |types| #content))
}

fn load_variant(owner: &str, shapes: &[Shape]) -> TokenStream {
    let support = support();
    let arms = shapes.iter().map(|shape| {
        let (name, has_fields, load) = (&shape.variant, !shape.fields.is_empty(), shape.load());
        quote!((#name, #has_fields) => { #load })
    });
    quote! {
        let (name, has_fields) = input.variant()?;
        match (name.as_str(), has_fields) {
            #(#arms)*
            _ => ::core::result::Result::Err(#support::LoadError::unknown_variant(#owner, &name)),
        }
    }
}

impl Shape {
    fn parse(owner: &Ident, variant: Option<&Ident>, source: &syn::Fields) -> Result<Self> {
        let parse = |(place, (field, member))| Field::parse(owner, field, member, place);
        let fields = source.iter().zip(source.members()).enumerate().map(parse);
        let mut fields = fields.collect::<Result<Vec<_>>>()?;
        let has_names = matches!(source, syn::Fields::Named(_));
        if has_names {
            // The order of keys in deterministic CBOR.
            fields.sort_by_key(|field| (field.name.len(), field.name.clone()));
        }
        Ok(Self {
            path: variant.map_or_else(|| quote!(Self), |variant| quote!(Self::#variant)),
            variant: variant.map(|variant| variant.unraw().to_string()),
            title: variant.map_or_else(|| owner.to_string(), |it| format!("{owner}::{it}")),
            has_names,
            fields,
        })
    }

    fn pattern(&self) -> TokenStream {
        let path = &self.path;
        let members = self.fields.iter().map(|field| &field.member);
        let bindings = self.fields.iter().map(|field| &field.binding);
        quote!(#path { #(#members: #bindings),* })
    }

    /// Whether it is encoded as its name alone.
    fn is_plain_variant(&self) -> bool {
        self.variant.is_some() && self.fields.is_empty()
    }

    /// A struct without fields is an empty map, so that a later version can add some.
    fn is_map(&self) -> bool {
        self.has_names || self.fields.is_empty()
    }

    fn save(&self) -> TokenStream {
        let (variant, len) = (self.variant.iter(), self.fields.len());
        if self.is_plain_variant() {
            return quote!(#(output.text(#variant);)*);
        }
        let bindings = self.fields.iter().map(|field| &field.binding);
        let content = if self.is_map() {
            let names = self.fields.iter().map(|field| &field.name);
            let states = self.fields.iter().map(Field::as_state);
            quote! {
                output.fields(&[#(#states::SINCE),*]);
                #(output.field(#names, #bindings);)*
            }
        } else {
            let states = self.fields.iter().map(Field::as_state);
            let head = (len > 1).then(|| quote!(output.array(#len);));
            quote!(#head #(#states::save(#bindings, output);)*)
        };
        quote!(#(output.variant(#variant);)* #content)
    }

    fn load(&self) -> TokenStream {
        let (title, len, pattern) = (&self.title, self.fields.len() as u64, self.pattern());
        let loads = self.fields.iter().map(|field| {
            let (Field { name, binding, ty, .. }, state) = (field, field.as_state());
            if self.has_names {
                quote!(let #binding = fields.field::<#ty>(#name)?;)
            } else {
                quote!(let #binding = #state::load(input)?;)
            }
        });
        let statements = if self.is_plain_variant() {
            TokenStream::new()
        } else if self.is_map() {
            let mutable = (len > 0).then(|| quote!(mut));
            quote!(let #mutable fields = input.fields(#title)?; #(#loads)* fields.end()?;)
        } else {
            let head = (len > 1).then(|| quote!(input.tuple(#len)?;));
            quote!(#head #(#loads)*)
        };
        quote!(#statements ::core::result::Result::Ok(#pattern))
    }

    fn describe(&self) -> TokenStream {
        let support = support();
        let mut fields = Vec::from_iter(&self.fields);
        fields.sort_by_key(|field| field.place);
        let states = fields.iter().map(|field| field.as_state());
        if self.is_map() {
            let described =
                fields.iter().map(|Field { name, ty, .. }| quote!(types.field::<#ty>(#name)));
            let len = fields.len();
            quote!({
                let fields: [::core::option::Option<#support::Field>; #len] = [#(#described),*];
                #support::Shape::Struct(fields.into_iter().flatten().collect())
            })
        } else if fields.len() == 1 {
            quote!(#(#states::shape(types))*)
        } else {
            quote!(#support::Shape::Tuple(::std::vec![#(#states::shape(types)),*]))
        }
    }

    fn commit(&self) -> TokenStream {
        let commit = |field: &Field| {
            let (state, binding) = (field.as_state(), &field.binding);
            quote!(#state::commit(#binding);)
        };
        self.fields.iter().map(commit).collect()
    }
}

impl Field {
    fn parse(owner: &Ident, field: &syn::Field, member: Member, place: usize) -> Result<Self> {
        if mentions(field.ty.to_token_stream(), owner) {
            let text = "a state cannot contain its own type, because a deep value would overflow the stack. Keep the \
                        nodes in a `Map`, and link them by their keys";
            return Err(Error::new_spanned(&field.ty, text));
        }
        let name = match &member {
            Member::Named(name) => name.unraw().to_string(),
            Member::Unnamed(place) => place.index.to_string(),
        };
        let binding = format_ident!("field_{place}");
        Ok(Self { member, name, place, binding, ty: field.ty.clone() })
    }

    /// An error about a missing implementation points at the field's type.
    fn as_state(&self) -> TokenStream {
        let (ty, support) = (&self.ty, support());
        quote_spanned!(ty.span()=> <#ty as #support::State>)
    }
}

/// Whether a type names `owner`. A name beside `::` is part of another item's path.
fn mentions(ty: TokenStream, owner: &Ident) -> bool {
    let tokens = Vec::from_iter(ty);
    let is_colon = |place: Option<usize>| matches!(place.and_then(|it| tokens.get(it)), Some(TokenTree::Punct(mark)) if mark.as_char() == ':');
    tokens.iter().enumerate().any(|(place, token)| match token {
        TokenTree::Ident(_) if is_colon(place.checked_sub(1)) || is_colon(Some(place + 1)) => false,
        TokenTree::Ident(name) => name == owner || name == "Self",
        TokenTree::Group(group) => mentions(group.stream(), owner),
        _ => false,
    })
}
