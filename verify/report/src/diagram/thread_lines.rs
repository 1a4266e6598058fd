//! Turns the steps of a thread diagram into unwrapped lines of text, one per step. A critical
//! section that changes nothing takes a single line, and repeated lines are collapsed.

use super::{Act, Diagram, Row, messages};
use crate::output::words::thousands;

/// The maximum length, in lines, of a repeated sequence that is collapsed into one line.
const LONGEST: usize = 6;

/// One line of a text diagram, before wrapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Line {
    /// A line in one thread's lane: the lane index, the kind of step, and the text.
    In(usize, Sign, String),
    /// A line that spans all lanes.
    Across(String),
}

/// The kind of step that a line shows. The legend lists the variants in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sign {
    /// The thread takes a lock.
    Enters,
    /// The thread releases the lock.
    Leaves,
    /// The thread takes and releases a lock without changing anything.
    Unchanged,
    /// The thread changes the data that the lock guards.
    Changes,
    /// The thread wakes other threads and releases the lock.
    Broadcasts,
    /// The thread releases the lock and sleeps.
    Sleeps,
    /// The thread sends a message.
    Sends,
    /// The thread writes to the disk.
    Writes,
    /// A remark.
    Notes,
    /// The state of a thread that never ended.
    Ends,
}

impl Sign {
    /// The first character of the line.
    pub(super) fn mark(self) -> char {
        match self {
            Sign::Enters | Sign::Leaves | Sign::Broadcasts | Sign::Sleeps => '+',
            Sign::Unchanged => '-',
            Sign::Changes => '|',
            Sign::Sends => '>',
            Sign::Writes => '#',
            Sign::Notes => '*',
            Sign::Ends => '?',
        }
    }
}

/// A thread's unfinished operation. Operations that are still unfinished when the execution ends
/// are listed at the bottom of the diagram, marked with `?`.
#[derive(Clone, Copy)]
enum Open<'a> {
    Wants(u64, &'a str),
    Inside(u64, &'a str),
    Asleep(&'a str),
}

/// Converts a diagram's rows into lines of text.
pub(super) fn of(diagram: &Diagram, rows: &[Row]) -> Vec<Line> {
    let mut lines: Vec<Line> = Vec::new();
    // Each thread's unfinished operation, indexed by lane. These are listed after the last step.
    let mut open: Vec<Option<Open<'_>>> = vec![None; diagram.lanes.len()];
    for row in rows {
        let &Row::Did(lane, ref act) = row else {
            if let Row::LeftOut(many) = row {
                let many = thousands(*many as u64);
                lines.push(Line::Across(format!("  ... {many} steps omitted ...")));
            }
            continue;
        };
        let (sign, text) = match act {
            Act::Wants(lock, section) => {
                open[lane] = Some(Open::Wants(*lock, section));
                continue;
            }
            Act::Enters(lock, section) => {
                open[lane] = Some(Open::Inside(*lock, section));
                let section = messages::in_words(section);
                (Sign::Enters, diagram.place(*lock, &section))
            }
            Act::Wakes(lock, section) => {
                open[lane] = Some(Open::Inside(*lock, section));
                (Sign::Enters, diagram.place(*lock, "wakes"))
            }
            Act::Changes(change) => (Sign::Changes, change.clone()),
            // A wake-up needs no line of its own: the "broadcasts" and "wakes" lines already show
            // it.
            Act::Rouses(_) => continue,
            Act::Sleeps(what) => {
                open[lane] = Some(Open::Asleep(what));
                (Sign::Sleeps, format!("zz waits for {what}"))
            }
            Act::Leaves(broadcast) => {
                open[lane] = None;
                if *broadcast {
                    (Sign::Broadcasts, "broadcasts".into())
                } else if let Some(Line::In(of, sign @ Sign::Enters, _)) = lines.last_mut()
                    && *of == lane
                {
                    *sign = Sign::Unchanged;
                    continue;
                } else {
                    (Sign::Leaves, String::new())
                }
            }
            Act::Sends(_, message) => (Sign::Sends, messages::in_words(message)),
            Act::Writes(what) => (Sign::Writes, what.clone()),
            Act::Notes(text) => (Sign::Notes, text.clone()),
        };
        lines.push(Line::In(lane, sign, text));
    }
    let mut lines = folded(&lines);
    for (lane, open) in open.into_iter().enumerate() {
        let place = |lock, section| diagram.place(lock, &messages::in_words(section));
        let text = match open {
            Some(Open::Wants(lock, section)) => format!("wants {}", place(lock, section)),
            Some(Open::Asleep(what)) => format!("still waits for {what}"),
            Some(Open::Inside(lock, section)) => format!("inside {}", place(lock, section)),
            None => continue,
        };
        lines.push(Line::In(lane, Sign::Ends, text));
    }
    lines
}

/// Collapses each run in which one thread repeats the same few lines into a single line.
fn folded(lines: &[Line]) -> Vec<Line> {
    let mut all = Vec::new();
    let mut rest = lines;
    while let Some(first) = rest.first() {
        let times = |group: &usize| {
            let pattern = &rest[..*group];
            let same = rest.chunks_exact(*group);
            same.take_while(|lines| *lines == pattern).count()
        };
        let is_foldable = |group: &usize| {
            let lane = |line: &Line| match line {
                Line::In(lane, ..) => Some(*lane),
                Line::Across(_) => None,
            };
            lane(first).is_some() && rest[..*group].iter().all(|line| lane(line) == lane(first))
        };
        let mut groups = 1..=LONGEST.min(rest.len() / 2);
        match groups.find(|group| is_foldable(group) && times(group) > 1) {
            Some(group) => {
                let times = times(&group);
                all.push(repeated(&rest[..group], times));
                rest = &rest[group * times..];
            }
            None => {
                all.push(first.clone());
                rest = &rest[1..];
            }
        }
    }
    all
}

/// Summarises a repeated sequence as one line, such as "3 times: look; sleep".
fn repeated(lines: &[Line], times: usize) -> Line {
    let (mut lane, mut sign) = (0, Sign::Notes);
    let mut texts = Vec::new();
    for (nth, line) in lines.iter().enumerate() {
        if let Line::In(of, its, text) = line {
            if nth == 0 {
                (lane, sign) = (*of, *its);
            }
            texts.extend(Some(&text[..]).filter(|text| !text.is_empty()));
        }
    }
    let times = thousands(times as u64);
    Line::In(lane, sign, format!("{times} times: {}", texts.join("; ")))
}
