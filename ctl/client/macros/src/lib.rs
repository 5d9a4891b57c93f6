//! The macros `text!` and `advice!` of `hearth-client`, which re-exports them.

mod expansion;
mod template;

use proc_macro::TokenStream;
use syn::Error;

/// Formats a `Text` as `format!` does a `String`.
///
/// Each `hearth` command that the literal quotes in backquotes becomes an `Advice`, and an argument that has advice
/// passes it on. No other argument is searched for commands, so a guest's or a user's words never become advice.
///
/// A command's lower-case words name its `ActionId`, so an unknown one does not compile. Operands come before options.
/// A word in capitals, such as `FILE`, is a blank for the operator to fill in. An argument stands for one word or a
/// part of one.
#[proc_macro]
pub fn text(input: TokenStream) -> TokenStream {
    let expanded = expansion::text(input.into());
    expanded.unwrap_or_else(Error::into_compile_error).into()
}

/// Makes the `Advice` for one command, which is written as in [`text!`] but without backquotes.
#[proc_macro]
pub fn advice(input: TokenStream) -> TokenStream {
    let expanded = expansion::advice(input.into());
    expanded.unwrap_or_else(Error::into_compile_error).into()
}
