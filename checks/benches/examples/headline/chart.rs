//! The throughput ratios as an SVG bar chart.
//!
//! The scale is logarithmic and bars begin at the baseline, so half as fast and twice as fast have the same length. The
//! chart has no background, and its colours have a contrast of more than 4:1 with both white and black.

use crate::comparisons::{Comparison, Group};
use crate::results::{Results, round};

const GREY: &str = "#72787f";
const FASTER: &str = "#2f78d6";
const SLOWER: &str = "#c25a10";

/// The layout, in pixels.
const WIDTH: f64 = 640.0;
const ROW: f64 = 18.0;
const PLOT_LEFT: f64 = 250.0;
const PLOT_RIGHT: f64 = 570.0;

struct Chart {
    /// The powers of two at the ends of the scale.
    lowest: i32,
    highest: i32,
    /// The baseline of the current row of text.
    y: f64,
    elements: Vec<String>,
}

pub(crate) fn svg(groups: &[Group], results: &Results) -> String {
    let ratio = |comparison: &Comparison| results.get(&comparison.ratio).unwrap().median;
    let ratios = Vec::from_iter(groups.iter().flat_map(|group| &group.comparisons).map(ratio));
    let mut chart = Chart::spanning(&ratios);
    for group in groups {
        chart.heading(group.heading);
        for comparison in &group.comparisons {
            chart.bar(comparison.label, ratio(comparison));
        }
    }
    chart.axis();
    chart.finish()
}

impl Chart {
    fn spanning(ratios: &[f64]) -> Self {
        let lowest = ratios.iter().copied().fold(0.5, f64::min).log2().floor() as i32;
        let highest = ratios.iter().copied().fold(2.0, f64::max).log2().ceil() as i32;
        Self { lowest, highest, y: -6.0, elements: Vec::new() }
    }

    fn heading(&mut self, text: &str) {
        self.y += ROW + 6.0;
        self.text(4.0, r#" font-weight="bold""#, text);
    }

    fn bar(&mut self, label: &str, ratio: f64) {
        self.y += ROW;
        self.text(16.0, "", label);
        let colour = if ratio < 1.0 { SLOWER } else { FASTER };
        let left = self.x(ratio.min(1.0));
        let right = self.x(ratio.max(1.0));
        self.rectangle(left, right - left, 10.0, colour);
        self.rectangle(self.x(1.0) - 0.5, 1.0, ROW, GREY);
        let style = format!(r#" text-anchor="end" font-weight="bold" fill="{colour}""#);
        self.text(WIDTH - 8.0, &style, &format!("{}×", round(ratio)));
    }

    fn axis(&mut self) {
        self.y += ROW + 4.0;
        for ratio in (self.lowest..=self.highest).map(|power| 2_f64.powi(power)) {
            let label = if ratio < 1.0 { format!("1/{}", ratio.recip()) } else { format!("{ratio}×") };
            self.text(self.x(ratio), r#" text-anchor="middle""#, &label);
        }
        self.y += ROW;
        let legend = "median throughput relative to the baseline";
        self.text(f64::midpoint(PLOT_LEFT, PLOT_RIGHT), r#" text-anchor="middle""#, legend);
    }

    fn finish(self) -> String {
        let height = self.y + 8.0;
        let size = format!(r#"width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}""#);
        let style = format!(r#"font-family="system-ui,sans-serif" font-size="13" fill="{GREY}""#);
        let title = "<title>The throughput of Gristmill relative to its baselines</title>";
        let elements = self.elements.join("\n");
        format!("<svg xmlns=\"http://www.w3.org/2000/svg\" role=\"img\" {size} {style}>\n{title}\n{elements}\n</svg>\n")
    }

    fn x(&self, ratio: f64) -> f64 {
        let part = (ratio.log2() - f64::from(self.lowest)) / f64::from(self.highest - self.lowest);
        PLOT_LEFT + part * (PLOT_RIGHT - PLOT_LEFT)
    }

    /// The text has no character that XML would need to escape.
    fn text(&mut self, x: f64, attributes: &str, text: &str) {
        self.elements.push(format!(r#"<text x="{x:.0}" y="{}"{attributes}>{text}</text>"#, self.y));
    }

    /// Centred on the current row.
    fn rectangle(&mut self, x: f64, width: f64, height: f64, colour: &str) {
        let y = self.y - 4.0 - height / 2.0;
        let size = format!(r#"width="{width:.1}" height="{height}""#);
        self.elements.push(format!(r#"<rect x="{x:.1}" y="{y}" {size} fill="{colour}"/>"#));
    }
}
