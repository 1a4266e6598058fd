//! What all kinds of output share: the width of the screen, numbers, and files.

pub mod check_writable;
pub mod layout;
pub mod notes;
pub mod words;
