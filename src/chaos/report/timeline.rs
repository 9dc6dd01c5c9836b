//! Draws the timeline of a run as an SVG: the faults as bars, and below them the measurements.

use std::{fmt::Write, ops::Range};

use super::{ChaosReport, cost::FaultCost};
use crate::{fault::FaultGroup, journal::RunSample, judge::Period};

const WIDTH: f64 = 880.0;
const LEFT: f64 = 190.0;
const BAR: f64 = 15.0;
const CURVE: f64 = 48.0;
const GAP: f64 = 14.0;
const TOP: f64 = 42.0;
const RIGHT: f64 = WIDTH - 24.0;

/// A measurement to draw.
struct Curve {
    title: &'static str,
    colour: &'static str,
    value: fn(&RunSample) -> f64,
}

const CURVES: [Curve; 3] = [
    Curve {
        title: "ready nodes",
        colour: "#2a7",
        value: |sample| sample.ready as f64,
    },
    Curve {
        title: "acknowledged writes per s",
        colour: "#27a",
        value: |sample| sample.write_rate,
    },
    Curve {
        title: "lag of subscribers, s",
        colour: "#a52",
        value: |sample| sample.lag,
    },
];

/// The horizontal axis, from the start of the run to `end` seconds.
#[derive(Clone, Copy)]
struct TimeAxis {
    end: f64,
}

impl TimeAxis {
    /// Converts seconds to pixels.
    fn x(self, at: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * (at / self.end).clamp(0.0, 1.0)
    }
}

/// Draws the timeline of a run, and returns it as an SVG document: a row of bars for each kind of
/// fault, and below them a curve for each measurement.
pub(crate) fn draw(report: &ChaosReport) -> String {
    let axis = TimeAxis {
        end: report.samples.last().map_or(1.0, |last| last.at.max(1.0)),
    };
    let mut kinds = Vec::new();
    for cost in &report.faults {
        if !kinds.contains(&&cost.fault) {
            kinds.push(&cost.fault);
        }
    }

    let curves_top = TOP + kinds.len() as f64 * BAR + GAP;
    let bottom = curves_top + CURVES.len() as f64 * (CURVE + GAP) - GAP;
    let height = bottom + 28.0;

    let mut body = String::new();
    draw_grid(&mut body, bottom, axis);
    for stall in &report.stalls {
        draw_period(&mut body, *stall, TOP..bottom, "#ddd", axis);
    }
    for (row, kind) in kinds.iter().enumerate() {
        let y = TOP + row as f64 * BAR;
        draw_bars(&mut body, y, kind, &report.faults, axis);
    }
    for (row, curve) in CURVES.iter().enumerate() {
        let y = curves_top + row as f64 * (CURVE + GAP);
        draw_curve(&mut body, y, curve, &report.samples, axis);
    }
    draw_title(&mut body, report);

    let style = r#"font-family="sans-serif" font-size="12" fill="black""#;
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" {style}>
<rect width="100%" height="100%" rx="8" fill="white"/>
{body}</svg>
"#
    )
}

/// Draws up to 16 vertical lines at multiples of ten seconds, with their times below `bottom`.
fn draw_grid(out: &mut String, bottom: f64, axis: TimeAxis) {
    let step = 10 * (axis.end / 150.0).ceil() as usize;
    for seconds in (0..=axis.end as u32).step_by(step) {
        let x = axis.x(seconds.into());
        // Writing to a string cannot fail.
        let _ = writeln!(
            out,
            r##"<path d="M{x:.1} {TOP}V{bottom}" stroke="#e8e8e8"/>"##
        );
        draw_text(out, x, bottom + 17.0, "middle", &format!("{seconds} s"));
    }
}

/// Draws the headline with the result of the run.
fn draw_title(out: &mut String, report: &ChaosReport) {
    let title = format!("roster chaos {}", report.summary());
    let _ = writeln!(
        out,
        r#"<text x="24" y="26" font-size="14" font-weight="bold">{title}</text>"#
    );
}

/// Draws the row of one kind of fault at height `y`: a bar for each time that it happened.
fn draw_bars(out: &mut String, y: f64, kind: &str, faults: &[FaultCost], axis: TimeAxis) {
    draw_text(out, LEFT - 8.0, y + BAR - 4.0, "end", kind);

    for cost in faults.iter().filter(|cost| cost.fault == kind) {
        let colour = match cost.group {
            FaultGroup::Processes => "#c44",
            FaultGroup::Network => "#e92",
            FaultGroup::Clients => "#86b",
        };
        draw_period(out, cost.period, y + 2.0..y + BAR - 2.0, colour, axis);
    }
}

/// Draws a period as a rectangle that covers these heights.
fn draw_period(
    out: &mut String,
    period: Period,
    heights: Range<f64>,
    colour: &str,
    axis: TimeAxis,
) {
    let x = axis.x(period.from);
    let width = (axis.x(period.until) - x).max(1.5);
    let y = heights.start;
    let height = heights.end - y;
    let _ = writeln!(
        out,
        r#"<rect x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" fill="{colour}"/>"#
    );
}

/// Draws one measurement as a line scaled to its maximum, with its top at `y`.
fn draw_curve(out: &mut String, y: f64, curve: &Curve, samples: &[RunSample], axis: TimeAxis) {
    let max = samples.iter().map(curve.value).fold(1.0, f64::max);
    draw_text(out, LEFT - 8.0, y + 22.0, "end", curve.title);
    draw_text(out, LEFT - 8.0, y + 37.0, "end", &format!("0 to {max:.0}"));

    let baseline = y + CURVE;
    let _ = writeln!(
        out,
        r##"<line x1="{LEFT}" y1="{baseline:.1}" x2="{RIGHT}" y2="{baseline:.1}" stroke="#ddd"/>"##
    );

    let mut points = Vec::new();
    for sample in samples {
        let height = CURVE * (curve.value)(sample) / max;
        points.push(format!("{:.1},{:.1}", axis.x(sample.at), baseline - height));
    }
    let points = points.join(" ");
    let _ = writeln!(
        out,
        r#"<polyline points="{points}" fill="none" stroke="{}" stroke-width="1.5"/>"#,
        curve.colour
    );
}

/// Appends an SVG text element with the escaped content `says`.
fn draw_text(out: &mut String, x: f64, y: f64, anchor: &str, says: &str) {
    let says = says.replace('&', "&amp;").replace('<', "&lt;");
    let _ = writeln!(
        out,
        r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{says}</text>"#
    );
}
