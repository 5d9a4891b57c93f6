//! Writes the code for one use of a macro.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::parse::{ParseStream, Parser};
use syn::{Error, Expr, Ident, LitStr, Result, Token};

use crate::template::{self, Part, Word};

/// The arguments of a format string, each evaluated once and bound to a variable of the macro's own.
struct Arguments {
    literal: LitStr,
    /// Each with its name or number.
    values: Vec<(String, TokenStream)>,
    /// The number of the argument that the next `{}` stands for.
    next: usize,
}

impl Arguments {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let (literal, mut values) = (input.parse()?, Vec::new());
        while input.parse::<Option<Token![,]>>()?.is_some() && !input.is_empty() {
            values.push(match input.parse()? {
                Expr::Assign(named) => (
                    named.left.to_token_stream().to_string(),
                    named.right.to_token_stream(),
                ),
                value => (values.len().to_string(), value.to_token_stream()),
            });
        }
        Ok(Self {
            literal,
            values,
            next: 0,
        })
    }

    /// The variable for a placeholder's name or number. An unknown name is captured from the caller's scope.
    fn variable_of(&mut self, placeholder: &str) -> Ident {
        let mut name = placeholder.to_owned();
        if name.is_empty() {
            name = self.next.to_string();
            self.next += 1;
        }
        let known = self.values.iter().position(|it| it.0 == name);
        variable(known.unwrap_or_else(|| {
            let captured = format_ident!("{name}", span = self.literal.span());
            self.values.push((name, captured.into_token_stream()));
            self.values.len() - 1
        }))
    }

    /// The `format_args!` for a piece of the literal, and the variables that it uses.
    fn format(&mut self, piece: &str) -> (TokenStream, Vec<Ident>) {
        let mut used = Vec::new();
        let piece = template::rename_placeholders(piece, |placeholder| {
            used.push(self.variable_of(placeholder));
            String::new()
        });
        let piece = LitStr::new(&piece, self.literal.span());
        (quote!(::core::format_args!(#piece, #(#used),*)), used)
    }

    /// The statement that appends one part to the variable `text`.
    fn append(&mut self, part: &Part<'_>, text: &Ident) -> TokenStream {
        match part {
            Part::Prose("") => quote!(),
            Part::Prose(prose) => {
                let (prose, used) = self.format(prose);
                quote!(#text.push_formatted(#prose, &[#(::hearth_client::text::Argument(#used).advice()),*]);)
            }
            Part::Command(words) => {
                let advice = self.advice(words);
                quote!(#text += #advice;)
            }
        }
    }

    /// The expression that makes a command's `Advice`.
    fn advice(&mut self, words: &[Word<'_>]) -> TokenStream {
        let name = template::action_name(words);
        let action = format_ident!("{name}", span = self.literal.span());
        let words = Vec::from_iter(words.iter().map(|it| self.word(it)));
        quote! {
            ::hearth_client::Advice::new(::hearth_client::ActionId::#action, &[#(::hearth_client::text::Word::#words),*])
        }
    }

    /// Evaluates the arguments, and then `body`. A `match` keeps their temporaries alive, as `format!` does.
    fn bind(&self, body: &TokenStream) -> TokenStream {
        let variables = (0..self.values.len()).map(variable);
        let values = self.values.iter().map(|it| &it.1);
        quote!((match (#(&(#values),)*) { (#(#variables,)*) => { #body } }))
    }

    fn word(&mut self, word: &Word<'_>) -> TokenStream {
        let mut format = |word: &str| self.format(word).0;
        match word {
            Word::Subcommand(name) => quote!(Subcommand(#name)),
            Word::Option(name) => quote!(Option(#name)),
            Word::Blank(name) => quote!(Blank(#name)),
            Word::Operand(word) => {
                let word = format(word);
                quote!(Operand(#word))
            }
            Word::Value(word) => {
                let word = format(word);
                quote!(Value(#word))
            }
        }
    }
}

fn variable(index: usize) -> Ident {
    format_ident!("argument{index}", span = Span::mixed_site())
}

pub fn text(input: TokenStream) -> Result<TokenStream> {
    let mut arguments = Arguments::parse.parse2(input)?;
    let (literal, span) = (arguments.literal.value(), arguments.literal.span());
    let parts = template::split(&literal)
        .ok_or_else(|| Error::new(span, "a quoted command lacks its closing backquote"))?;
    let text = Ident::new("text", Span::mixed_site());
    let statements = Vec::from_iter(parts.iter().map(|it| arguments.append(it, &text)));
    Ok(arguments.bind(&quote! {
        #[allow(unused_imports, reason = "only an argument without advice needs it")]
        use ::hearth_client::text::WithoutAdvice as _;
        let mut #text = ::hearth_client::Text::default();
        #(#statements)*
        #text
    }))
}

pub fn advice(input: TokenStream) -> Result<TokenStream> {
    let mut arguments = Arguments::parse.parse2(input)?;
    let (literal, span) = (arguments.literal.value(), arguments.literal.span());
    let command = literal.strip_prefix("hearth ");
    let command = command.ok_or_else(|| Error::new(span, "a command begins with `hearth`"))?;
    let advice = arguments.advice(&template::words(command));
    Ok(arguments.bind(&advice))
}
