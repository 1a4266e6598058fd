//! Writes the last lines of a diagram: the check's exact failure message, followed by a
//! one-sentence explanation in plain English.

use super::{Act, DEADLOCK, Diagram, Row, Story, sentences};

/// The closing lines of a diagram.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ending {
    /// The lines of the check's exact failure message. Empty if they would only repeat `sentence`.
    pub(super) message: Vec<String>,
    /// What happened, in plain English. Empty if the diagram shows neither a failure nor a goal.
    pub(super) sentence: String,
}

/// A thread that can never continue.
struct Stuck<'a> {
    thread: &'a str,
    waits: Wait<'a>,
}

/// What a thread waits for.
#[derive(Clone, Copy)]
enum Wait<'a> {
    Event(&'a str),
    Lock { lock: u64, holder: Option<&'a str> },
}

impl Diagram {
    /// Returns the diagram's closing lines: the failure message and its plain-English explanation.
    pub(super) fn ending(&self) -> Ending {
        if !self.goal.is_empty() {
            return Ending {
                message: Vec::new(),
                sentence: self.reached(),
            };
        }
        let lines = self.broken.lines().map(str::trim);
        let message: Vec<String> = lines
            .filter(|line| !line.is_empty())
            .map(String::from)
            .collect();
        let Some(first) = message.first() else {
            return Ending::default();
        };
        let sentence = if first.starts_with(DEADLOCK) {
            self.deadlock()
        } else {
            self.actor().and_then(|who| sentences::plain(&message, who))
        };
        let sentence = sentence.unwrap_or_else(|| sentences::without_technical_parts(&message));
        let message = if message == [sentence.as_str()] {
            Vec::new()
        } else {
            message
        };
        Ending { message, sentence }
    }

    /// Returns the closing lines for an SVG. The SVG shows the plain-English sentence first, so the
    /// start of the failure message is dropped if it would repeat that sentence.
    pub(super) fn ending_of_picture(&self) -> Ending {
        let mut ending = self.ending();
        let mut lines = ending.message.iter_mut();
        if let Some(lost) = self.lost_wake_up() {
            let (holder, sleeper) = (&self.lanes[lost.holder], &self.lanes[lost.sleeper]);
            ending.sentence = format!(
                "lost wake-up: {sleeper} waits for {} and must look again, but {holder} releases \
                 the lock without waking it",
                lost.event
            );
            // Drop the message's first line, which names the faulty critical section. The SVG
            // already marks that section.
            lines.take(1).for_each(String::clear);
        } else if let Some(first) = lines.next()
            && let Some(rest) = first.strip_prefix(&ending.sentence)
        {
            *first = rest.trim().into();
        }
        ending.message.retain(|line| !line.is_empty());
        ending
    }

    /// Describes the goal (reachability assertion) that the execution reached. If the goal names
    /// something that a thread waits for, such as "votes", returns "THREAD waits for votes".
    fn reached(&self) -> String {
        let goal = &self.goal;
        let waits = match &self.story {
            Story::Threads(rows) => rows.iter().find_map(|row| match row {
                Row::Did(lane, Act::Sleeps(what)) if what == goal => self.lanes.get(*lane),
                _ => None,
            }),
            Story::Nodes(_) => None,
        };
        match waits {
            Some(thread) => format!("{thread} waits for {goal}"),
            None => goal.clone(),
        }
    }

    /// Returns the thread or node that acted last. For a thread, the result also names its most
    /// recent critical section and that section's lock.
    fn actor(&self) -> Option<sentences::Actor<'_>> {
        match &self.story {
            Story::Threads(rows) => {
                let lane = rows.iter().rev().find_map(|row| match row {
                    Row::Did(lane, _) => Some(*lane),
                    Row::LeftOut(_) => None,
                })?;
                let section = rows.iter().rev().find_map(|row| match row {
                    Row::Did(of, Act::Enters(lock, section) | Act::Wakes(lock, section))
                        if *of == lane =>
                    {
                        Some((*lock, &section[..]))
                    }
                    _ => None,
                });
                let (lock, section) = section.unwrap_or_default();
                let name = self.lanes.get(lane)?;
                Some(sentences::Actor {
                    name,
                    place: self.lock(lock).unwrap_or_else(|| name.clone()),
                    section,
                })
            }
            Story::Nodes(journey) => {
                let name = self.lanes.get(journey.hops.last()?.lane)?;
                Some(sentences::Actor {
                    name,
                    place: name.clone(),
                    section: "",
                })
            }
        }
    }

    /// Describes a deadlock in one sentence: what each thread waits for, and who holds each lock.
    fn deadlock(&self) -> Option<String> {
        let Story::Threads(rows) = &self.story else {
            return None;
        };
        let all = self.stuck(rows);
        let (asleep, blocked): (Vec<_>, Vec<_>) = all
            .iter()
            .partition(|stuck| matches!(stuck.waits, Wait::Event(_)));
        // Group the threads by what they are waiting for.
        let mut waits: Vec<(String, Vec<&str>)> = Vec::new();
        for stuck in blocked.iter().chain(&asleep) {
            let what = self.awaited(stuck);
            match waits.iter_mut().find(|(known, _)| *known == what) {
                Some((_, threads)) => threads.push(stuck.thread),
                None => waits.push((what, vec![stuck.thread])),
            }
        }
        let parts = waits.iter().map(|(what, threads)| {
            let wait = if threads.len() == 1 { "waits" } else { "wait" };
            format!("{} {wait} for {what}", listed(threads, " and "))
        });
        let parts: Vec<String> = parts.collect();
        let parts: Vec<&str> = parts.iter().map(|part| &part[..]).collect();
        let all = listed(&parts, ", and ");
        Some(match (blocked.len(), asleep.len()) {
            (0, 0) => return None,
            (0, 1) => format!("{all}, and no thread is left that could wake it"),
            (0, _) => format!("{all}, and no thread is left that could wake them"),
            _ => format!("deadlock: {all}"),
        })
    }

    /// What this thread waits for.
    fn awaited(&self, stuck: &Stuck<'_>) -> String {
        let (lock, holder) = match stuck.waits {
            Wait::Event(event) => return event.into(),
            Wait::Lock { lock, holder } => (self.lock(lock), holder),
        };
        let lock = lock.map_or("a lock".into(), |name| format!("the lock of {name}"));
        match holder {
            Some(holder) if holder == stuck.thread => format!("{lock}, which it holds itself"),
            Some(holder) => format!("{lock}, which {holder} holds"),
            None => lock,
        }
    }

    /// The name of a lock, if it has one.
    fn lock(&self, lock: u64) -> Option<String> {
        let place = self.place(lock, "");
        place.strip_suffix(": ").map(String::from)
    }

    /// The threads that never ended, and what each waits for.
    fn stuck<'a>(&'a self, rows: &'a [Row]) -> Vec<Stuck<'a>> {
        let mut inside: Vec<Vec<u64>> = vec![Vec::new(); self.lanes.len()];
        let mut waits: Vec<Option<Wait<'_>>> = vec![None; self.lanes.len()];
        for row in rows {
            let Row::Did(lane, act) = row else { continue };
            match act {
                Act::Wants(lock, _) => {
                    let (lock, holder) = (*lock, None);
                    waits[*lane] = Some(Wait::Lock { lock, holder });
                }
                Act::Enters(lock, _) | Act::Wakes(lock, _) => {
                    inside[*lane].push(*lock);
                    waits[*lane] = None;
                }
                Act::Sleeps(event) => {
                    inside[*lane].pop();
                    waits[*lane] = Some(Wait::Event(event));
                }
                Act::Leaves(_) => {
                    inside[*lane].pop();
                }
                _ => {}
            }
        }
        let holds = |lock: u64| {
            let mut lanes = inside.iter().zip(&self.lanes);
            let (_, name) = lanes.find(|(locks, _)| locks.contains(&lock))?;
            Some(&name[..])
        };
        let threads = waits.into_iter().zip(&self.lanes);
        let stuck = threads.filter_map(|(waits, thread)| {
            let waits = match waits? {
                Wait::Lock { lock, .. } => Wait::Lock {
                    lock,
                    holder: holds(lock),
                },
                event => event,
            };
            Some(Stuck { thread, waits })
        });
        stuck.collect()
    }
}

/// Joins the items with commas, using `and` as the last separator: "a, b and c".
fn listed(items: &[&str], and: &str) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => format!("{}{and}{last}", first.join(", ")),
        _ => items.concat(),
    }
}
