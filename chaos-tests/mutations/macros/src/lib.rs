//! The attribute that says what a function does while a test has switched its rule off.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Written on a function as `#[cfg_attr(feature = "mutations", without(…))]`.
///
/// | Form | While `Mutation::Rule` is switched off |
/// |---|---|
/// | `Rule => value` | the function returns `value`, and its body does not run |
/// | `Rule => before statement` | the statement runs, then the body |
/// | `Rule => after statement` | the body runs, then the statement, unless the body returned early |
/// | `Rule => let argument = value` | the body runs with another value for this argument |
///
/// The left side is that of a match arm: `One | Other` names several rules, and `Rule if condition`
/// or `Rule if let …` narrows it to some calls. Both sides see the function's arguments.
#[proc_macro_attribute]
pub fn without(arm: TokenStream, function: TokenStream) -> TokenStream {
    expand(arm, function).unwrap_or_else(|error| code(&format!("compile_error!({error:?});")))
}

fn expand(arm: TokenStream, function: TokenStream) -> Result<TokenStream, &'static str> {
    let mut function = Vec::from_iter(function);
    let body = match function.pop() {
        Some(TokenTree::Group(body)) if body.delimiter() == Delimiter::Brace => body,
        _ => return Err("`without` belongs on a function with a body"),
    };
    let arm = Vec::from_iter(arm);
    let is_arrow = |pair: &[TokenTree]| is(&pair[0], "=") && is(&pair[1], ">");
    let arrow = arm
        .windows(2)
        .position(is_arrow)
        .ok_or("expected `Rule => replacement`")?;
    let if_off = condition(&arm[..arrow]);
    let parts = match &arm[arrow + 2..] {
        [word, statement @ ..] if is(word, "before") => {
            vec![if_off, block([stream(statement), code(";")]), body.stream()]
        }
        [word, statement @ ..] if is(word, "after") => {
            vec![body.stream(), if_off, block([stream(statement), code(";")])]
        }
        [word, name, equals, value @ ..] if is(word, "let") && is(equals, "=") => vec![
            code(&format!("let {name} =")),
            if_off,
            block([stream(value)]),
            code(&format!("else {{ {name} }};")),
            body.stream(),
        ],
        [TokenTree::Group(nothing)] if nothing.stream().is_empty() => {
            vec![if_off, block([code("return;")]), body.stream()]
        }
        value => vec![
            if_off,
            block([code("return"), stream(value), code(";")]),
            body.stream(),
        ],
    };
    let mut mutated = Group::new(Delimiter::Brace, parts.into_iter().collect());
    mutated.set_span(body.span());
    function.push(mutated.into());
    Ok(function.into_iter().collect())
}

/// Turns `One | Other if guard` into `if (off(One) || off(Other)) && guard`.
fn condition(left: &[TokenTree]) -> TokenStream {
    let mut halves = left.splitn(2, |token| is(token, "if"));
    let rules = halves.next().unwrap_or_default().iter();
    let rules: Vec<_> = rules
        .filter(|token| !is(token, "|"))
        .map(|rule| format!("::kuorum_mutations::off(::kuorum_mutations::Mutation::{rule})"))
        .collect();
    let mut condition = code(&format!("if ({})", rules.join(" || ")));
    if let Some(guard) = halves.next() {
        // An `||` in the guard must not get past the switch. Beside a `let` Rust allows none.
        let guard = match guard.iter().any(|token| is(token, "let")) {
            true => stream(guard),
            false => TokenTree::from(Group::new(Delimiter::Parenthesis, stream(guard))).into(),
        };
        condition.extend([code("&&"), guard]);
    }
    condition
}

fn is(token: &TokenTree, text: &str) -> bool {
    token.to_string() == text
}

fn code(text: &str) -> TokenStream {
    text.parse().expect("the text is made of whole tokens")
}

fn stream(tokens: &[TokenTree]) -> TokenStream {
    tokens.iter().cloned().collect()
}

fn block(parts: impl IntoIterator<Item = TokenStream>) -> TokenStream {
    TokenTree::from(Group::new(Delimiter::Brace, parts.into_iter().collect())).into()
}
