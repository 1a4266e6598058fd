//! Draws a diagram as SVG. This file handles diagrams with a column per thread, and `nodes` handles
//! those with a column per node.

use std::collections::BTreeMap;

use maud::Html;

use super::canvas::{Canvas, Frame, LIFE, LINE, PAD};
use super::lost_wake_up::LostWakeUp;
use super::{Act, DEADLOCK, Diagram, FIRST_MONITOR, Row, Story, messages, nodes};
use crate::output::words::thousands;

/// The space between two lanes.
const GUTTER: i32 = 20;

impl Diagram {
    /// Renders the diagram as inline SVG, for an HTML page that includes [`STYLE`](super::STYLE).
    /// `name` is used in element IDs, so it must be unique within the page.
    pub fn svg(&self, name: &str) -> Html {
        self.draw(name, false)
    }

    /// Renders the diagram as a standalone SVG file.
    pub fn svg_file(&self, name: &str) -> String {
        self.draw(name, true).into_string() + "\n"
    }

    fn draw(&self, name: &str, style: bool) -> Html {
        match &self.story {
            Story::Threads(rows) => threads(self, rows).finish(name, style),
            Story::Nodes(journey) => nodes::draw(self, journey).finish(name, style),
        }
    }
}

/// The state of a thread while it is drawn.
#[derive(Default)]
struct Thread<'a> {
    /// The boxes of the critical sections that the thread is in, outermost first.
    inside: Vec<Stay>,
    /// The y coordinate at which the next segment of the thread's lifeline starts. Set only while
    /// the thread is awake and outside any critical section.
    awake: Option<i32>,
    asleep: Option<(i32, &'a str)>,
    wants: Option<(u64, &'a str)>,
    /// The y coordinate and destination node of the message that the thread has just sent.
    sent: Option<(i32, u64)>,
    /// The y coordinate of the bottom of the thread's last action.
    last: i32,
}

struct Stay {
    at: Frame,
    /// The half-open range of the canvas's text lines that hold this box's title.
    title: (usize, usize),
    changed: bool,
}

struct Painter<'a> {
    diagram: &'a Diagram,
    canvas: Canvas<'a>,
    threads: Vec<Thread<'a>>,
    /// The wake-up arrows to draw. Each key is the last row of a critical section, and its value
    /// lists the threads (by lane) that the section woke.
    wakes: BTreeMap<usize, Vec<usize>>,
}

fn threads<'a>(diagram: &'a Diagram, rows: &'a [Row]) -> Canvas<'a> {
    let mut painter = Painter {
        diagram,
        canvas: Canvas::new(diagram, GUTTER, 0),
        threads: diagram.lanes.iter().map(|_| Thread::default()).collect(),
        wakes: wakes(rows),
    };
    let mut next = 0;
    for (nth, row) in rows.iter().enumerate() {
        if nth < next {
            continue;
        }
        match row {
            Row::Did(lane, act) => {
                painter.act(nth, *lane, act);
                if let Some(again) = Repeated::find(rows, nth + 1) {
                    painter.repeats(*lane, &again);
                    next = again.next;
                }
                painter.threads[*lane].last = painter.canvas.y;
            }
            Row::LeftOut(many) => painter.left_out(*many),
        }
    }
    let last = rows.iter().rev().find_map(|row| match row {
        Row::Did(lane, _) => Some(*lane),
        Row::LeftOut(_) => None,
    });
    painter.end(last, diagram.broken.starts_with(DEADLOCK));
    painter.canvas
}

/// A sequence of steps that one thread repeats back to back. The sequence is drawn only once,
/// because a polling thread would otherwise fill the diagram.
struct Repeated {
    /// The length of the sequence. A step is a critical section, or an action outside any lock.
    steps: usize,
    /// The number of repetitions after the first occurrence.
    again: usize,
    /// The index of the first row after the repetitions.
    next: usize,
}

impl Repeated {
    /// The maximum length of a repeated sequence, in rows.
    const LONGEST: usize = 24;

    /// Looks for a sequence of rows that ends just before index `from` and is immediately followed
    /// by at least two copies of itself. The sequence may be up to `LONGEST` rows long.
    fn find(rows: &[Row], from: usize) -> Option<Repeated> {
        (1..=from.min(Repeated::LONGEST)).find_map(|many| {
            let pattern = &rows[from - many..from];
            let steps = whole_steps(pattern)?;
            let same = rows[from..].chunks_exact(many);
            let again = same.take_while(|chunk| *chunk == pattern).count();
            (again > 1).then_some(Repeated {
                steps,
                again,
                next: from + again * many,
            })
        })
    }
}

/// Counts the steps in `rows`, treating a critical section as one step. Returns `None` if the rows
/// cannot be collapsed: they involve several threads, an incomplete critical section, a sleep or a
/// wake-up.
fn whole_steps(rows: &[Row]) -> Option<usize> {
    let (mut depth, mut steps) = (0_usize, 0);
    let mut lanes = rows.iter().map(|row| match row {
        Row::Did(lane, _) => Some(*lane),
        Row::LeftOut(_) => None,
    });
    let first = lanes.next()??;
    if !lanes.all(|lane| lane == Some(first)) {
        return None;
    }
    // A critical section is complete only if the rows include its lock request.
    let mut wants = false;
    for row in rows {
        let Row::Did(_, act) = row else { return None };
        match act {
            Act::Wants(..) => wants = true,
            Act::Enters(..) if wants => {
                wants = false;
                steps += usize::from(depth == 0);
                depth += 1;
            }
            Act::Changes(_) if depth > 0 => {}
            Act::Leaves(_) => depth = depth.checked_sub(1)?,
            Act::Sends(..) | Act::Writes(_) | Act::Notes(_) => steps += usize::from(depth == 0),
            _ => return None,
        }
    }
    (depth == 0 && !wants && steps > 0).then_some(steps)
}

/// Finds the wake-up arrows to draw. Each key of the result is the last row of a critical section,
/// and its value lists the threads (by lane) that the section woke. Threads that never ran again
/// are left out.
pub(super) fn wakes(rows: &[Row]) -> BTreeMap<usize, Vec<usize>> {
    let mut all: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    // Both maps identify threads by lane. `rouses[a]` lists the threads that thread `a` has woken
    // in its current critical section. `roused[b]` is the last row of the finished critical section
    // that woke thread `b`.
    let mut rouses: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    let mut roused: BTreeMap<usize, usize> = BTreeMap::new();
    for (nth, row) in rows.iter().enumerate() {
        match row {
            Row::Did(lane, Act::Rouses(other)) => rouses.entry(*lane).or_default().push(*other),
            Row::Did(lane, Act::Sleeps(_) | Act::Leaves(_)) => {
                let woken = rouses.remove(lane).unwrap_or_default();
                roused.extend(woken.into_iter().map(|other| (other, nth)));
            }
            Row::Did(lane, Act::Wakes(..)) => {
                if let Some(end) = roused.remove(lane) {
                    all.entry(end).or_default().push(*lane);
                }
            }
            _ => {}
        }
    }
    all
}

impl<'a> Painter<'a> {
    fn act(&mut self, nth: usize, lane: usize, act: &'a Act) {
        let depth = self.threads[lane].inside.len();
        match act {
            Act::Wants(node, section) => {
                let y = self.canvas.y;
                self.threads[lane].wants = Some((*node, section));
                self.threads[lane].awake.get_or_insert(y);
            }
            Act::Enters(node, section) => self.enter(lane, *node, section),
            Act::Wakes(node, _) => {
                let y = self.canvas.y + PAD;
                if let Some((since, _)) = self.threads[lane].asleep.take() {
                    self.canvas.life(lane, since, y, "asleep");
                }
                self.enter(lane, *node, "wakes");
            }
            Act::Changes(change) => {
                if let Some(stay) = self.threads[lane].inside.last_mut() {
                    stay.changed = true;
                }
                self.canvas
                    .text(lane, depth.saturating_sub(1), "change", change);
            }
            Act::Sleeps(what) => {
                let text = format!("zz waits for {what}");
                self.canvas
                    .text(lane, depth.saturating_sub(1), "rest", &text);
                self.leave(lane);
                self.threads[lane].awake = None;
                self.threads[lane].asleep = Some((self.canvas.y, what));
                self.wake(nth, lane);
            }
            // The wake-up arrow is drawn later, when the critical section ends.
            Act::Rouses(_) => {}
            Act::Leaves(broadcast) => {
                if *broadcast {
                    if let Some(stay) = self.threads[lane].inside.last_mut() {
                        stay.changed = true;
                    }
                    self.canvas
                        .text(lane, depth.saturating_sub(1), "wakes", "broadcasts");
                }
                self.leave(lane);
                self.wake(nth, lane);
            }
            Act::Sends(to, message) => {
                self.outside(lane, "sends", &messages::in_words(message));
                self.threads[lane].sent = Some((self.canvas.y - LINE / 2, *to));
            }
            Act::Writes(what) => self.outside(lane, "disk", what),
            Act::Notes(text) => self.outside(lane, "note", text),
        }
    }

    /// Opens the box of a critical section.
    fn enter(&mut self, lane: usize, node: u64, title: &str) {
        if self.threads.iter().all(|thread| thread.inside.is_empty()) {
            self.canvas.remind();
        }
        let depth = self.threads[lane].inside.len();
        let color = (node.max(1) - 1) % (FIRST_MONITOR - 1) % 5 + 1;
        let class = format!("box n{color}");
        let at = self.canvas.open(lane, depth, &class);
        let sent = self.threads[lane].sent.take();
        if let Some((y, to)) = sent
            && to == node
        {
            // The sending thread runs the receiving node's handler itself, so the message's arrow
            // stays within this lane.
            let x = self.canvas.x(lane) + 5 * depth as i32 + LIFE - 2;
            let from = (x, y + LINE / 2);
            self.canvas.arrow("message", &[from, (x, at.y)]);
        }
        let title = self.diagram.place(node, &messages::in_words(title));
        let first = self.canvas.text(lane, depth, "what", &title);
        let thread = &mut self.threads[lane];
        thread.wants = None;
        if depth == 0
            && let Some(since) = thread.awake.take()
        {
            self.canvas.life(lane, since, at.y, "awake");
        }
        let title = (first, self.canvas.line_count());
        self.threads[lane].inside.push(Stay {
            at,
            title,
            changed: false,
        });
    }

    /// Closes the innermost box.
    fn leave(&mut self, lane: usize) {
        let Some(mut stay) = self.threads[lane].inside.pop() else {
            return;
        };
        if !stay.changed {
            stay.at.class += " idle";
            self.canvas.restyle(stay.title.0, stay.title.1, "idle");
        }
        self.canvas.close(&stay.at);
        if self.threads[lane].inside.is_empty() {
            self.threads[lane].awake = Some(self.canvas.y);
        }
    }

    /// Draws an action without any lock.
    fn outside(&mut self, lane: usize, mark: &str, text: &str) {
        let depth = self.threads[lane].inside.len().saturating_sub(1);
        self.threads[lane].sent = None;
        let from = self.canvas.y;
        self.threads[lane].awake.get_or_insert(from);
        self.canvas.text(lane, depth, "does", text);
        let x = self.canvas.x(lane) + LIFE + 5 * depth as i32;
        self.canvas.mark(mark, x, from + LINE / 2);
        self.live(lane);
    }

    /// Extends a thread's lifeline to the current position, if the thread is awake and holds no
    /// lock.
    fn live(&mut self, lane: usize) {
        let y = self.canvas.y;
        let thread = &mut self.threads[lane];
        if thread.inside.is_empty()
            && let Some(since) = &mut thread.awake
        {
            self.canvas.life(lane, *since, y, "awake");
            *since = y;
        }
    }

    /// Draws an arrow to each thread woken by the critical section that ends at row `nth`.
    fn wake(&mut self, nth: usize, lane: usize) {
        let Some(woken) = self.wakes.remove(&nth) else {
            return;
        };
        self.canvas.y += PAD + 2;
        let y = self.canvas.y;
        let from = self.canvas.x(lane) + LIFE;
        self.live(lane);
        for other in woken {
            let to = self.canvas.x(other) + LIFE;
            self.canvas.arrow("wakes", &[(from, y), (to, y)]);
            if let Some((since, _)) = self.threads[other].asleep.take() {
                // From here on, the woken thread is drawn as awake, although it still needs the
                // lock.
                self.canvas.life(other, since, y, "asleep");
                self.threads[other].awake = Some(y);
            }
        }
        self.canvas.y += PAD;
        self.live(lane);
    }

    fn repeats(&mut self, lane: usize, repeated: &Repeated) {
        let again = thousands(repeated.again as u64);
        let text = match repeated.steps {
            1 => format!("and {again} more times"),
            steps => format!("and the last {steps} steps {again} more times"),
        };
        self.canvas.text(lane, 0, "does", &text);
        self.live(lane);
    }

    fn left_out(&mut self, many: usize) {
        for lane in 0..self.threads.len() {
            let thread = std::mem::take(&mut self.threads[lane]);
            let y = self.canvas.y;
            for mut stay in thread.inside {
                stay.at.class += " open";
                self.canvas.close(&stay.at);
            }
            if let Some((since, _)) = thread.asleep {
                self.canvas.life(lane, since, y, "asleep");
            }
            if let Some(since) = thread.awake {
                self.canvas.life(lane, since, y, "awake");
            }
        }
        self.canvas.y += 2 * PAD;
        self.canvas.rule("quiet");
        self.canvas
            .across(&format!("{} steps omitted.", thousands(many as u64)));
        self.canvas.rule("quiet");
    }

    /// Draws a lost wake-up. Closes the lock holder's box with a "MISSING" label, and adds a
    /// crossed-out arrow to the sleeping thread.
    fn missing_broadcast(&mut self, lost: LostWakeUp<'_>) {
        let Some(mut stay) = self.threads[lost.holder].inside.pop() else {
            return;
        };
        let text = format!(
            "MISSING: a broadcast to {}",
            self.diagram.lanes[lost.sleeper]
        );
        self.canvas
            .text(lost.holder, stay.at.depth, "missing", &text);
        let y = self.canvas.y - LINE / 2;
        stay.at.class += " bad";
        self.canvas.close(&stay.at);
        let to = self.canvas.x(lost.sleeper) + LIFE;
        // The edge of the box that faces the sleeper.
        let left = self.canvas.x(lost.holder);
        let from = to.clamp(left, left + self.canvas.width);
        self.canvas.arrow("missing", &[(from, y), (to, y)]);
        self.canvas.cross("bad", from.midpoint(to), y, 6);
    }

    /// Draws what each unfinished thread was doing when the execution ended, and marks the failure.
    fn end(&mut self, last: Option<usize>, deadlock: bool) {
        let lost = self.diagram.lost_wake_up();
        if let Some(lost) = lost {
            self.missing_broadcast(lost);
        }
        let top = self.canvas.y + PAD;
        let mut bottom = top;
        for lane in 0..self.threads.len() {
            let thread = &self.threads[lane];
            let is_stuck = deadlock || lost.is_some_and(|lost| lost.sleeper == lane);
            // A thread running inside a critical section needs no label, because its box is left
            // open.
            let text = match (thread.wants, thread.asleep) {
                (Some((node, section)), _) => {
                    format!("wants {}", self.diagram.place(node, section))
                }
                (None, Some((_, what))) if is_stuck => format!("still waits for {what}"),
                // The thread may have been woken but not yet scheduled, so avoid "still waits".
                (None, Some((_, what))) => format!("last seen waiting for {what}"),
                (None, None) => continue,
            };
            let class = if is_stuck { "stuck" } else { "rest" };
            self.canvas.y = top;
            let depth = thread.inside.len();
            if let Some((since, _)) = thread.asleep {
                let line = if is_stuck { "stuck" } else { "asleep" };
                self.canvas.life(lane, since, top + PAD, line);
            } else if let Some(since) = thread.awake {
                let line = if is_stuck { "stuck" } else { "awake" };
                self.canvas.life(lane, since, top + PAD, line);
            }
            let at = self.canvas.open(lane, depth, &format!("box {class}"));
            self.canvas.text(lane, depth, class, &text);
            self.canvas.close(&at);
            self.threads[lane].last = self.canvas.y;
            bottom = bottom.max(self.canvas.y);
        }
        self.canvas.y = bottom;
        for lane in 0..self.threads.len() {
            let broke = !deadlock && self.diagram.goal.is_empty() && last == Some(lane);
            for mut stay in std::mem::take(&mut self.threads[lane].inside) {
                self.canvas.y = bottom + 3;
                self.threads[lane].last = bottom + PAD;
                stay.at.class += if broke { " open bad" } else { " open" };
                self.canvas.close(&stay.at);
            }
            if broke && lost.is_none() {
                let x = self.canvas.x(lane) + LIFE;
                let y = self.threads[lane].last + PAD + 5;
                self.canvas.cross("bad", x, y, 6);
                bottom = bottom.max(y);
            }
        }
        self.canvas.y = self.canvas.y.max(bottom) + PAD;
    }
}
