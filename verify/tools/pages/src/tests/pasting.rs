//! Checks that each shell block works when it is pasted whole into an interactive zsh with default
//! settings. The package's README lists the rules. The check only scans the text, so it does not
//! find every difference between zsh and Bash.

use super::example;
use crate::{Findings, Mention, Page, all, paths, read};

/// The letters that zsh reads as a modifier in `$name:letter`.
const MODIFIERS: &str = "aAcefFghlPqQrstuwW";

fn is_in_a_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Scans the lines of one block in order.
#[derive(Default)]
struct Scanner {
    /// The number of open parentheses. An `exit` inside them ends only a subshell.
    depth: usize,
    /// The number of open `case` statements, in which `)` ends a pattern instead.
    cases: usize,
    /// The variables whose values consist of several words.
    lists: Vec<String>,
    /// Whether an earlier line has started a node in the foreground.
    is_blocked: bool,
}

impl Scanner {
    /// Checks a line, which includes its continuation lines.
    fn line(&mut self, line: &str) -> Result<(), String> {
        let words = shlex::split(line).unwrap_or_default();
        if self.is_blocked && !words.is_empty() {
            return Err("the node before it keeps running, so start a new block".into());
        }
        let starts_node = words.windows(2).any(|pair| pair == ["biglock", "node"]);
        self.is_blocked |= starts_node && !words.iter().any(|word| word == "&");
        let values = words.iter().filter_map(|word| word.split_once('='));
        let lists = values.filter(|(_, value)| value.contains(' ') && !value.contains("$("));
        self.lists.extend(lists.map(|(name, _)| name.to_string()));
        self.characters(line)
    }

    fn characters(&mut self, line: &str) -> Result<(), String> {
        let (mut quote, mut previous) = (None, ' ');
        let mut characters = line.char_indices();
        while let Some((at, c)) = characters.next() {
            let rest = &line[at + c.len_utf8()..];
            let next = rest.chars().next().unwrap_or(' ');
            match (quote, c) {
                (Some(open), _) if c == open => quote = None,
                (Some('\''), _) => {}
                (_, '\\') => drop(characters.next()),
                (_, '!') if !" =(".contains(next) => {
                    return Err("zsh expands `!` from the history".into());
                }
                (_, '$') => self.variable(rest, quote.is_some())?,
                (Some(_), _) => {}
                (None, '\'' | '"') => quote = Some(c),
                (None, _) => self.unquoted(previous, &line[at..])?,
            }
            previous = c;
        }
        Ok(())
    }

    /// Checks the text after a `$`.
    fn variable(&self, text: &str, is_quoted: bool) -> Result<(), String> {
        let bare = text.trim_start_matches('{');
        let after = bare.trim_start_matches(is_in_a_name);
        let name = &bare[..bare.len() - after.len()];
        let is_modifier = |rest: &str| rest.starts_with(|c| MODIFIERS.contains(c));
        let has_suffix = after.starts_with('[') || after.strip_prefix(':').is_some_and(is_modifier);
        if has_suffix && !name.is_empty() && bare == text {
            Err(format!("zsh reads a modifier or index; write ${{{name}}}"))
        } else if !is_quoted && self.lists.iter().any(|list| list == name) {
            Err(format!("zsh does not split ${name} into words"))
        } else {
            Ok(())
        }
    }

    /// Checks the first character of `text`, which is outside quotes and follows `previous`.
    fn unquoted(&mut self, previous: char, text: &str) -> Result<(), String> {
        let begins_word = " ;&|(".contains(previous);
        let word = text.split([' ', ';']).next().filter(|_| begins_word);
        match (word, text.chars().next()) {
            (Some(_), Some('#')) => return Err("zsh has no comments; use the prose".into()),
            (Some("=" | "[" | "[[" | "*)"), _) => {}
            (Some(_), Some('=')) => return Err("zsh expands `=word` to a program".into()),
            (_, Some('*' | '?' | '[')) if previous != '$' && !text.starts_with("[ ") => {
                return Err("zsh fails if a pattern matches no file; quote it".into());
            }
            (Some("exit"), _) if self.depth == 0 => {
                return Err("`exit` closes the terminal; use a subshell".into());
            }
            (Some("case"), _) => self.cases += 1,
            (Some("esac"), _) => self.cases = self.cases.saturating_sub(1),
            (_, Some('(')) if self.cases == 0 => self.depth += 1,
            (_, Some(')')) if self.cases == 0 => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        Ok(())
    }
}

fn check_block(path: &str, block: &Mention, findings: &mut Findings) {
    let mut scanner = Scanner::default();
    let mut lines = (block.line..).zip(block.text.lines());
    while let Some((number, line)) = lines.next() {
        let mut line = line.to_string();
        while line.ends_with('\\') {
            line.pop();
            line += lines.next().map_or("", |(_, next)| next);
        }
        findings.add(path, number, &line, scanner.line(&line));
    }
}

fn pasted(pages: &[Page]) -> Findings {
    let mut findings = Findings::default();
    for page in pages {
        for block in &page.blocks {
            check_block(&page.path, block, &mut findings);
        }
    }
    findings
}

/// Parses the documentation comments of a source file as one page. All other lines become empty,
/// so that the line numbers stay the same.
fn documentation(path: &str, source: &str) -> Page {
    let lines = source.lines().map(|line| {
        let line = line.trim_start();
        let text = line.strip_prefix("//!").or(line.strip_prefix("///"));
        text.map_or("", |text| text.strip_prefix(' ').unwrap_or(text))
    });
    Page::parse(path, &Vec::from_iter(lines).join("\n"))
}

#[test]
fn the_blocks_on_the_pages_can_be_pasted_into_zsh() {
    pasted(&all()).assert_none(60);
}

#[test]
fn the_blocks_in_documentation_comments_can_be_pasted_into_zsh() {
    let sources = paths().into_iter().filter(|path| path.ends_with(".rs"));
    let pages = sources.map(|path| documentation(&path, &read(&path)));
    pasted(&Vec::from_iter(pages)).assert_none(2);
    let wrong = "//! ```sh\n//! a # b\n//! ```\nmod c {\n    /// ```sh\n    /// d *\n    /// ```";
    pasted(&[documentation("a.rs", wrong)]).assert_faults(&[(2, "comments"), (6, "pattern")]);
}

#[test]
fn each_obstacle_to_pasting_is_found() {
    let wrong = example(
        "```sh\n\
         a b   # c\n\
         # d\n\
         echo \"done!x\"\n\
         biglock status [::1]:7001\n\
         rm biglock-*.backup\n\
         a =b\n\
         a \"$host:http\"\n\
         a $list[1]\n\
         flags='--id 1'; a $flags\n\
         case $a in 1) exit 1 ;; esac\n\
         biglock node --id 4 \\\n  --join\n\
         biglock members add 4=a\n\
         ```",
    );
    pasted(&wrong).assert_faults(&[
        (2, "comments"),
        (3, "comments"),
        (4, "history"),
        (5, "pattern"),
        (6, "pattern"),
        (7, "=word"),
        (8, "${host}"),
        (9, "${list}"),
        (10, "split $flags"),
        (11, "terminal"),
        (14, "keeps running"),
    ]);
}

#[test]
fn similar_text_that_zsh_accepts_passes() {
    let right = example(
        "```sh\n\
         a '# b!c' \"# *\" d#e \\# 1=f ${host}:http $host:7001\n\
         biglock node --id 1 & echo $! > 1.pid\n\
         flags='--id 1'; [ \"$flags\" = a ] || [[ -e b ]] || code=$?\n\
         (\n  case $code in\n    1) ;;\n    *) exit 1 ;;\n  esac\n)\n\
         biglock node --id 2\n\
         ```\n\
         ```sh\nbiglock status a\n```",
    );
    pasted(&right).assert_none(11);
}
