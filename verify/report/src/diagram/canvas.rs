//! The elements of an SVG diagram: lanes, boxes with text, arrows.
//!
//! The text has a fixed-width font, so its width is known without font data.

use maud::{Html, html};
use textwrap::{Options, WordSplitter};

use super::style::{STYLE, without_variables};
use super::text::cut;
use super::{Diagram, signs};

/// The prefix of every generated SVG file. It distinguishes our diagrams from the user's own files.
pub const MARK: &str = "<svg class=\"diagram\"";

/// The maximum character width in tenths of a pixel (`CHARACTER`), and the line height in pixels
/// (`LINE`).
const CHARACTER: i32 = 79;
pub(super) const LINE: i32 = 17;
/// The space between a box and its text, and between two boxes.
pub(super) const PAD: i32 = 8;
/// The margin around the diagram.
pub(super) const MARGIN: i32 = 14;
/// The offset of a lane's vertical lifeline from the lane's left edge, in pixels.
pub(super) const LIFE: i32 = 10;
/// The lane names are repeated after this many pixels, roughly once per screen.
const SCREEN: i32 = 640;

/// A diagram that grows downwards.
pub(super) struct Canvas<'a> {
    diagram: &'a Diagram,
    /// The number of characters in a line of a box.
    columns: usize,
    /// The width of a lane.
    pub(super) width: i32,
    /// The distance between the left edges of two lanes.
    pitch: i32,
    /// The left edge of the first lane.
    left: i32,
    /// The y coordinate at which the next element is drawn.
    pub(super) y: i32,
    names: i32,
    /// The y coordinates at which the lane names are repeated. No box spans these positions, so
    /// they can serve as page breaks in print.
    cuts: Vec<i32>,
    lines: Vec<Html>,
    boxes: Vec<(usize, Html)>,
    arrows: Vec<Html>,
    words: Vec<Word>,
}

/// A line of text.
pub(super) struct Word {
    x: i32,
    y: i32,
    pub(super) class: &'static str,
    text: String,
}

/// A box that has been opened, but whose height is not known yet.
pub(super) struct Frame {
    /// The lane that contains the box.
    pub(super) lane: usize,
    /// The nesting depth, which is 0 for an outermost box.
    pub(super) depth: usize,
    /// The y coordinate of the top edge.
    pub(super) y: i32,
    /// The CSS class.
    pub(super) class: String,
}

impl<'a> Canvas<'a> {
    /// Creates a canvas that contains only the lane names. `gutter` is the gap between adjacent
    /// lanes, and `left` is the gap before the first lane.
    pub(super) fn new(diagram: &'a Diagram, gutter: i32, left: i32) -> Canvas<'a> {
        // Use narrower lanes if there are more than three, so that four still fit on most screens.
        let columns = if diagram.lanes.len() <= 3 { 40 } else { 32 };
        let width = columns as i32 * CHARACTER / 10 + 2 * PAD;
        let mut canvas = Canvas {
            diagram,
            columns,
            width,
            pitch: width + gutter,
            left: MARGIN + left,
            y: MARGIN,
            names: 0,
            cuts: Vec::new(),
            lines: Vec::new(),
            boxes: Vec::new(),
            arrows: Vec::new(),
            words: Vec::new(),
        };
        canvas.header("lane");
        canvas
    }

    fn header(&mut self, class: &'static str) {
        self.y += LINE;
        self.names = self.y;
        for (lane, name) in self.diagram.lanes.iter().enumerate() {
            let (x, y) = (self.x(lane), self.y);
            let end = cut(name, self.columns);
            let text = name[..end].to_string();
            self.words.push(Word { x, y, class, text });
        }
        self.y += PAD;
    }

    /// Repeats the names of the lanes if they have scrolled out of sight.
    pub(super) fn remind(&mut self) {
        if self.y - self.names > SCREEN {
            // Allow a page break between the last box and the repeated names.
            self.cuts.push(self.y + 3);
            self.header("again");
        }
    }

    /// The left edge of a lane.
    pub(super) fn x(&self, lane: usize) -> i32 {
        self.left + lane as i32 * self.pitch
    }

    /// The right edge of the last lane.
    pub(super) fn right(&self) -> i32 {
        let lanes = self.diagram.lanes.len().max(1);
        self.x(lanes - 1) + self.width
    }

    /// Opens a box.
    pub(super) fn open(&mut self, lane: usize, depth: usize, class: &str) -> Frame {
        self.y += PAD;
        let y = self.y;
        self.y += PAD / 2;
        Frame {
            lane,
            depth,
            y,
            class: class.into(),
        }
    }

    /// Closes a box.
    pub(super) fn close(&mut self, at: &Frame) {
        self.y += PAD / 2 + 1;
        let inset = 5 * at.depth as i32;
        let (x, width) = (self.x(at.lane) + inset, self.width - 2 * inset);
        let (y, height, class) = (at.y, self.y - at.y, &at.class);
        let shape = html! { rect.(class) x=(x) y=(y) width=(width) height=(height) rx="4" {} };
        self.boxes.push((at.depth, shape));
    }

    /// Writes wrapped text into a lane. Returns the index of its first line.
    pub(super) fn text(
        &mut self,
        lane: usize,
        depth: usize,
        class: &'static str,
        text: &str,
    ) -> usize {
        let indent = match class {
            "does" => 2 * PAD,
            _ => 0,
        };
        let x = self.x(lane) + PAD + 5 * depth as i32 + indent;
        let columns = self.columns - 2 * depth - indent as usize / PAD as usize;
        let first = self.words.len();
        for (nth, text) in wrapped(text, columns).into_iter().enumerate() {
            self.y += LINE;
            let hang = if nth == 0 { 0 } else { 2 * CHARACTER / 10 };
            let (x, y) = (x + hang, self.y - 4);
            self.words.push(Word { x, y, class, text });
        }
        first
    }

    /// Changes the CSS class of the text lines `from..to`, which have already been written.
    pub(super) fn restyle(&mut self, from: usize, to: usize, class: &'static str) {
        for word in &mut self.words[from..to] {
            word.class = class;
        }
    }

    /// The number of lines so far.
    pub(super) fn line_count(&self) -> usize {
        self.words.len()
    }

    /// Writes one line at this position.
    pub(super) fn put(&mut self, x: i32, y: i32, class: &'static str, text: &str) {
        let text = text.to_string();
        self.words.push(Word { x, y, class, text });
    }

    /// Draws a lane's vertical lifeline between two y coordinates.
    pub(super) fn life(&mut self, lane: usize, from: i32, to: i32, class: &str) {
        if from < to {
            let x = self.x(lane) + LIFE;
            let line = html! { line.life.(class) x1=(x) y1=(from) x2=(x) y2=(to) {} };
            self.lines.push(line);
        }
    }

    /// Draws a line across all lanes.
    pub(super) fn rule(&mut self, class: &str) {
        let (left, right, y) = (MARGIN, self.right(), self.y);
        self.lines
            .push(html! { line.rule.(class) x1=(left) y1=(y) x2=(right) y2=(y) {} });
    }

    /// Draws an arrow along these points.
    pub(super) fn arrow(&mut self, class: &str, points: &[(i32, i32)]) {
        let [.., from, to] = points else { return };
        let (dx, dy) = ((to.0 - from.0) as f64, (to.1 - from.1) as f64);
        let length = dx.hypot(dy).max(1.0);
        // Compute the two rear corners of the arrowhead.
        let (ux, uy) = (dx / length, dy / length);
        let side = |sign: f64| {
            let x = f64::from(to.0) - 8.0 * ux - sign * 4.0 * uy;
            let y = f64::from(to.1) - 8.0 * uy + sign * 4.0 * ux;
            format!("{x:.1} {y:.1}")
        };
        let head = format!("M{} {}L{}L{}Z", to.0, to.1, side(1.0), side(-1.0));
        let path: Vec<String> = points.iter().map(|(x, y)| format!("{x} {y}")).collect();
        let path = format!("M{}", path.join("L"));
        self.arrows.push(html! {
            path.arrow.(class) d=(path) {}
            path.head.(class) d=(head) {}
        });
    }

    /// Draws a message that does not arrive: a short line with a cross.
    pub(super) fn stub(&mut self, from: i32, to: i32, y: i32) {
        let path = format!("M{from} {y}L{to} {y}");
        self.arrows.push(html! { path.arrow.lost d=(path) {} });
        self.cross("lost", to, y, 3);
    }

    /// Writes a sentence across all lanes.
    pub(super) fn across(&mut self, text: &str) {
        self.y += LINE;
        let (x, y) = (self.left, self.y - 1);
        self.put(x, y, "again", text);
        self.y += PAD / 2;
    }

    /// Draws a cross.
    pub(super) fn cross(&mut self, class: &str, x: i32, y: i32, size: i32) {
        let (l, r, t, b) = (x - size, x + size, y - size, y + size);
        let path = format!("M{l} {t}L{r} {b}M{l} {b}L{r} {t}");
        self.arrows.push(html! { path.cross.(class) d=(path) {} });
    }

    /// Draws a marker on a lifeline: a square for a disk write, a triangle for a sent message, or a
    /// circle for anything else.
    pub(super) fn mark(&mut self, class: &str, x: i32, y: i32) {
        let shape = match class {
            "disk" => html! { rect.mark x=(x - 4) y=(y - 4) width="8" height="8" rx="1" {} },
            "sends" => {
                html! { path.head.mark d=(format!("M{} {}L{} {y}L{} {}Z", x, y - 5, x + 9, x, y + 5)) {} }
            }
            _ => html! { circle.mark cx=(x) cy=(y) r="4" {} },
        };
        self.arrows.push(shape);
    }

    /// Appends the closing message and the legend, and returns the finished SVG. `name` is used in
    /// element IDs, so it must be unique within the HTML page. If `style` is set, the result is a
    /// standalone file, which starts with [`MARK`] and embeds the style sheet.
    pub(super) fn finish(mut self, name: &str, style: bool) -> Html {
        let diagram = self.diagram;
        let ending = diagram.ending_of_picture();
        let is_good = !diagram.goal.is_empty();
        self.y += PAD;
        self.rule(if is_good { "quiet" } else { "bad" });
        self.y += PAD;
        // The available width in pixels. The fonts below are proportional, so wrapping uses an
        // upper estimate of the average character width: 8 pixels for `sentence`, and 7 for the
        // failure message and the legend.
        let columns = (self.right() - MARGIN - 30) as usize;
        let sentence = if is_good {
            format!("Reached: {}", ending.sentence)
        } else {
            ending.sentence
        };
        if !is_good && !sentence.is_empty() {
            self.cross("bad", MARGIN + 9, self.y + LINE - 3, 5);
        }
        let class = if is_good { "reached" } else { "broken" };
        for line in wrapped(&sentence, columns / 8) {
            self.y += 20;
            self.put(MARGIN + 24, self.y - 2, class, &line);
        }
        let message = ending.message.iter();
        for line in message.flat_map(|line| wrapped(line, columns / 7)) {
            self.y += LINE;
            self.put(MARGIN + 24, self.y, "message", &line);
        }
        self.y += PAD;
        for line in wrapped(&signs::of_boxes(diagram), columns / 7) {
            self.y += LINE;
            self.put(MARGIN, self.y, "legend", &line);
        }
        let (width, height) = (self.right() + MARGIN, self.y + MARGIN);
        self.boxes.sort_by_key(|(depth, _)| *depth);
        let (title, described) = (format!("{name}-title"), format!("{name}-desc"));
        let group = format!("{name}-drawing");
        html! {
            @if !style { (sheets(&group, &self.cuts, width, height)) }
            svg.diagram xmlns="http://www.w3.org/2000/svg" role="img" aria-labelledby={ (title) " " (described) }
                width=(width) height=(height) viewBox={ "0 0 " (width) " " (height) } {
                title id=(title) { "Diagram of " (name) }
                desc id=(described) {
                    "A space-time diagram; time runs downwards. Its lanes are " (diagram.lanes.join(", ")) ". It ends with: " (sentence)
                }
                @if style { style { (Html::from_already_escaped(without_variables(STYLE))) } }
                // For printing, `sheets` reuses this group on each page, without the enclosing
                // `svg`. The group therefore needs its own `diagram` class, or the styles would not
                // apply.
                g.diagram id=(group) {
                    rect.paper width=(width) height=(height) {}
                    @for shape in &self.lines { (shape) }
                    @for (_, shape) in &self.boxes { (shape) }
                    @for shape in &self.arrows { (shape) }
                    @for word in &self.words { (word.drawn()) }
                }
            }
        }
    }
}

impl Word {
    /// Renders this line of text. Text that may cross an arrow gets a halo in the background color
    /// to keep it legible. The halo is a second copy of the text behind the first, because some
    /// viewers cannot draw text and halo from a single element.
    fn drawn(&self) -> Html {
        let Word { x, y, class, text } = self;
        let has_halo = ["again", "does", "step"].contains(class);
        html! {
            @if has_halo { text.halo.(class) x=(x) y=(y) aria-hidden="true" { (text) } }
            text.(class) x=(x) y=(y) { (text) }
        }
    }
}

/// Splits the diagram into pages for printing, with a page break at each y coordinate in `cuts`.
fn sheets(group: &str, cuts: &[i32], width: i32, height: i32) -> Html {
    let ends = cuts.iter().copied().chain([height]);
    let begins = [0].into_iter().chain(cuts.iter().copied());
    html! {
        @if !cuts.is_empty() {
            div.sheets aria-hidden="true" {
                @for (from, to) in begins.zip(ends) {
                    svg.sheet width=(width) height=(to - from) viewBox={ "0 " (from) " " (width) " " (to - from) } {
                        use href={ "#" (group) } {}
                    }
                }
            }
        }
    }
}

/// Wraps text to `columns`. Continuation lines are two characters shorter, for a hanging indent.
fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let options = Options::new(columns).word_splitter(WordSplitter::NoHyphenation);
    let lines = textwrap::wrap(text.trim(), options.subsequent_indent("  "));
    let lines = lines.iter().filter(|line| !line.is_empty());
    lines.map(|line| line.trim_start().into()).collect()
}
