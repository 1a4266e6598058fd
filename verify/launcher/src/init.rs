//! Creates the data directory of a node that is about to start for the first time.

use std::io;
use std::path::Path;
use std::process::Command;

use crate::output;

/// Runs `biglock init` with the flags of `node`, a command that was built from
/// [`node_arguments`](crate::node_arguments). The command may wrap the binary in another program.
///
/// Does nothing if the command has no data directory, or the directory has a node's files.
pub fn init_new_directory(node: &Command) -> io::Result<()> {
    let words = Vec::from_iter([node.get_program()].into_iter().chain(node.get_args()));
    let after = |word: &str| Some(words.iter().position(|it| *it == word)? + 1);
    let (Some(flags), Some(data)) = (after("node"), after("--data")) else {
        return Ok(());
    };
    let files = Path::new(words[data]).read_dir().into_iter().flatten();
    let mut names = files.flatten().map(|file| file.file_name());
    if names.any(|name| name.to_string_lossy().contains("biglock")) {
        return Ok(());
    }
    let init = |more: &[&str]| {
        let mut init = Command::new(words[flags - 2]);
        init.arg("init").args(&words[flags..]).args(more);
        if let Some(dir) = node.get_current_dir() {
            init.current_dir(dir);
        }
        let done = output(&mut init)?;
        let why = String::from_utf8_lossy(&done.stderr).into_owned();
        io::Result::Ok((!done.status.success()).then_some(why))
    };
    let failure = match init(&[])? {
        Some(why) if why.contains("--single-node") => init(&["--single-node"])?,
        failure => failure,
    };
    failure.map_or(Ok(()), |why| Err(io::Error::other(why)))
}
