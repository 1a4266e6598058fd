//! Expands a topic given on the command line, as in `cargo bench -- election`, into a filter that
//! matches all benchmarks on that topic.
//!
//! Not every benchmark's name contains its topic. The benchmarks cannot be renamed, because saved
//! baselines and scripts use the names.

/// Criterion's options that take a value. The argument after such an option is not a filter.
const WITH_VALUE: &str = "-b -c -s --baseline --baseline-lenient --color --colour \
    --confidence-level --format --load-baseline --measurement-time --noise-threshold --nresamples \
    --output-format --plotting-backend --profile-time --sample-size --save-baseline \
    --significance-level --warm-up-time";

/// The rules for rewriting a filter, as `(bench target, topic word, replacement)`. Within that
/// target, the word that the user typed is replaced by the text that the benchmark names actually
/// contain. An empty replacement matches all of the target's benchmarks.
const TOPICS: [(&str, &str, &str); 6] = [
    ("elections", "elections", ""),
    ("elections", "election", ""),
    ("outage", "outages", "outage"),
    ("failover", "failovers", "failover"),
    ("replication", "replication", ""),
    ("replication", "commits", "commit"),
];

/// Finds the benchmark filter among the command-line arguments, and rewrites its topic words to
/// match the benchmark names of `target`. Returns `None` if there is nothing to rewrite.
pub fn translate(arguments: &[String], target: &str) -> Option<String> {
    let (mut words, mut given) = (arguments.iter(), None);
    while let Some(word) = words.next() {
        if word == "--exact" || word == "--ignored" {
            return None;
        } else if WITH_VALUE.split(' ').any(|option| option == word) {
            words.next();
        } else if !word.starts_with('-') {
            given = Some(word);
        }
    }
    let mut filter = given?.clone();
    for (_, word, meaning) in TOPICS.into_iter().filter(|topic| topic.0 == target) {
        if meaning.is_empty() {
            filter = filter.replace(&format!("{word}/"), word);
        }
        // The filter is a regular expression. Append an empty group, so that a quantifier after the
        // word does not apply to the replacement's last letter: `commits?` becomes `commit()?`.
        filter = filter.replace(word, &format!("{meaning}()"));
    }
    (filter != *given?).then_some(filter)
}
