//! Bars, curves and timelines as SVG: a title, axes with units, a legend, and nothing else.
//!
//! ```text
//!   title                                 legend ■ raft ■ …
//!   group ▇▇▇▇▇▇▇▇ 1.2          100 ┤      ╭────
//!         ▇▇▇▇ 0.6                  │   ╭──╯
//!         └──┴──┴──┴─ x             └───┴──┴──┴─ x
//! ```

mod timeline;

use std::fmt::{self, Write};

pub use timeline::{Sample, Timeline};

/// What a colour stands for, and its values.
pub type Series<T> = (String, Vec<T>);

/// Horizontal bars: a group for each thing, and in it a bar for each series.
pub struct Bars<'a> {
    /// What is shown.
    pub title: &'a str,
    /// What the bars' length is, with its unit.
    pub x: &'a str,
    /// What stands where there is no value.
    pub missing: &'a str,
    /// Names of the groups.
    pub groups: Vec<String>,
    /// A value for each group.
    pub series: Vec<Series<Option<f64>>>,
}

/// Lines over a logarithmic axis, up to 100 %.
pub struct Curves<'a> {
    /// What is shown.
    pub title: &'a str,
    /// What goes to the right, with its unit.
    pub x: &'a str,
    /// What goes up, with its unit.
    pub y: &'a str,
    /// Points, from left to right.
    pub series: Vec<Series<(f64, f64)>>,
}

const WIDTH: f64 = 860.0;
/// Title and legend stand above this.
const TOP: f64 = 72.0;
/// The axis and its name stand below the drawing.
const BELOW: f64 = 56.0;
const RIGHT: f64 = 40.0;
const BAR: f64 = 16.0;
const GAP: f64 = 18.0;
/// Told apart by people who see colours differently (Okabe and Ito 2008).
const COLOURS: [&str; 6] = ["#0072b2", "#e69f00", "#009e73", "#d55e00", "#cc79a7", "#56b4e9"];

impl Bars<'_> {
    /// The drawing.
    pub fn svg(&self) -> String {
        let longest = self.groups.iter().map(|group| group.chars().count()).max().unwrap_or_default();
        let left = 24.0 + longest as f64 * 7.0;
        let group_height = self.series.len() as f64 * BAR + GAP;
        let bottom = TOP + self.groups.len() as f64 * group_height;
        let values = self.series.iter().flat_map(|(_, values)| values.iter().flatten().copied());
        let (step, end) = ticks(values.fold(0.0, f64::max));
        // The last bar's number needs room too.
        let scale = (WIDTH - left - RIGHT - 30.0) / end;
        let mut out = begin(self.title, bottom + BELOW, self.series.iter().map(|(name, _)| name.as_str()));
        let count = (end / step).round() as u32;
        for tick in (0..=count).map(|number| f64::from(number) * step) {
            vertical(&mut out, left + tick * scale, bottom, &number(tick));
        }
        for (at, group) in self.groups.iter().enumerate() {
            let top = TOP + at as f64 * group_height + GAP / 2.0;
            let middle = top + self.series.len() as f64 * BAR / 2.0 + 4.0;
            text(&mut out, left - 10.0, middle, "end", group);
            for (line, (_, values)) in self.series.iter().enumerate() {
                let y = top + line as f64 * BAR;
                let value = values.get(at).copied().flatten();
                let length = value.unwrap_or_default() * scale;
                let colour = colour(line);
                element(
                    &mut out,
                    format_args!(
                        r#"<rect x="{left:.1}" y="{y:.1}" width="{length:.1}" height="{:.1}" fill="{colour}"/>"#,
                        BAR - 3.0
                    ),
                );
                let label = value.map_or(self.missing.to_owned(), number);
                text(&mut out, left + length + 5.0, y + 11.0, "start", &label);
            }
        }
        end_with(out, (left + WIDTH - RIGHT) / 2.0, bottom, self.x)
    }
}

impl Curves<'_> {
    /// The drawing.
    pub fn svg(&self) -> String {
        let (left, bottom) = (64.0, 420.0);
        let points = || self.series.iter().flat_map(|(_, points)| points.iter().map(|(x, _)| *x));
        let positive = |x: &f64| *x > 0.0;
        let low = points().filter(positive).fold(f64::MAX, f64::min).min(1e6).log10().floor();
        let high = points().filter(positive).fold(1e-6, f64::max).log10().ceil().max(low + 1.0);
        let across =
            |x: f64| left + (x.max(1e-9).log10() - low).max(0.0) / (high - low) * (WIDTH - left - RIGHT);
        let up = |percent: f64| bottom - percent / 100.0 * (bottom - TOP);
        let mut out = begin(self.title, bottom + BELOW, self.series.iter().map(|(name, _)| name.as_str()));
        for decade in low as i32..=high as i32 {
            for digit in [1.0, 2.0, 5.0] {
                let x = digit * 10f64.powi(decade);
                if x.log10() <= high + 1e-9 {
                    vertical(&mut out, across(x), bottom, &number(x));
                }
            }
        }
        for percent in [0.0, 25.0, 50.0, 75.0, 90.0, 100.0] {
            let y = up(percent);
            element(
                &mut out,
                format_args!(r##"<path d="M{left} {y:.1}H{}" stroke="#ddd"/>"##, WIDTH - RIGHT),
            );
            text(&mut out, left - 8.0, y + 4.0, "end", &number(percent));
        }
        text(&mut out, left - 40.0, TOP - 14.0, "start", self.y);
        for (line, (_, points)) in self.series.iter().enumerate() {
            let path = points.iter().map(|(x, y)| format!("{:.1},{:.1}", across(*x), up(*y)));
            element(
                &mut out,
                format_args!(
                    r#"<polyline points="{}" fill="none" stroke="{}" stroke-width="2.5"/>"#,
                    path.collect::<Vec<_>>().join(" "),
                    colour(line)
                ),
            );
        }
        end_with(out, (left + WIDTH - RIGHT) / 2.0, bottom, self.x)
    }
}

/// Everything above the drawing.
fn begin<'a>(title: &str, height: f64, names: impl Iterator<Item = &'a str>) -> String {
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\" \
         height=\"{height}\" font-family=\"system-ui, sans-serif\" font-size=\"13\" fill=\"#222\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n\
         <text x=\"24\" y=\"28\" font-size=\"17\" font-weight=\"600\">{}</text>\n",
        escaped(title)
    );
    let names: Vec<&str> = names.collect();
    let widths = names.iter().map(|name| name.chars().count() as f64 * 8.0 + 34.0);
    let mut x = WIDTH - RIGHT - widths.clone().sum::<f64>();
    for (line, (name, width)) in names.iter().zip(widths).enumerate() {
        element(
            &mut out,
            format_args!(r#"<rect x="{x:.1}" y="38" width="12" height="12" fill="{}"/>"#, colour(line)),
        );
        text(&mut out, x + 17.0, 49.0, "start", name);
        x += width;
    }
    out
}

/// The name of the axis, and the end.
fn end_with(mut out: String, middle: f64, bottom: f64, axis: &str) -> String {
    text(&mut out, middle, bottom + 42.0, "middle", axis);
    out + "</svg>\n"
}

/// A faint line from top to bottom, and what it stands for.
fn vertical(out: &mut String, x: f64, bottom: f64, label: &str) {
    element(out, format_args!(r##"<path d="M{x:.1} {TOP}V{bottom:.1}" stroke="#ddd"/>"##));
    text(out, x, bottom + 18.0, "middle", label);
}

fn element(out: &mut String, element: fmt::Arguments<'_>) {
    writeln!(out, "{element}").expect("a String takes everything");
}

fn text(out: &mut String, x: f64, y: f64, anchor: &str, text: &str) {
    element(
        out,
        format_args!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{}</text>"#, escaped(text)),
    );
}

fn colour(line: usize) -> &'static str {
    COLOURS[line % COLOURS.len()]
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// With as many digits as say something.
fn number(value: f64) -> String {
    let digits = match value {
        0.0 => 0,
        value if value >= 100.0 || value.fract() == 0.0 => 0,
        value if value >= 10.0 => 1,
        value if value >= 0.1 => 2,
        _ => 3,
    };
    let text = format!("{value:.digits$}");
    if digits == 0 { text } else { text.trim_end_matches('0').trim_end_matches('.').to_owned() }
}

/// A step of 1, 2 or 5, and the first multiple of it that is not below `most`: four to ten steps.
fn ticks(most: f64) -> (f64, f64) {
    let most = if most > 0.0 { most } else { 1.0 };
    let size = 10f64.powf((most / 4.0).log10().floor());
    let step = [5.0, 2.0, 1.0].map(|digit| digit * size).into_iter().find(|step| most / step >= 4.0);
    let step = step.unwrap_or(size);
    (step, (most / step).ceil() * step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_ends_behind_the_longest_bar() {
        for most in [0.0, 0.003, 0.9, 1.0, 7.3, 99.0, 1234.5] {
            let (step, end) = ticks(most);
            let count = end / step;
            assert!(end >= most && (4.0..=11.0).contains(&count.round()), "{most}: {step} up to {end}");
        }
    }

    #[test]
    fn a_bar_has_its_number_and_a_missing_one_its_reason() {
        let series = vec![("a & b".to_owned(), vec![Some(2.5), None])];
        let groups = vec!["first".to_owned(), "second".to_owned()];
        let svg = Bars { title: "t", x: "seconds", missing: "never", groups, series }.svg();
        for part in [">2.5<", ">never<", ">seconds<", ">a &amp; b<", ">second<"] {
            assert!(svg.contains(part), "{part} in {svg}");
        }
    }
}
