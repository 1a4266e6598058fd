//! Lists the calls and public methods of one source file, skipping test code.

use std::collections::BTreeSet;

use proc_macro2::{Ident, LineColumn, Span, TokenStream, TokenTree};
use syn::parse::{ParseStream, Parser};
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Expr, ExprLit, ImplItem, Item, Lit, Meta, Stmt, Token, Type, Visibility};

use crate::Name;

/// The result of scanning one source file.
#[derive(Default)]
pub struct File {
    /// Its path, with `/` as the separator.
    pub path: String,
    /// The calls of functions, methods and macros.
    pub calls: Vec<Call>,
    /// The names, except those in test modules.
    pub names: Vec<Name>,
    /// The type and name of each `pub` method that takes `self`.
    pub methods: Vec<(String, String)>,
    /// The modules that this file declares with `#[cfg(test)] mod name;`, as paths without `.rs`.
    pub test_modules: Vec<String>,
}

/// A call of a function, a method or a macro.
pub struct Call {
    /// The callee's name. A macro's name includes the `!`.
    pub name: String,
    /// The number of arguments, including the receiver. Always 0 for a macro.
    pub arguments: usize,
    /// Whether it has the form `receiver.name(..)`.
    pub has_receiver: bool,
    /// The line and column of the callee's name, both counted from 1.
    pub position: (usize, usize),
    /// The first string literal among the arguments.
    pub label: Option<String>,
    /// Whether the return value is used like a `Result`, for example with `?` or `unwrap`.
    pub is_fallible: bool,
    /// The name of the enclosing function.
    pub function: String,
    /// The macro or `#[track_caller]` function whose body contains this call, if any. At run time,
    /// such a call is attributed to the place where the wrapper was invoked.
    pub wrapper: Option<Wrapper>,
}

/// A function with `#[track_caller]`, or a macro.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Wrapper {
    /// Its name, as in [`Call::name`].
    pub name: String,
    /// The number of its parameters, as in [`Call::arguments`].
    pub arguments: usize,
    /// Whether it takes `self`.
    pub is_method: bool,
    /// The module in which the wrapper is visible, or `None` if it is visible everywhere.
    pub scope: Option<String>,
}

impl File {
    /// Scans `text`, the contents of the file at `path`.
    ///
    /// # Errors
    /// If the text is not Rust.
    pub fn parse(path: &str, text: &str) -> Result<File, String> {
        let syntax = syn::parse_file(text)
            .map_err(|e| format!("cannot parse {path}:{}: {e}", e.span().start().line))?;
        let mut scan = Scan::default();
        (scan.file.path, scan.file.names) = (path.into(), crate::names(text));
        let mut endings = ["/lib.rs", "/mod.rs", ".rs"].into_iter();
        let module = endings.find_map(|end| path.strip_suffix(end));
        scan.context.module = module.unwrap_or(path).into();
        scan.visit_file(&syntax);
        Ok(scan.file)
    }
}

#[derive(Default)]
struct Scan {
    file: File,
    context: Context,
    /// The positions of the calls whose values are used like a `Result`.
    fallible: BTreeSet<LineColumn>,
}

/// What is known about the enclosing code. A node's attributes, visibility and signature are
/// visited before its body, and change the context until the node ends.
#[derive(Clone, Default)]
struct Context {
    module: String,
    function: String,
    scope: Option<String>,
    is_test: bool,
    tracks_caller: bool,
    wrapper: Option<Wrapper>,
}

/// Whether this is a `cfg` attribute, or a condition in one, that is true only in test builds.
fn needs_test(meta: &Meta) -> bool {
    match meta {
        Meta::List(list) if list.path.is_ident("cfg") || list.path.is_ident("all") => list
            .parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated)
            .is_ok_and(|conditions| conditions.iter().any(needs_test)),
        _ => meta.path().is_ident("test"),
    }
}

/// The name that `expr` calls, if it is a call.
fn callee(expr: &Expr) -> Option<&Ident> {
    match expr {
        Expr::MethodCall(call) => Some(&call.method),
        Expr::Call(call) if let Expr::Path(function) = &*call.func => last(&function.path),
        _ => None,
    }
}

fn last(path: &syn::Path) -> Option<&Ident> {
    path.segments.last().map(|segment| &segment.ident)
}

fn label(arguments: &Punctuated<Expr, Token![,]>) -> Option<String> {
    arguments.iter().find_map(|argument| match argument {
        Expr::Lit(ExprLit {
            lit: Lit::Str(text),
            ..
        }) => Some(text.value()),
        _ => None,
    })
}

fn handles_error(method: &str) -> bool {
    matches!(method, "expect" | "ok" | "is_ok" | "is_err" | "map_err")
        || method.starts_with("unwrap")
}

impl Scan {
    fn scoped(&mut self, visit: impl FnOnce(&mut Scan)) {
        let outer = self.context.clone();
        visit(self);
        self.context = outer;
    }

    fn add(
        &mut self,
        name: String,
        at: &Ident,
        arguments: usize,
        has_receiver: bool,
        label: Option<String>,
    ) {
        let start = at.span().start();
        if !self.context.is_test {
            self.file.calls.push(Call {
                name,
                arguments,
                has_receiver,
                position: (start.line, start.column + 1),
                label,
                is_fallible: self.fallible.contains(&start),
                function: self.context.function.clone(),
                wrapper: self.context.wrapper.clone(),
            });
        }
    }

    /// Visits whatever parses as code inside a macro, and skips the other tokens.
    fn visit_fragments(&mut self, tokens: TokenStream) {
        let statement = |input: ParseStream<'_>| {
            let statement = match input.fork().parse::<Stmt>() {
                Ok(_) => input.parse()?,
                Err(_) => Stmt::Expr(input.parse()?, None),
            };
            Ok((statement, Vec::from_iter(input.parse::<TokenStream>()?)))
        };
        let mut rest = Vec::from_iter(tokens);
        while let Some(first) = rest.first() {
            // The receiver of a method may have been skipped, as in `f($a).lock()`.
            let is_dot = matches!(first, TokenTree::Punct(sign) if sign.as_char() == '.');
            let receiver = is_dot.then(|| Ident::new("receiver", Span::call_site()).into());
            match statement.parse2(receiver.into_iter().chain(rest.clone()).collect()) {
                Ok((statement, after)) if after.len() < rest.len() => {
                    self.visit_stmt(&statement);
                    rest = after;
                }
                _ => {
                    if let TokenTree::Group(group) = rest.remove(0) {
                        self.visit_fragments(group.stream());
                    }
                }
            }
        }
    }
}

/// Defines visitors that restore the context at the end of the node.
macro_rules! scoped {
    ($($visit:ident: $node:ident),*) => {$(
        fn $visit(&mut self, node: &syn::$node) {
            self.scoped(|scan| visit::$visit(scan, node));
        }
    )*};
}

impl Visit<'_> for Scan {
    scoped!(visit_impl_item: ImplItem, visit_trait_item: TraitItem, visit_fn_arg: FnArg);
    scoped!(visit_stmt: Stmt, visit_field_value: FieldValue, visit_arm: Arm);

    fn visit_item(&mut self, item: &Item) {
        self.scoped(|scan| {
            (scan.context.tracks_caller, scan.context.scope) = (false, None);
            visit::visit_item(scan, item);
        });
    }

    fn visit_attribute(&mut self, attribute: &syn::Attribute) {
        self.context.tracks_caller |= attribute.path().is_ident("track_caller");
        self.context.is_test |= attribute.path().is_ident("cfg") && needs_test(&attribute.meta);
    }

    fn visit_visibility(&mut self, visibility: &Visibility) {
        let module = &self.context.module[..];
        let scope = match visibility {
            Visibility::Public(_) => None,
            Visibility::Restricted(to) if to.path.is_ident("super") => {
                module.rsplit_once('/').map(|(parent, _)| parent)
            }
            Visibility::Restricted(_) => module.split('/').next(),
            _ => Some(module),
        };
        self.context.scope = scope.map(String::from);
    }

    fn visit_signature(&mut self, signature: &syn::Signature) {
        let context = &mut self.context;
        context.function = signature.ident.to_string();
        context.wrapper = context.tracks_caller.then(|| Wrapper {
            name: context.function.clone(),
            arguments: signature.inputs.len(),
            is_method: signature.receiver().is_some(),
            scope: context.scope.clone(),
        });
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        self.context.module += &format!("/{}", module.ident);
        visit::visit_item_mod(self, module);
        if self.context.is_test {
            self.file.test_modules.push(self.context.module.clone());
            if let Some((braces, _)) = &module.content {
                let lines = braces.span.open().start().line..=braces.span.close().end().line;
                self.file.names.retain(|name| !lines.contains(&name.line));
            }
        }
    }

    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        for item in &block.items {
            if let (ImplItem::Fn(method), Type::Path(owner)) = (item, &*block.self_ty)
                && let (Visibility::Public(_), Some(owner)) = (&method.vis, last(&owner.path))
                && method.sig.receiver().is_some()
            {
                let names = (owner.to_string(), method.sig.ident.to_string());
                self.file.methods.push(names);
            }
        }
        visit::visit_item_impl(self, block);
    }

    fn visit_item_macro(&mut self, item: &syn::ItemMacro) {
        if let Some(name) = &item.ident {
            self.context.function = name.to_string();
            self.context.wrapper = Some(Wrapper {
                name: format!("{name}!"),
                ..Wrapper::default()
            });
        }
        visit::visit_item_macro(self, item);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        if let Some(name) = last(&call.path) {
            self.add(format!("{name}!"), name, 0, false, None);
        }
        self.visit_fragments(call.tokens.clone());
    }

    fn visit_expr_closure(&mut self, closure: &syn::ExprClosure) {
        // `#[track_caller]` does not extend into closures. A macro still applies, because even the
        // calls in its closures are attributed to the macro's invocation.
        self.context
            .wrapper
            .take_if(|wrapper| !wrapper.name.ends_with('!'));
        visit::visit_expr_closure(self, closure);
    }

    fn visit_expr(&mut self, expr: &Expr) {
        let result = match expr {
            Expr::Try(tried) => callee(&tried.expr),
            Expr::MethodCall(call) if handles_error(&call.method.to_string()) => {
                callee(&call.receiver)
            }
            _ => None,
        };
        self.fallible.extend(result.map(|name| name.span().start()));
        self.scoped(|scan| {
            match (expr, callee(expr)) {
                (Expr::MethodCall(call), Some(name)) => {
                    call.attrs.iter().for_each(|it| scan.visit_attribute(it));
                    scan.add(
                        name.to_string(),
                        name,
                        call.args.len() + 1,
                        true,
                        label(&call.args),
                    );
                }
                (Expr::Call(call), Some(name)) => {
                    call.attrs.iter().for_each(|it| scan.visit_attribute(it));
                    scan.add(
                        name.to_string(),
                        name,
                        call.args.len(),
                        false,
                        label(&call.args),
                    );
                    // The callee is not passed as a value.
                    return call
                        .args
                        .iter()
                        .for_each(|argument| scan.visit_expr(argument));
                }
                // A method passed as a value, as in `map(JoinHandle::join)`, counts as a call
                // that has only a receiver.
                (Expr::Path(value), _)
                    if let [.., owner, name] = Vec::from_iter(&value.path.segments)[..]
                        && (owner.ident == "JoinHandle" || owner.ident == "Mutex") =>
                {
                    scan.add(name.ident.to_string(), &name.ident, 1, false, None);
                }
                _ => {}
            }
            visit::visit_expr(scan, expr);
        });
    }
}
