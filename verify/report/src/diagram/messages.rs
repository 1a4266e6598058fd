//! Rewrites the Raft messages in a diagram for readers who know the paper but not this project.

/// Reformats each Raft message in `text` in the style "VoteReply, term 1, from node 3: granted". An
/// AppendEntries lists its entries, or is labelled as a heartbeat if it has none.
pub(super) fn in_words(text: &str) -> String {
    // A critical section can handle several messages.
    let messages: Vec<String> = text.split("; ").map(one).collect();
    messages.join("; ")
}

fn one(text: &str) -> String {
    let Some((name, rest)) = text.split_once(" of term ") else {
        return text.into();
    };
    // A message type is one capitalised word. Leave other text, like "a leader of term 2", as it
    // is.
    if name.contains(' ') || !name.starts_with(char::is_uppercase) {
        return text.into();
    }
    let (head, content) = match rest.split_once(": ") {
        Some((head, content)) => (head, Some(content)),
        None => (rest, None),
    };
    let content = match (name, content) {
        ("AppendEntries", None) => ": heartbeat".into(),
        ("AppendEntries", Some(range)) => match range.split_once(" to ") {
            Some((first, last)) if first == last => format!(": entry {first}"),
            _ => format!(": entries {range}"),
        },
        (_, Some(content)) => format!(": {content}"),
        (_, None) => String::new(),
    };
    match head.split_once(' ') {
        Some((term, peer)) => format!("{name}, term {term}, {peer}{content}"),
        None => format!("{name}, term {head}{content}"),
    }
}

#[test]
fn a_message_is_written_with_its_term_its_peer_and_its_content() {
    for (text, words) in [
        (
            "VoteReply of term 1 from node 2: granted",
            "VoteReply, term 1, from node 2: granted",
        ),
        ("RequestVote of term 1", "RequestVote, term 1"),
        (
            "AppendEntries of term 1 to node 2; AppendEntries of term 2: 3 to 3",
            "AppendEntries, term 1, to node 2: heartbeat; AppendEntries, term 2: entry 3",
        ),
        (
            "AppendEntries of term 1: 3 to 5",
            "AppendEntries, term 1: entries 3 to 5",
        ),
        ("a leader of term 2", "a leader of term 2"),
        ("count the votes", "count the votes"),
    ] {
        assert_eq!(in_words(text), words);
    }
}
