//! Finds the public methods of a type in a source file.

use proc_macro2::{Delimiter, TokenStream, TokenTree};

fn is(token: Option<&TokenTree>, word: &str) -> bool {
    matches!(token, Some(TokenTree::Ident(ident)) if ident == word)
}

fn inside(token: &TokenTree, delimiter: Delimiter) -> Option<TokenStream> {
    match token {
        TokenTree::Group(group) if group.delimiter() == delimiter => Some(group.stream()),
        _ => None,
    }
}

/// Returns the names of the `pub` methods that take `self`, from all inherent `impl` blocks of the
/// type `name` in `stream`.
pub(super) fn of_type(name: &str, stream: TokenStream) -> Vec<String> {
    let tokens = Vec::from_iter(stream);
    let mut methods = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let Some(block) = inside(token, Delimiter::Brace) else {
            continue;
        };
        // Scan backwards from the block: expect the type's name, skip any path such as `crate::`,
        // and then expect `impl`.
        let mut before = tokens[..at].iter().rev();
        let is_named = is(before.next(), name);
        let is_keyword =
            |token: &&TokenTree| ["impl", "for", "fn"].iter().any(|k| is(Some(token), k));
        if is_named && is(before.find(is_keyword), "impl") {
            methods.extend(of_block(&Vec::from_iter(block)));
        } else if at >= 2 && is(tokens.get(at - 2), "mod") {
            methods.extend(of_type(name, block));
        }
    }
    methods
}

fn of_block(tokens: &[TokenTree]) -> Vec<String> {
    let items = tokens.split(|token| inside(token, Delimiter::Brace).is_some());
    let method = |item: &[TokenTree]| {
        let at = item.iter().position(|token| is(Some(token), "fn"))?;
        let public = item[..at]
            .iter()
            .rposition(|token| is(Some(token), "pub"))?;
        let is_restricted = inside(&item[public + 1], Delimiter::Parenthesis).is_some();
        let lists = item[at..].iter();
        let mut parameters = lists.filter_map(|token| inside(token, Delimiter::Parenthesis));
        let has_receiver =
            parameters.any(|list| list.into_iter().any(|token| is(Some(&token), "self")));
        (has_receiver && !is_restricted).then(|| item[at + 1].to_string())
    };
    items.filter_map(method).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_public_methods_of_the_type_count() {
        let source = "
            impl Node {
                /// A comment with `pub fn hidden(&self)`.
                pub fn plain(&self) {}
                #[doc(hidden)]
                pub const fn generic<F: Fn(u8)>(self: Arc<Self>, f: F) -> u8 { 0 }
                pub fn start(config: Config) -> Node { Node {} }
                pub(crate) fn restricted(&self) {}
                fn private(&self) {}
            }
            impl Drop for Node { fn drop(&mut self) {} }
            impl Other { pub fn other(&self) {} }
            mod inner { impl crate::Node { pub async fn nested(&mut self) {} } }";
        let methods = super::of_type("Node", source.parse().unwrap());
        assert_eq!(methods, ["plain", "generic", "nested"]);
    }
}
