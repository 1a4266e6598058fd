//! The flag of `recover` and `restore` for the terms of the new cluster.

use biglock::Term;

/// Where the terms of a new cluster begin.
#[derive(Debug, clap::Args)]
pub struct NewTerms {
    /// Give each leader of the new cluster a higher term than this one. If terms serve as fencing
    /// tokens, name the highest one that the former cluster gave out
    #[arg(long, value_name = "TERM", value_parser = term)]
    above_term: Option<Term>,
}

impl NewTerms {
    /// The term that each leader must exceed.
    pub fn above(&self) -> Term {
        self.above_term.unwrap_or_default()
    }
}

fn term(text: &str) -> Result<Term, String> {
    let term = text.parse().map(Term);
    let term = term.map_err(|_| "a term is expected: write for example 5000")?;
    biglock::check_next_term(term).map(|()| term)
}
