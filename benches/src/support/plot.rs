//! Plots cumulative distributions as SVG, with a logarithmic time axis.
//!
//! The plot has its own background, and a style sheet with a light and a dark theme. The SVG is
//! written directly, because the `plotters` crate supports only fixed colours.

use crate::support::statistics::quantile;

/// One diagram of a plot. Multiple diagrams are stacked vertically.
pub struct Diagram {
    /// The title above the diagram.
    pub title: String,
    /// The label of the time axis.
    pub axis: &'static str,
    /// The tick positions on the time axis, in milliseconds. The axis runs from the first tick to
    /// the last.
    pub ticks: Vec<f64>,
    /// The distributions.
    pub lines: Vec<Line>,
}

/// One distribution.
pub struct Line {
    /// Its name in the legend.
    pub name: String,
    /// The samples, in nanoseconds.
    pub times: Vec<u64>,
    /// A second set of samples, drawn as a dashed line in the same colour. May be empty.
    pub dashed: Vec<u64>,
    /// Reference points to draw as circles, each as `(quantile from 0 to 1, time in milliseconds)`.
    pub marks: Vec<(f64, f64)>,
}

impl Line {
    /// Creates a plain solid line, with no dashed line or reference points.
    pub fn solid(name: &str, times: &[u64]) -> Line {
        Line {
            name: name.into(),
            times: times.into(),
            dashed: Vec::new(),
            marks: Vec::new(),
        }
    }
}

/// Chooses axis ticks that cover all samples, in milliseconds, from the series 1, 2, 5, 10, 20, ...
pub fn ticks_around(lines: &[Line]) -> Vec<f64> {
    let times = lines.iter().flat_map(|line| &line.times);
    let [min, max] = [times.clone().min(), times.max()].map(|time| time.copied().unwrap_or(0));
    // The candidate ticks are in nanoseconds, and start at 10 µs.
    let decades = (4..13).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
    let series: Vec<u64> = decades.collect();
    let first = series.iter().rposition(|&tick| tick <= min).unwrap_or(0);
    let last = series
        .iter()
        .position(|&tick| tick > max)
        .unwrap_or(series.len() - 1);
    let ticks = series.iter().take(last.max(first + 1) + 1).skip(first);
    ticks.map(|&tick| tick as f64 / 1e6).collect()
}

const WIDTH: f64 = 800.0;
const LEFT: f64 = 60.0;
const RIGHT: f64 = 600.0;
/// `HEIGHT` is the height of a whole diagram, including its title and axis labels. `PLOT` is the
/// height of the plotting area alone.
const HEIGHT: f64 = 300.0;
const PLOT: f64 = 210.0;
/// The space above a plot, for its title.
const TOP: f64 = 40.0;

/// The colours of the lines, chosen to be readable in both the light and the dark theme.
const COLOURS: [&str; 6] = [
    "#2f81d0", "#d9730d", "#2b9a66", "#c2439b", "#8a6fd1", "#e5322d",
];

const STYLE: &str = "\
<style>
  svg { color-scheme: light dark; font: 13px sans-serif; }
  .back { fill: #ffffff; }
  text { fill: #24292f; }
  .title { font-weight: bold; }
  .grid { stroke: #d0d7de; stroke-width: 1; }
  .line { fill: none; stroke-width: 2; }
  .mark { fill: none; stroke-width: 1.5; }
  @media (prefers-color-scheme: dark) {
    .back { fill: #0d1117; }
    text { fill: #e6edf3; }
    .grid { stroke: #30363d; }
  }
</style>
";

/// Renders the diagrams as one SVG image. `legend` holds the captions for solid lines, dashed lines
/// and circles, in that order.
///
/// A diagram with fewer lines skips the first colours, so that the last line has the same colour in
/// every diagram.
pub fn svg(diagrams: &[Diagram], legend: Option<[&str; 3]>) -> String {
    let height = HEIGHT * diagrams.len() as f64 + 10.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
         width=\"{WIDTH}\" height=\"{height}\">\n{STYLE}\
         <rect class=\"back\" width=\"{WIDTH}\" height=\"{height}\"/>\n"
    );
    let most_lines = diagrams.iter().map(|diagram| diagram.lines.len()).max();
    for (number, diagram) in diagrams.iter().enumerate() {
        let top = HEIGHT * number as f64 + TOP;
        svg += &diagram.axes(top);
        let unused = most_lines.unwrap_or(0) - diagram.lines.len();
        svg += &diagram.lines_and_legend(top, unused, legend);
    }
    svg + "</svg>\n"
}

impl Diagram {
    /// Draws the title, the grid and the axis labels. `top` is the y coordinate of the plotting
    /// area's upper edge.
    fn axes(&self, top: f64) -> String {
        let mut svg = text(LEFT, top - 14.0, "title", &self.title);
        let bottom = top + PLOT;
        for percent in [0, 20, 40, 60, 80, 100] {
            let y = bottom - PLOT * f64::from(percent) / 100.0;
            svg += &grid((LEFT, y), (RIGHT, y));
            svg += &text(LEFT - 8.0, y + 4.0, "end", &format!("{percent} %"));
        }
        for &tick in &self.ticks {
            let x = self.x(tick);
            svg += &grid((x, top), (x, bottom));
            svg += &text(x, bottom + 18.0, "middle", &tick.to_string());
        }
        let middle = f64::midpoint(LEFT, RIGHT);
        svg + &text(middle, bottom + 36.0, "middle", self.axis)
    }

    /// Draws the curves and their legend. The curves take their colours from `COLOURS`, starting at
    /// index `unused`.
    fn lines_and_legend(&self, top: f64, unused: usize, legend: Option<[&str; 3]>) -> String {
        let (mut svg, bottom) = (String::new(), top + PLOT);
        let (from, middle, to) = (RIGHT + 16.0, RIGHT + 28.0, RIGHT + 40.0);
        let sample = |colour, dashes, y: f64| line(colour, dashes, &format!("M{from} {y}H{to}"));
        let label = |y: f64, name: &str| text(to + 8.0, y + 4.0, "start", name);
        let colours = COLOURS.into_iter().skip(unused);
        for (number, (one, colour)) in self.lines.iter().zip(colours).enumerate() {
            if !one.dashed.is_empty() {
                svg += &line(colour, DASHES, &self.curve(bottom, &one.dashed));
            }
            svg += &line(colour, "", &self.curve(bottom, &one.times));
            for &(part, time) in &one.marks {
                svg += &circle(colour, self.x(time), bottom - PLOT * part);
            }
            let y = top + 12.0 + 22.0 * number as f64;
            svg += &(sample(colour, "", y) + &label(y, &one.name));
        }
        let Some(legend) = legend else {
            return svg;
        };
        let y = |number: usize| top + 24.0 + 22.0 * (self.lines.len() + number) as f64;
        svg += &(sample(GREY, "", y(0)) + &label(y(0), legend[0]));
        svg += &(sample(GREY, DASHES, y(1)) + &label(y(1), legend[1]));
        svg + &circle(GREY, middle, y(2)) + &label(y(2), legend[2])
    }

    /// Returns the SVG path data for the cumulative distribution of `times`.
    fn curve(&self, bottom: f64, times: &[u64]) -> String {
        let point = |step| {
            let part = f64::from(step) / f64::from(STEPS);
            let (x, y) = (self.x(quantile(times, part)? / 1e6), bottom - PLOT * part);
            let command = if step == 0 { 'M' } else { 'L' };
            Some(format!("{command}{x:.1} {y:.1}"))
        };
        (0..=STEPS).filter_map(point).collect()
    }

    /// Converts a time in milliseconds to an x coordinate, clamped to the ends of the axis.
    fn x(&self, time: f64) -> f64 {
        let end = |tick: Option<&f64>| tick.map_or(0.0, |tick| tick.ln());
        let (first, last) = (end(self.ticks.first()), end(self.ticks.last()));
        let part = (time.max(f64::MIN_POSITIVE).ln() - first) / (last - first);
        LEFT + (RIGHT - LEFT) * part.clamp(0.0, 1.0)
    }
}

/// The number of segments of a curve.
const STEPS: u32 = 200;

const GREY: &str = "#808080";
const DASHES: &str = " stroke-dasharray=\"3 3\"";

fn circle(colour: &str, x: f64, y: f64) -> String {
    format!("<circle class=\"mark\" stroke=\"{colour}\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"4\"/>\n")
}

fn line(colour: &str, dashes: &str, path: &str) -> String {
    format!("<path class=\"line\" stroke=\"{colour}\"{dashes} d=\"{path}\"/>\n")
}

fn grid((x1, y1): (f64, f64), (x2, y2): (f64, f64)) -> String {
    format!("<path class=\"grid\" d=\"M{x1:.1} {y1:.1}L{x2:.1} {y2:.1}\"/>\n")
}

/// Returns an SVG text element. `role` is either `title` or a `text-anchor` value such as `middle`.
fn text(x: f64, y: f64, role: &str, text: &str) -> String {
    let role = match role {
        "title" => "class=\"title\"".to_string(),
        anchor => format!("text-anchor=\"{anchor}\""),
    };
    format!("<text {role} x=\"{x:.1}\" y=\"{y:.1}\">{text}</text>\n")
}
