//! Splits shell text into commands. It supports only the shell syntax that the documentation uses.

use std::collections::BTreeMap;

/// Words after which another command begins.
const SEPARATORS: [&str; 4] = ["|", "||", "&&", "&"];

/// Words that may precede the name of a program.
const PREFIXES: [&str; 11] = [
    "$", "!", "do", "else", "env", "exec", "if", "nohup", "sudo", "then", "time",
];

/// A shell command found on a Markdown page.
#[derive(Debug)]
pub struct Command {
    /// The 1-based number of the line on which the command begins.
    pub line: usize,
    /// The program and its arguments, without redirections.
    pub words: Vec<String>,
    /// Whether the command is in inline code rather than a fenced block.
    pub is_inline: bool,
    /// The directory named by the last `cd` before this command in the same code block.
    pub dir: Option<String>,
}

impl Command {
    /// Returns the words after `prefix`, or `None` if the command does not begin with `prefix`.
    ///
    /// Drops `...` and optional arguments in square brackets. Replaces each placeholder with its
    /// example value from `samples`. In a word such as `ID=ADDR`, each side is replaced separately.
    pub fn arguments(&self, prefix: &str, samples: &[(&str, &str)]) -> Option<Vec<String>> {
        let mut words = self.words.iter().map(String::as_str);
        let mut prefix = prefix.split(' ');
        if !prefix.all(|word| words.next() == Some(word)) {
            return None;
        }
        let sample = |part: &str| {
            let found = samples.iter().find(|(name, _)| *name == part);
            found.map_or(part, |(_, value)| value).to_string()
        };
        let mut is_optional = false;
        let required = words.filter(|word| {
            let skipped = is_optional || word.starts_with('[');
            is_optional = skipped && !word.trim_end_matches("...").ends_with(']');
            !skipped && *word != "..."
        });
        let parts = required.map(|word| word.trim_end_matches("...").split('='));
        let replaced = parts.map(|parts| Vec::from_iter(parts.map(sample)).join("="));
        Some(replaced.collect())
    }

    /// Ignores the clap error `why` if it only reports a missing argument or value in inline code,
    /// because prose often quotes an incomplete command. Returns any other error unchanged.
    pub(crate) fn excuse(&self, why: String) -> Result<(), String> {
        let missing = ["a value is required", "arguments were not provided"];
        let is_excused = self.is_inline && missing.iter().any(|text| why.contains(text));
        if is_excused { Ok(()) } else { Err(why) }
    }
}

/// Whether `word` is an uppercase placeholder, such as `NAME`. A word with a digit, such as the
/// planted bug ID `K2`, is not a placeholder.
pub fn is_placeholder(word: &str) -> bool {
    let is_part = |c: char| c.is_ascii_uppercase() || c == '-' || c == '_';
    word.starts_with(|c: char| c.is_ascii_uppercase()) && word.chars().all(is_part)
}

/// A parser for one page's shell commands, which remembers the variables assigned so far.
#[derive(Debug, Default)]
pub(crate) struct Shell {
    variables: BTreeMap<String, String>,
}

impl Shell {
    /// Parses inline code as shell commands. Most inline code is not really a command, so an
    /// unmatched quote gives an empty result instead of an error.
    pub(crate) fn inline(&mut self, line: usize, text: &str) -> Vec<Command> {
        let mut commands = self.block(line, text).unwrap_or_default();
        for command in &mut commands {
            command.is_inline = true;
        }
        commands
    }

    /// Parses the commands of a code block that begins on line `first`. If a line has an unmatched
    /// quote, returns that line's number as the error.
    pub(crate) fn block(&mut self, first: usize, text: &str) -> Result<Vec<Command>, usize> {
        let (mut commands, mut dir) = (Vec::new(), None);
        let mut lines = (first..).zip(text.lines());
        while let Some((line, text)) = lines.next() {
            let mut text = text.to_string();
            while text.ends_with('\\') {
                text.pop();
                text += lines.next().map_or("", |(_, next)| next);
            }
            for words in split(shlex::split(&text).ok_or(line)?) {
                let words = self.evaluate(words);
                match words.as_slice() {
                    [] => {}
                    [cd, to] if cd == "cd" => dir = Some(to.trim_end_matches('/').to_string()),
                    _ => commands.push(Command {
                        line,
                        words,
                        is_inline: false,
                        dir: dir.clone(),
                    }),
                }
            }
        }
        Ok(commands)
    }

    /// Strips the words before the program's name, such as `sudo` or a variable assignment, and
    /// expands the variables that the page has assigned.
    fn evaluate(&mut self, words: Vec<String>) -> Vec<String> {
        let mut rest = words.as_slice();
        loop {
            rest = match rest {
                [taskset, _, _, rest @ ..] if taskset == "taskset" => rest,
                // A word that ends in `)` is a pattern of a shell `case` statement.
                [word, rest @ ..] if PREFIXES.contains(&&**word) || word.ends_with(')') => rest,
                [word, rest @ ..] if word.contains('=') => {
                    let (name, value) = word.split_once('=').unwrap_or_default();
                    self.variables.insert(format!("${name}"), value.into());
                    rest
                }
                _ => break,
            };
        }
        let value = |word| self.variables.get(word).unwrap_or(word).clone();
        let mut words: Vec<String> = rest.iter().map(value).collect();
        // Reduce a binary's path, such as `target/release/biglock`, to its file name.
        if let Some(program) = words.first_mut()
            && (program.starts_with("target/") || program.starts_with('/'))
        {
            *program = program.rsplit('/').next().unwrap_or_default().into();
        }
        words
    }
}

/// Splits the words of a line into commands, and removes redirections.
fn split(line: Vec<String>) -> Vec<Vec<String>> {
    let (mut commands, mut words) = (Vec::new(), Vec::new());
    let mut is_file = false;
    for word in &line {
        let bare = word.trim_end_matches(';');
        let is_separator = SEPARATORS.contains(&bare);
        let is_redirection = bare.trim_start_matches(['2', '&']).starts_with(['<', '>']);
        if !(is_separator || is_redirection || is_file || bare.is_empty() && !word.is_empty()) {
            words.push(bare.to_string());
        }
        is_file = is_redirection && bare.trim_matches(['2', '&', '<', '>']).is_empty();
        if is_separator || word.ends_with(';') {
            commands.push(std::mem::take(&mut words));
        }
    }
    commands.push(words);
    commands
}
