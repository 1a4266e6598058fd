//! Extracts the headings, links, inline code and shell commands of a Markdown page, for testing.

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use crate::command::{Command, Shell};

/// The languages of fenced blocks that contain commands.
const SHELLS: [&str; 3] = ["sh", "bash", "shell"];

/// A link target or an inline code span, with its position on the page.
#[derive(Debug)]
pub struct Mention {
    /// The line on which it begins, from 1.
    pub line: usize,
    /// Its text.
    pub text: String,
}

/// A Markdown page.
#[derive(Debug, Default)]
pub struct Page {
    /// The page's path, relative to the repository root.
    pub path: String,
    /// The anchors of its headings.
    pub anchors: Vec<String>,
    /// The targets of its links and pictures.
    pub links: Vec<Mention>,
    /// The inline code spans.
    pub code: Vec<Mention>,
    /// The commands in the page's shell blocks. Every inline code span is also parsed as a command.
    pub commands: Vec<Command>,
}

impl Page {
    /// Parses the text of a page.
    ///
    /// # Panics
    /// If a shell block has an unmatched quote.
    pub fn parse(path: &str, text: &str) -> Page {
        let mut page = Page {
            path: path.into(),
            ..Page::default()
        };
        let mut shell = Shell::default();
        // The text since the start of the latest heading or fenced block.
        let mut content = String::new();
        let mut is_shell = false;
        for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            let line = || 1 + text[..range.start].matches('\n').count();
            let mention = |text: &str| Mention {
                line: line(),
                text: text.into(),
            };
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(mention(&dest_url));
                }
                Event::Code(code) => {
                    content += &code;
                    page.code.push(mention(&code));
                    page.commands.extend(shell.inline(line(), &code));
                }
                Event::Text(text) => content += &text,
                Event::Start(Tag::Heading { .. }) => content.clear(),
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&content),
                Event::Start(Tag::CodeBlock(kind)) => {
                    content.clear();
                    is_shell =
                        matches!(kind, CodeBlockKind::Fenced(name) if SHELLS.contains(&&*name));
                }
                Event::End(TagEnd::CodeBlock) if is_shell => {
                    let first = line() + 1;
                    match shell.block(first, &content) {
                        Ok(commands) => page.commands.extend(commands),
                        Err(line) => panic!("{path}:{line}: a quote does not end"),
                    }
                }
                _ => {}
            }
        }
        page
    }

    /// Records a heading's anchor. Duplicate anchors get the suffixes `-1`, `-2` and so on.
    fn add_anchor(&mut self, heading: &str) {
        let first = anchor(heading);
        let mut name = first.clone();
        for repetition in 1.. {
            if !self.anchors.contains(&name) {
                break;
            }
            name = format!("{first}-{repetition}");
        }
        self.anchors.push(name);
    }
}

/// The anchor of a heading: in lower case, without punctuation, with `-` for a space.
pub(crate) fn anchor(heading: &str) -> String {
    let mut title = heading.to_lowercase();
    title.retain(|c| c.is_alphanumeric() || " -_".contains(c));
    title.replace(' ', "-")
}
