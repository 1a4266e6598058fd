//! Draws a diagram as text.

use super::thread_lines::{self, Line};
use super::{Cause, Diagram, Journey, Row, Story, messages, signs};
use crate::output::layout;

/// The width of a thread's lane. Longer lines are wrapped.
const THREAD: usize = 34;

/// The width of a node's lane.
const NODE: usize = 38;

/// The width of the step number column in a diagram of nodes.
const NUMBER: usize = 5;

impl Diagram {
    /// Renders the diagram as text, followed by the legend, the check's failure message and a
    /// one-sentence explanation.
    pub fn text(&self) -> String {
        self.lines(true, usize::MAX).join("\n") + "\n"
    }

    /// Renders the diagram as text that fits the terminal's width. Lanes overlap if necessary,
    /// which stays readable because each line has text from only one lane.
    #[doc(hidden)]
    pub fn screen_text(&self) -> String {
        layout::wrap(&self.lines(true, layout::width()).join("\n")) + "\n"
    }

    /// Like `screen_text`, but omits the failure message, for callers that print it separately. The
    /// one-sentence explanation is kept only if the message does not already contain it.
    pub(crate) fn screen_text_without_message(&self) -> String {
        let (mut lines, ending) = (self.lines(true, layout::width()), self.ending());
        let sentence = lines.pop_if(|_| !ending.sentence.is_empty());
        lines.truncate(lines.len() - ending.message.len());
        lines.extend(sentence.filter(|_| !self.message_has(&ending.sentence)));
        layout::wrap(&lines.join("\n"))
    }

    /// Like [`Diagram::screen_text`], but omits the one-sentence explanation if the failure message
    /// already contains it.
    #[doc(hidden)]
    pub fn screen_text_without_repeat(&self) -> String {
        let (mut lines, ending) = (self.lines(true, layout::width()), self.ending());
        if let Some(first) = ending.message.first()
            && self.message_has(&ending.sentence)
        {
            lines.pop_if(|_| !ending.sentence.is_empty());
            let at = lines.len() - ending.message.len();
            lines[at] = format!("  X  {first}");
        }
        layout::wrap(&lines.join("\n")) + "\n"
    }

    fn message_has(&self, sentence: &str) -> bool {
        let words = |text: &str| text.split_whitespace().collect::<String>();
        words(self.broken.lines().next().unwrap_or_default()).contains(&words(sentence))
    }

    /// Whether the failure message or the diagram's text contains `part`. This is how an expected
    /// failure is recognised.
    pub fn says(&self, part: &str) -> bool {
        self.broken.contains(part) || self.lines(false, usize::MAX).join("\n").contains(part)
    }

    fn lines(&self, explained: bool, width: usize) -> Vec<String> {
        let (mut lines, signs) = match &self.story {
            Story::Threads(rows) => threads(self, rows, width),
            Story::Nodes(journey) => (
                nodes(&self.lanes, journey, width),
                signs::of_node_lines(journey, width),
            ),
        };
        if explained && !self.lanes.is_empty() {
            lines.push(String::new());
            lines.extend(signs);
            lines.push(String::new());
        }
        let ending = self.ending();
        lines.extend(ending.message.iter().map(|line| format!("     {line}")));
        let mark = if self.goal.is_empty() {
            "X "
        } else {
            "= reached:"
        };
        if !ending.sentence.is_empty() {
            lines.push(format!("  {mark} {}", ending.sentence));
        }
        lines
    }
}

/// Returns the offset between adjacent lanes, chosen so that all lanes fit into `width` columns.
/// Each lane is `lane` columns wide, so a smaller offset makes the lanes overlap.
fn stride(lanes: &[String], lane: usize, width: usize) -> usize {
    let gaps = lanes.len().saturating_sub(1).max(1);
    (width.saturating_sub(lane) / gaps).clamp(2, lane + 1)
}

/// Renders the header: the lane names above a dashed line. If a name extends into the next lane,
/// the remaining names continue on a new line.
fn heading(lanes: &[String], lane: usize, stride: usize) -> Vec<String> {
    let (mut lines, mut line) = (Vec::new(), String::new());
    for (at, name) in lanes.iter().enumerate() {
        let start = at * stride;
        if at > 0 && line.chars().count() >= start {
            lines.push(std::mem::take(&mut line));
        }
        line = format!("{line:start$}{name}");
    }
    let rule = |nth: usize| "-".repeat(if nth == lanes.len() { lane } else { stride - 1 });
    lines.extend([
        line,
        (1..=lanes.len()).map(rule).collect::<Vec<_>>().join(" "),
    ]);
    lines
}

/// Renders a diagram with one lane per thread. Returns its lines and the lines of its legend.
fn threads(diagram: &Diagram, rows: &[Row], width: usize) -> (Vec<String>, Vec<String>) {
    let stride = stride(&diagram.lanes, THREAD, width);
    let mut lines = heading(&diagram.lanes, THREAD, stride);
    let steps = thread_lines::of(diagram, rows);
    for step in &steps {
        match step {
            Line::Across(text) => lines.push(text.clone()),
            Line::In(lane, sign, text) => {
                let line = format!("{} {text}", sign.mark());
                put(&mut lines, lane * stride, line.trim_end());
            }
        }
    }
    (lines, signs::of_thread_lines(&steps, width))
}

/// Writes wrapped text into the lane of a thread.
fn put(lines: &mut Vec<String>, column: usize, text: &str) {
    let mut rest = text;
    let mut indent = "";
    while !rest.is_empty() {
        let room = THREAD - indent.len();
        let cut = cut(rest, room);
        let row = " ".repeat(column);
        lines.push(format!("{row}{indent}{}", rest[..cut].trim_end()));
        rest = rest[cut..].trim_start();
        indent = "    ";
    }
}

/// Returns the byte offset at which to break `text`, preferably at a space, so that the first line
/// has at most `room` characters.
pub(super) fn cut(text: &str, room: usize) -> usize {
    let Some((end, _)) = text.char_indices().nth(room) else {
        return text.len();
    };
    text[..end].rfind(' ').filter(|&at| at > 4).unwrap_or(end)
}

fn nodes(lanes: &[String], journey: &Journey, width: usize) -> Vec<String> {
    let stride = stride(lanes, NODE, width - NUMBER);
    let mut grid = Grid {
        lines: Vec::new(),
        stride,
        width,
    };
    for line in heading(lanes, NODE, stride) {
        grid.row("", 0, &line);
    }
    for (lane, text) in &journey.begins {
        grid.lane("", *lane, &format!("| {text}"));
    }
    for (step, hop) in (1..).zip(&journey.hops) {
        if journey.quiet == Some(step - 1) {
            grid.lines
                .push("     ..... no more faults; messages in transit are lost .....".into());
        }
        let number = format!("{step:>3}");
        match &hop.cause {
            Cause::Arrives { from, text, late } => {
                grid.arrow(&number, *from, hop.lane, &messages::in_words(text));
                if *late {
                    grid.lane("", hop.lane, "| no recent contact with a leader");
                }
            }
            Cause::Happens(what) => grid.lane(&number, hop.lane, &format!("* {what}")),
        }
        for change in &hop.changes {
            grid.lane("", hop.lane, &format!("| {change}"));
        }
    }
    grid.lines
}

struct Grid {
    lines: Vec<String>,
    stride: usize,
    width: usize,
}

impl Grid {
    /// Writes wrapped text into the lane of a node.
    fn lane(&mut self, number: &str, lane: usize, text: &str) {
        let mut line = String::new();
        let mut number = number;
        for word in text.split(' ') {
            if !line.is_empty() && line.len() + 1 + word.len() > NODE {
                self.row(number, lane, &line);
                (number, line) = ("", "   ".into());
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
        self.row(number, lane, &line);
    }

    fn row(&mut self, number: &str, lane: usize, text: &str) {
        let indent = " ".repeat(lane * self.stride);
        self.lines.push(format!("{number:<NUMBER$}{indent}{text}"));
    }

    /// Draws a message from the lane of its sender to the lane of its receiver.
    fn arrow(&mut self, number: &str, from: usize, to: usize, text: &str) {
        let length = from.abs_diff(to) * self.stride;
        let end = NUMBER + from.min(to) * self.stride + text.chars().count() + 6;
        if self.stride <= NODE || end > self.width {
            // A label inside the arrow could push its tip into the wrong lane or off the screen, so
            // put the label on the next line.
            let shaft = "-".repeat(length.saturating_sub(1));
            if from < to {
                self.row(number, from, &format!("o{shaft}>"))
            } else {
                self.row(number, to, &format!("<{shaft}o"))
            }
            return self.lane("", to, text);
        }
        let shaft = "-".repeat(length.saturating_sub(text.chars().count() + 6));
        if from < to {
            self.row(number, from, &format!("o-- {text} {shaft}>"))
        } else {
            self.row(number, to, &format!("<-- {text} {shaft}o"))
        }
    }
}
