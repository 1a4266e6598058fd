//! Splits Rust code that compiles into words, literals and signs, and drops its comments.

/// A word, literal or sign, with its place in the source.
#[derive(Clone, Copy)]
pub struct Token {
    /// The text, with the quotes of a literal.
    pub text: &'static str,
    /// The path of its file.
    pub file: &'static str,
    /// Its line, counted from 1.
    pub line: u32,
}

impl Token {
    /// Begins `message` with this token's file and line.
    pub fn says(&self, message: &str) -> String {
        format!("{}:{} {message}", self.file, self.line)
    }
}

/// Splits `code`, which is the content of `file`.
pub fn tokens_of(file: &'static str, mut code: &'static str) -> Vec<Token> {
    let (mut tokens, mut line) = (Vec::new(), 1);
    while !code.is_empty() {
        let (text, rest) = code.split_at(first_length(code.as_bytes()));
        if !text.trim_ascii().is_empty() && !text.starts_with("//") && !text.starts_with("/*") {
            tokens.push(Token { text, file, line });
        }
        line += text.bytes().filter(|&byte| byte == b'\n').count() as u32;
        code = rest;
    }
    tokens
}

/// The length of the first token, comment or space.
fn first_length(code: &[u8]) -> usize {
    let through = |start: usize, end: &[u8]| {
        let found = (start..code.len()).find(|&at| code[at..].starts_with(end));
        found.map_or(code.len(), |at| at + end.len())
    };
    let is_letter = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_' || !byte.is_ascii();
    match code {
        [b'/', b'/', ..] => through(2, b"\n"),
        [b'/', b'*', ..] => through(2, b"*/"),
        [b'r', b'"', ..] => through(2, b"\""),
        [b'r', b'#', b'"', ..] => through(3, b"\"#"),
        [b'\'', b'\\', ..] => through(3, b"'"),
        [b'\'', _, b'\'', ..] => 3,
        [b':', b':', ..] => 2,
        [b'"', ..] => {
            let mut at = 1;
            while at < code.len() && code[at] != b'"' {
                at += if code[at] == b'\\' { 2 } else { 1 };
            }
            code.len().min(at + 1)
        }
        _ => code.iter().take_while(is_letter).count().max(1),
    }
}
