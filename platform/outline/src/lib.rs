//! Makes implementations of async traits quicker to compile.
//!
//! `#[async_trait]` gives each method a `where` clause about lifetimes. Under such a clause, rustc
//! does not cache the proof that a type is `Send`, and walks through all fields of a `Registry` or
//! a `Member` thousands of times. The same bounds cost nothing if a parameter's type implies them.
//!
//! Invariant: removing the attribute changes only the time to compile.
//!
//! Must not know: any trait or type of Engram.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::{FnArg, ImplItem, ImplItemFn, ItemImpl, Pat, parse_macro_input, parse_quote};

/// Moves the body of each async method into a function without a `where` clause.
///
/// Put it below `#[async_trait]`, on an implementation without generic parameters.
#[proc_macro_attribute]
pub fn bodies(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = parse_macro_input!(item as ItemImpl);
    let bodies: Vec<ImplItemFn> = item.items.iter_mut().filter_map(take_body).collect();
    let signatures = bodies.iter().map(|body| &body.sig);
    let implemented = item.trait_.as_ref().map(|(path, _)| path);
    let self_type = &item.self_ty;
    // Unlike inherent methods, those of a subtrait can name associated types as `Self::Stream`.
    TokenStream::from(quote! {
        const _: () = {
            #[allow(clippy::type_complexity, clippy::too_many_arguments)]
            trait OutlinedBodies: #implemented { #(#signatures;)* }
            impl OutlinedBodies for #self_type { #(#bodies)* }
            #item
        };
    })
}

/// Returns a new method with the body of an async method, and makes the original call it.
fn take_body(item: &mut ImplItem) -> Option<ImplItemFn> {
    let ImplItem::Fn(method) = item else { return None };
    let lifetimes: Vec<_> = method.sig.generics.lifetimes().map(|it| &it.lifetime).collect();
    let future = lifetimes.iter().find(|it| it.ident == "async_trait")?;
    let arguments = Vec::from_iter(method.sig.inputs.iter_mut().enumerate().map(name_parameter));
    let name = format_ident!("{}_body", method.sig.ident);
    let mut body = method.clone();
    body.sig.ident = name.clone();
    body.sig.generics.where_clause = None;
    body.sig.inputs.push(parse_quote!(_: [&#future (#(&#lifetimes (),)*); 0]));
    method.block = parse_quote!({ <Self as OutlinedBodies>::#name(#(#arguments,)* []) });
    Some(body)
}

/// Returns a parameter's name, and gives it one if it is `_`.
fn name_parameter((position, parameter): (usize, &mut FnArg)) -> syn::Ident {
    let pattern = match parameter {
        FnArg::Receiver(receiver) => return receiver.self_token.into(),
        FnArg::Typed(typed) => &mut *typed.pat,
    };
    if let Pat::Ident(name) = pattern {
        return name.ident.clone();
    }
    let name = format_ident!("_unnamed_{position}");
    *pattern = parse_quote!(#name);
    name
}
