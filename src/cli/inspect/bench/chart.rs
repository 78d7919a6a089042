//! The results of `keelfs bench` as a bar chart in SVG: a row for each operation, with a bar for each directory.

use super::report::{OperationRates, Report, number};
use std::fmt::Write;

// Lengths are in pixels.
const WIDTH: f64 = 900.0;
const BARS_LEFT: f64 = 240.0;
const BARS_WIDTH: f64 = 500.0;
const BAR_HEIGHT: f64 = 16.0;
const HEAD_HEIGHT: f64 = 60.0;
const LEGEND_ENTRY_WIDTH: f64 = 430.0;
/// There are at most two directories.
const COLORS: [&str; 2] = ["#2563eb", "#d97706"];
const FOOT_HEIGHT: f64 = 30.0;
/// The labels of the scale, which is logarithmic, because some operations are a thousand times as fast as others.
const SCALE: [&str; 8] = ["1", "10", "100", "1,000", "10,000", "100,000", "1 M", "10 M"];
const DECADES: f64 = (SCALE.len() - 1) as f64;

pub fn svg(report: &Report) -> String {
    let row_height = BAR_HEIGHT * report.directories.len() as f64 + 12.0;
    let height = HEAD_HEIGHT + row_height * report.operations.len() as f64 + FOOT_HEIGHT;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"13\">\n\
         <rect width=\"{WIDTH}\" height=\"{height}\" fill=\"white\"/>\n"
    );
    draw_legend(&mut svg, &report.directories);
    draw_scale(&mut svg, height);
    for (row, operation) in report.operations.iter().enumerate() {
        draw_row(&mut svg, operation, HEAD_HEIGHT + row_height * row as f64);
    }
    svg + "</svg>\n"
}

fn draw_legend(svg: &mut String, directories: &[String]) {
    for (number, directory) in directories.iter().enumerate() {
        let left = 20.0 + LEGEND_ENTRY_WIDTH * number as f64;
        let color = COLORS[number % COLORS.len()];
        let _ = writeln!(svg, "<rect x=\"{left}\" y=\"14\" width=\"12\" height=\"12\" fill=\"{color}\"/>");
        text(svg, left + 18.0, 25.0, "start", directory);
    }
}

fn draw_scale(svg: &mut String, chart_height: f64) {
    for (decade, label) in (0..).zip(SCALE) {
        let x = BARS_LEFT + BARS_WIDTH * f64::from(decade) / DECADES;
        let bottom = chart_height - 24.0;
        let _ = writeln!(svg, "<line x1=\"{x}\" x2=\"{x}\" y1=\"{HEAD_HEIGHT}\" y2=\"{bottom}\" stroke=\"#ddd\"/>");
        text(svg, x, chart_height - 8.0, "middle", label);
    }
}

fn draw_row(svg: &mut String, operation: &OperationRates, top: f64) {
    text(svg, BARS_LEFT - 8.0, top + 13.0, "end", operation.name);
    for (bar, &rate) in operation.per_second.iter().enumerate() {
        let y = top + BAR_HEIGHT * bar as f64;
        // The logarithm of a rate of 1 or less is not positive. The lower limit gives such a rate a visible bar.
        let length = BARS_WIDTH * rate.log10().clamp(0.02, DECADES) / DECADES;
        let height = BAR_HEIGHT - 2.0;
        let color = COLORS[bar % COLORS.len()];
        let _ = writeln!(
            svg,
            "<rect x=\"{BARS_LEFT}\" y=\"{y}\" width=\"{length:.1}\" height=\"{height}\" fill=\"{color}\"/>"
        );
        let label = format!("{} {}/s", number(rate), operation.unit);
        text(svg, BARS_LEFT + length + 6.0, y + 12.0, "start", &label);
    }
}

fn text(svg: &mut String, x: f64, y: f64, anchor: &str, words: &str) {
    let _ = writeln!(svg, "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{}</text>", escaped(words));
}

/// Control characters are replaced, because XML has no way to write most of them.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            _ if character.is_control() => escaped.push('\u{fffd}'),
            _ => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::inspect::bench::report::Hardware;

    #[test]
    fn names_of_directories_stay_text_in_the_chart() {
        let operation = OperationRates { name: "lstat", unit: "files", per_second: vec![10.0, 100_000.0] };
        let machine = Hardware { floor: None, disk_sync_ms: None, round_trip_ms: Default::default() };
        let directories = vec!["<script>&\"'".into(), "b".into()];
        let svg = svg(&Report { directories, operations: vec![operation], machine });
        assert!(svg.contains("&lt;script&gt;&amp;&quot;&#39;") && !svg.contains("<script"), "{svg}");
    }
}
