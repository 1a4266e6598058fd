//! The style sheet for SVG diagrams. Many image viewers do not support CSS variables, so a
//! standalone SVG file gets a copy with the variables replaced by their values.

use std::collections::BTreeMap;

/// The style sheet of a diagram, with a light and a dark theme.
pub const STYLE: &str = include_str!("style.css");

/// The media query that starts the dark theme.
const DARK: &str = "@media screen and (prefers-color-scheme: dark)";

/// The colors of a theme, by the name of their variable.
type Colors<'a> = BTreeMap<&'a str, &'a str>;

/// Returns `style` with each CSS variable replaced by its color in the light theme. Declarations
/// that use a variable are then repeated with the dark colors, inside the dark media query.
///
/// `style` must define the light theme's variables first, then the dark theme's. Each rule after
/// that must be on a single line.
pub(super) fn without_variables(style: &str) -> String {
    let (light, rest) = style.split_once(DARK).unwrap_or((style, ""));
    let (dark, rules) = rest.split_once("\n}").unwrap_or((rest, ""));
    let (light, dark) = (colors(light), colors(dark));
    let rules = || rules.trim().lines();
    let mut all: Vec<String> = rules().map(|rule| colored(rule, &light)).collect();
    all.push(format!("{DARK} {{"));
    for rule in rules() {
        let Some((selector, declarations)) = rule.split_once('{') else {
            continue;
        };
        let declarations = declarations.trim_end_matches([' ', '}']).split("; ");
        let colors = declarations.filter(|one| one.contains("var("));
        let colors: Vec<&str> = colors.map(|one| one.trim().trim_end_matches(';')).collect();
        if !colors.is_empty() {
            let rule = format!("  {selector}{{ {}; }}", colors.join("; "));
            all.push(colored(&rule, &dark));
        }
    }
    all.push("}\n".into());
    all.join("\n")
}

/// Parses the CSS variable definitions in `text`.
fn colors(text: &str) -> Colors<'_> {
    let variables = text.split("--").skip(1);
    let variables = variables.filter_map(|variable| variable.split_once(':'));
    let colors = variables.map(|(name, value)| (name, value.split(';').next().unwrap_or(value)));
    colors.map(|(name, value)| (name, value.trim())).collect()
}

/// Replaces each variable in a CSS rule with its color.
fn colored(rule: &str, colors: &Colors<'_>) -> String {
    colors
        .iter()
        .fold(rule.into(), |rule: String, (name, color)| {
            rule.replace(&format!("var(--{name})"), color)
        })
}
