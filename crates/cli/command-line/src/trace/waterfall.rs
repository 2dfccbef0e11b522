//! Draws a trace in text: a row and a bar for each span, and what takes the time on the critical path.

use std::fmt;

use console::{Alignment, measure_text_width, pad_str};
use report::escape;
use trace_spans::{Attributes, Trace, TraceSpan};

use super::started;
use crate::output;

const CRITICAL: char = '█';
const OTHER: char = '░';
/// The width of a pipe.
const COLUMNS_DEFAULT: usize = 120;
const BAR_WIDTH_MIN: usize = 10;
const BAR_WIDTH_MAX: usize = 60;
const LABEL_WIDTH_MAX: usize = 56;
const MEMBER_WIDTH_MAX: usize = 24;
/// Two durations, and the gaps between all columns.
const FIXED_WIDTH: usize = 26;
/// Deeper spans are not indented further.
const DEPTH_MAX: usize = 16;
/// Operations that the last section names.
const LONGEST_MAX: usize = 3;

pub struct Waterfall<'a> {
    pub trace: &'a Trace,
    /// The terminal's width, if there is one.
    pub columns: Option<usize>,
    pub shows_attributes: bool,
}

impl fmt::Display for Waterfall<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_head(f)?;
        self.write_rows(f)?;
        self.write_longest(f)
    }
}

impl Waterfall<'_> {
    fn write_head(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let summary = &self.trace.summary;
        let kept = summary.reason.map_or("recent, not kept".to_owned(), |reason| format!("kept: {reason}"));
        writeln!(
            f,
            "trace {}  {}  {}  ({kept})",
            summary.trace_id,
            started(summary),
            duration(summary.duration_us)
        )?;
        if let Some(id) = &summary.request_id {
            writeln!(f, "request id {}", escape::controls(id))?;
        }
        for gap in &self.trace.incomplete {
            writeln!(f, "incomplete: {}", escape::controls(&gap.message))?;
        }
        writeln!(f)
    }

    fn write_rows(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let spans = &self.trace.spans;
        let label = |span: &TraceSpan| format!("{}{}", indent(span), title(span));
        let member = |span: &TraceSpan| escape::controls(span.member.as_deref().unwrap_or_default());
        let label_width = width(spans.iter().map(label), "SPAN", LABEL_WIDTH_MAX);
        let member_width = width(spans.iter().map(member), "MEMBER", MEMBER_WIDTH_MAX);
        let left =
            self.columns.unwrap_or(COLUMNS_DEFAULT).saturating_sub(label_width + member_width + FIXED_WIDTH);
        let bar_width = left.clamp(BAR_WIDTH_MIN, BAR_WIDTH_MAX);

        let (span_title, member_title) = (fit("SPAN", label_width), fit("MEMBER", member_width));
        writeln!(f, "{span_title}  {member_title}  {:>9}  {:>9}", "DURATION", "CRITICAL")?;
        for span in spans {
            let (label, member) = (fit(&label(span), label_width), fit(&member(span), member_width));
            let critical = if span.critical_us > 0 { duration(span.critical_us) } else { String::new() };
            let (took, bar) = (duration(span.duration_us), self.bar(span, bar_width));
            writeln!(f, "{label}  {member}  {took:>9}  {critical:>9}  {bar}")?;
            if let Some(error) = &span.error {
                // The API says this of a span that failed without a message.
                let error = if error == "error" { "no message" } else { error.as_str() };
                writeln!(
                    f,
                    "{}  {}",
                    indent(span),
                    output::bad(escape::controls(format_args!("error: {error}")))
                )?;
            }
            for line in self.details(span) {
                writeln!(f, "{}  {}", indent(span), output::faint(escape::controls(line)))?;
            }
        }
        Ok(())
    }

    /// The lines below a span. Exceptions are always shown.
    fn details(&self, span: &TraceSpan) -> Vec<String> {
        let mut lines = Vec::new();
        if self.shows_attributes {
            lines.extend(span.attributes.iter().map(|(key, value)| format!("{key} = {value}")));
            lines.extend(span.detail.resource.iter().map(|(key, value)| format!("resource {key} = {value}")));
            for link in &span.detail.links {
                lines.push(format!("link to span {} of trace {}", link.span_id, link.trace_id));
                push_indented(&mut lines, &link.attributes);
            }
        }
        for event in span.detail.events.iter().filter(|event| self.shows_attributes || event.is_exception()) {
            let offset_us = event.time_unix_us.saturating_sub(self.trace.summary.start_unix_us);
            lines.push(format!("{} after {}", event.name, duration(offset_us)));
            push_indented(&mut lines, &event.attributes);
        }
        lines
    }

    /// A cell is marked if the span's own critical time covers its middle. Even the shortest span has one cell.
    fn bar(&self, span: &TraceSpan, width: usize) -> String {
        let cell_us = self.trace.summary.duration_us.max(1) as f64 / width as f64;
        let boundary = |offset_us: u64| ((offset_us as f64 / cell_us).round() as usize).min(width);
        let first = boundary(span.offset_us).min(width - 1);
        let end = boundary(span.offset_us.saturating_add(span.duration_us)).max(first + 1);
        let mut cells = vec![' '; end];
        cells[first..].fill(OTHER);
        for piece in self.trace.critical_path.iter().filter(|piece| piece.span_id == span.span_id) {
            let covered =
                boundary(piece.offset_us)..boundary(piece.offset_us.saturating_add(piece.duration_us));
            cells.get_mut(covered).unwrap_or_default().fill(CRITICAL);
        }
        cells.into_iter().collect()
    }

    fn write_longest(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operations = &self.trace.operations;
        let total_us: f64 = operations.iter().map(|operation| operation.critical_us as f64).sum();
        write!(f, "\nLongest on the critical path ({CRITICAL}):")?;
        for operation in operations.iter().filter(|operation| operation.critical_us > 0).take(LONGEST_MAX) {
            let share = 100.0 * operation.critical_us as f64 / total_us;
            let title = escape::controls(format_args!("{}: {}", operation.service, operation.name));
            write!(f, "\n{share:5.0} %  {:>9}  {title}", duration(operation.critical_us))?;
            if let Some(member) = &operation.member {
                write!(f, " on {}", escape::controls(member))?;
            }
            match (operation.count, operation.dropped_count) {
                (1, 0) => {}
                (1, _) => write!(f, " (dropped)")?,
                (count, 0) => write!(f, " ({count} spans)")?,
                (count, dropped) => write!(f, " ({count} spans, {dropped} of them dropped)")?,
            }
        }
        let (path, whole) = (duration(total_us as u64), duration(self.trace.summary.duration_us));
        if path != whole {
            write!(f, "\nThe path covers {path} of {whole}: the rest lies outside the root span.")?;
        }
        Ok(())
    }
}

/// With about three digits.
pub fn duration(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..100_000 => format!("{:.1} ms", micros as f64 / 1e3),
        100_000..1_000_000 => format!("{} ms", micros / 1000),
        _ => format!("{:.2} s", micros as f64 / 1e6),
    }
}

/// A stack trace keeps its lines.
fn push_indented(lines: &mut Vec<String>, attributes: &Attributes) {
    for (key, value) in attributes {
        lines.extend(
            format!("{key} = {value}").lines().map(|line| format!("  {}", line.replace('\t', "    "))),
        );
    }
}

fn title(span: &TraceSpan) -> String {
    escape::controls(format_args!("{}: {}", span.service, span.name))
}

fn indent(span: &TraceSpan) -> String {
    "  ".repeat(span.depth.min(DEPTH_MAX))
}

fn width(texts: impl Iterator<Item = String>, title: &str, width_max: usize) -> usize {
    texts.map(|text| measure_text_width(&text)).max().unwrap_or(0).clamp(title.len(), width_max)
}

fn fit(text: &str, width: usize) -> String {
    let ellipsis = (measure_text_width(text) > width).then_some("…");
    pad_str(text, width, Alignment::Left, ellipsis).into_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_critical_path_is_marked_and_names_stay_text() {
        let trace_id = "4bf92f3577b34da6a3ce929d0e0e4736";
        let span = |id: u64, name: &str, start_ms: u64, end_ms: u64| {
            json!({
                "trace_id": trace_id, "span_id": format!("{id:016x}"), "parent_id": (id > 1).then_some("0000000000000001"),
                "service": "shop", "name": name, "kind": "internal", "attributes": [], "is_external": true,
                "start_unix_ns": start_ms * 1_000_000, "end_unix_ns": end_ms * 1_000_000,
            })
        };
        let spans = [span(1, "buy", 0, 100), span(2, "\x1b[2J", 20, 50), span(3, "pay", 20, 90)];
        let part =
            serde_json::from_value(json!({ "trace_id": trace_id, "spans": spans, "dropped_spans": 0 }));
        let trace = Trace::assemble(vec![part.unwrap()]).unwrap();
        let text = Waterfall { trace: &trace, columns: Some(20), shows_attributes: false }.to_string();

        let bars: Vec<&str> =
            text.lines().skip(3).take(3).filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(bars, ["██░░░░░░░█", "███████", "░░░"], "{text}");
        assert!(text.contains("70 %    70.0 ms  shop: pay") && !text.contains('\x1b'), "{text}");
    }
}
