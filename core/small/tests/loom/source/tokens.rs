//! Splits Rust code that compiles into words, literals and signs, and drops its comments.

#[derive(Clone, Copy)]
pub(super) struct Token {
    pub(super) text: &'static str,
    pub(super) line: u32,
}

pub(super) fn tokens_of(mut code: &'static str) -> Vec<Token> {
    let (mut tokens, mut line) = (Vec::new(), 1);
    while !code.is_empty() {
        let (text, rest) = code.split_at(first_length(code.as_bytes()));
        if !text.trim_ascii().is_empty() && !text.starts_with("//") && !text.starts_with("/*") {
            tokens.push(Token { text, line });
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
