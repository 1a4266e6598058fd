//! The page template and shared elements of the HTML reports.

use maud::{DOCTYPE, Html, html};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::diagram::{self, Diagram};

const STYLE: &str = include_str!("style.css");

/// Every generated page contains this text, which distinguishes it from a user's own `index.html`.
pub(super) const OURS: &str = "<title>Biglock";

pub(super) fn page(title: &str, body: Html) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style {
                    (Html::from_already_escaped_const(STYLE))
                    (Html::from_already_escaped_const(diagram::STYLE))
                }
            }
            body { main { h1 { (title) } (body) } }
        }
    };
    page.into_string() + "\n"
}

pub(super) fn linked(names: &[&str]) -> Html {
    html! {
        @for (nth, name) in names.iter().enumerate() {
            @if nth > 0 { ", " }
            a href={ "#" (name) } { (name) }
        }
    }
}

/// Renders a diagram as SVG with a collapsible text version, or just the text if there is no SVG.
pub(super) fn shown(name: &str, drawing: Option<&Diagram>, text: Option<&str>) -> Html {
    html! {
        @if let Some(drawing) = drawing {
            figure.wide[drawing.is_wide()] {
                div.scroll tabindex="0" role="region" aria-label={ "Diagram of " (name) } { (drawing.svg(name)) }
                figcaption { (name) ". " a href={ (name) ".svg" } { "Diagram as SVG" } }
            }
            @if let Some(text) = text {
                details.text { summary { "Diagram as text" } (plain(text)) }
            }
        } @else if let Some(text) = text {
            (plain(text))
        }
    }
}

pub(super) fn plain(text: &str) -> Html {
    html! { pre { code { @for line in text.lines() { span { (line) "\n" } } } } }
}

/// Renders the Markdown of a bug's page. Links become plain text because their targets are not in
/// the report. HTML is escaped.
pub(super) fn markdown(text: &str, inline: bool) -> Html {
    let events = Parser::new_ext(text, Options::ENABLE_TABLES).filter_map(|event| match event {
        Event::Start(Tag::Link { .. } | Tag::Image { .. })
        | Event::End(TagEnd::Link | TagEnd::Image) => None,
        Event::Start(Tag::Paragraph) | Event::End(TagEnd::Paragraph) if inline => None,
        Event::Html(html) | Event::InlineHtml(html) => Some(Event::Text(html)),
        event => Some(event),
    });
    let mut out = String::new();
    pulldown_cmark::html::push_html(&mut out, events);
    Html::from_already_escaped(out)
}
