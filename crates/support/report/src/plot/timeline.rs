//! A measured series with its expected band and its alarms.

use super::{BELOW, RIGHT, TOP, WIDTH, begin, colour, element, end_with, number, text, ticks, vertical};

const LEFT: f64 = 84.0;
const BOTTOM: f64 = 400.0;
/// Samples are merged into at most this many columns, so the file's size does not grow with theirs.
const COLUMNS: usize = 1400;
const TIME_LABELS: usize = 4;

/// One measurement.
pub struct Sample<'a> {
    /// When it was taken, as text.
    pub time: &'a str,
    /// What was measured.
    pub value: f64,
    /// The lowest and highest value that were expected.
    pub expected: (f64, f64),
    /// Whether it is marked.
    pub is_alarm: bool,
}

/// Samples from left to right, evenly spaced.
pub struct Timeline<'a> {
    /// What is shown.
    pub title: &'a str,
    /// Finite values.
    pub samples: Vec<Sample<'a>>,
}

impl Timeline<'_> {
    /// The drawing.
    pub fn svg(&self) -> String {
        let (low, high) = extent(self.samples.iter().map(|sample| (sample.value, sample.value)));
        let (step, _) = ticks(high - low);
        let floor = (low / step).floor() * step;
        let steps = ((high - floor) / step).ceil().clamp(1.0, 12.0);
        let up = |value: f64| BOTTOM - (value - floor) / (steps * step) * (BOTTOM - TOP);
        let across = |at: usize| LEFT + at as f64 / self.samples.len().max(1) as f64 * (WIDTH - LEFT - RIGHT);

        let mut out = begin(self.title, BOTTOM + BELOW, ["value", "expected", "alarm"].into_iter());
        for value in (0..=steps as u32).map(|count| floor + f64::from(count) * step) {
            element(
                &mut out,
                format_args!(r##"<path d="M{LEFT} {:.1}H{}" stroke="#ddd"/>"##, up(value), WIDTH - RIGHT),
            );
            let sign = if value < 0.0 { "-" } else { "" };
            text(&mut out, LEFT - 8.0, up(value) + 4.0, "end", &format!("{sign}{}", number(value.abs())));
        }
        for (at, sample) in
            self.samples.iter().enumerate().step_by(self.samples.len().div_ceil(TIME_LABELS).max(1))
        {
            vertical(&mut out, across(at), BOTTOM, sample.time);
        }
        let width = self.samples.len().div_ceil(COLUMNS).max(1);
        let (mut line, mut upper, mut lower) = (Vec::new(), Vec::new(), Vec::new());
        let mut marks = String::new();
        for (column, samples) in self.samples.chunks(width).enumerate() {
            let x = across(column * width);
            let point = |value: f64| format!("{x:.1},{:.1}", up(value));
            let (least, most) = extent(samples.iter().map(|sample| (sample.value, sample.value)));
            line.extend([point(least), point(most)]);
            let (least, most) = extent(samples.iter().map(|sample| sample.expected));
            lower.push(point(least));
            upper.push(point(most));
            if let Some(alarm) = samples.iter().find(|sample| sample.is_alarm) {
                let (y, fill) = (up(alarm.value), colour(2));
                element(
                    &mut marks,
                    format_args!(r##"<circle cx="{x:.1}" cy="{y:.1}" r="5" fill="{fill}" stroke="#fff"/>"##),
                );
            }
        }
        upper.extend(lower.into_iter().rev());
        element(
            &mut out,
            format_args!(r#"<polygon points="{}" fill="{}" opacity="0.25"/>"#, upper.join(" "), colour(1)),
        );
        element(
            &mut out,
            format_args!(r#"<polyline points="{}" fill="none" stroke="{}"/>"#, line.join(" "), colour(0)),
        );
        end_with(out + &marks, (LEFT + WIDTH - RIGHT) / 2.0, BOTTOM, "time")
    }
}

/// The interval that covers all; zeros if there is none.
fn extent(intervals: impl Iterator<Item = (f64, f64)>) -> (f64, f64) {
    intervals.reduce(|all, next| (all.0.min(next.0), all.1.max(next.1))).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_are_marked_and_times_stay_text() {
        let sample =
            |at| Sample { time: "<t>", value: f64::from(at - 5), expected: (-5.0, 0.0), is_alarm: at == 7 };
        let svg = Timeline { title: "t", samples: (0..10).map(sample).collect() }.svg();
        assert_eq!(svg.matches("<circle").count(), 1);
        assert!(svg.contains("&lt;t&gt;") && svg.contains(">-4<") && !svg.contains("NaN"), "{svg}");
    }
}
