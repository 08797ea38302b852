//! The curves as an SVG chart, with a column for each form: goodput above, and p99 latency below.
//!
//! A point is hollow if the generator could not offer its rate. The colours are those of the headline chart.

use super::{Curve, MULTIPLES, Point, SYSTEMS};

const GREY: &str = "#72787f";

/// In the order of [`SYSTEMS`].
const PENS: [Pen; 2] = [Pen { colour: "#2f78d6", dashes: "none" }, Pen { colour: "#c25a10", dashes: "5 3" }];

/// The layout, in pixels.
const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 440.0;
const PLOT_WIDTH: f64 = 250.0;
const PLOT_HEIGHT: f64 = 130.0;

const LATENCIES: [&str; 5] = ["1 ms", "10 ms", "100 ms", "1 s", "10 s"];

struct Pen {
    colour: &'static str,
    dashes: &'static str,
}

struct Plot {
    left: f64,
    bottom: f64,
    title: String,
    /// The labels of evenly spaced grid lines, from the bottom.
    labels: Vec<String>,
}

#[derive(Default)]
struct Chart {
    elements: Vec<String>,
}

pub(super) fn svg(curves: &[Curve]) -> String {
    let mut chart = Chart::default();
    chart.legend();
    for (column, curves) in curves.chunks(SYSTEMS.len()).enumerate() {
        let left = 56.0 + column as f64 * WIDTH / 2.0;
        let form = curves[0].form;
        let highest = curves.iter().flat_map(|curve| &curve.points).map(|point| point.goodput).fold(5.0, f64::max);
        let step = grid_step(highest);
        let labels = (0..=(highest / step).ceil() as u32).map(|line| rate(f64::from(line) * step)).collect();
        let goodput = Plot { left, bottom: 192.0, title: format!("{form}: goodput per second"), labels };
        chart.plot(&goodput, curves, |point| point.goodput / step);
        let labels = LATENCIES.map(str::to_owned).into();
        let latency = Plot { left, bottom: 388.0, title: format!("{form}: p99 of successes"), labels };
        chart.plot(&latency, curves, |point| point.p99.log10());
    }
    let is_complete = curves.iter().flat_map(|curve| &curve.points).all(|point| point.was_offered);
    let note = if is_complete { "" } else { " (hollow: the generator offered less)" };
    chart.text(WIDTH / 2.0, HEIGHT - 8.0, "middle", &format!("load relative to each system's own capacity{note}"));
    chart.finish()
}

impl Chart {
    fn legend(&mut self) {
        for (index, (system, pen)) in SYSTEMS.iter().zip(&PENS).enumerate() {
            let x = 210.0 + 125.0 * index as f64;
            self.line(pen, &format!("{x},12 {},12", x + 29.0));
            self.text(x + 36.0, 16.0, "start", system.name);
        }
    }

    /// `level` returns the height of a point in grid lines, or NaN to omit it.
    fn plot(&mut self, plot: &Plot, curves: &[Curve], level: impl Fn(&Point) -> f64) {
        self.axes(plot);
        for (curve, pen) in curves.iter().zip(&PENS) {
            let mut vertices = Vec::new();
            for point in curve.points.iter().filter(|point| !level(point).is_nan()) {
                let x = plot.x(point.multiple);
                let y = plot.y(level(point));
                let style = if point.was_offered { r#"r="3" fill"# } else { r#"r="5" fill="none" stroke"# };
                self.elements.push(format!(r#"<circle cx="{x:.1}" cy="{y:.1}" {style}="{}"/>"#, pen.colour));
                vertices.push(format!("{x:.1},{y:.1}"));
            }
            self.line(pen, &vertices.join(" "));
        }
    }

    fn axes(&mut self, plot: &Plot) {
        let title = format!(r#"<tspan font-weight="bold">{}</tspan>"#, plot.title);
        self.text(plot.left - 50.0, plot.bottom - PLOT_HEIGHT - 16.0, "start", &title);
        for (line, label) in plot.labels.iter().enumerate() {
            let y = plot.y(line as f64);
            self.elements
                .push(format!(r#"<path d="M{} {y:.1}h{PLOT_WIDTH}" stroke="{GREY}" opacity="0.3"/>"#, plot.left));
            self.text(plot.left - 6.0, y + 4.0, "end", label);
        }
        for multiple in MULTIPLES {
            self.text(plot.x(multiple), plot.bottom + 19.0, "middle", &format!("{multiple}×"));
        }
    }

    fn line(&mut self, Pen { colour, dashes }: &Pen, vertices: &str) {
        let style = format!(r#"fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}""#);
        self.elements.push(format!(r#"<polyline points="{vertices}" {style}/>"#));
    }

    fn text(&mut self, x: f64, y: f64, anchor: &str, markup: &str) {
        self.elements.push(format!(r#"<text x="{x:.0}" y="{y:.0}" text-anchor="{anchor}">{markup}</text>"#));
    }

    fn finish(self) -> String {
        let size = format!(r#"width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}""#);
        let style = format!(r#"font-family="system-ui,sans-serif" font-size="13" fill="{GREY}""#);
        let title = "<title>Goodput and p99 latency of Gristmill and plain SQL under a rising load</title>";
        let elements = self.elements.join("\n");
        format!("<svg xmlns=\"http://www.w3.org/2000/svg\" role=\"img\" {size} {style}>\n{title}\n{elements}\n</svg>\n")
    }
}

impl Plot {
    fn x(&self, multiple: f64) -> f64 {
        const LOWEST: f64 = 0.4;
        const HIGHEST: f64 = 12.0;
        self.left + PLOT_WIDTH * (multiple / LOWEST).log(HIGHEST / LOWEST)
    }

    fn y(&self, level: f64) -> f64 {
        self.bottom - PLOT_HEIGHT * level.max(0.0) / (self.labels.len() - 1) as f64
    }
}

/// Returns the smallest round number that reaches `highest` in five steps.
fn grid_step(highest: f64) -> f64 {
    let mut steps = (0..9).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10_f64.powi(power)));
    steps.find(|step| 5.0 * step >= highest).unwrap()
}

fn rate(per_second: f64) -> String {
    if per_second < 1e3 { per_second.to_string() } else { format!("{} k", per_second / 1e3) }
}
