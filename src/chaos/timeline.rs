//! Draws the timeline of a run as an SVG: the faults as bars, and below them the measurements.

use std::fmt::Write;

use super::{
    fault::{FaultGroup, FaultKind, name},
    journal::{InjectedFault, RunSample},
    report::ChaosReport,
};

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

const CURVES: [Curve; 4] = [
    Curve {
        title: "ready nodes",
        colour: "#2a7",
        value: |sample| sample.ready as f64,
    },
    Curve {
        title: "persistent calls answered, %",
        colour: "#27a",
        value: |sample| match sample.answered + sample.failed {
            0 => 0.0,
            all => 100.0 * sample.answered as f64 / all as f64,
        },
    },
    Curve {
        title: "lag of subscribers, ms",
        colour: "#a52",
        value: |sample| sample.lag as f64,
    },
    Curve {
        title: "slowest push, ms",
        colour: "#a27",
        value: |sample| sample.push as f64,
    },
];

/// Draws the timeline of a run, and returns it as an SVG document: a row of bars for each kind of
/// fault, and below them a curve for each measurement.
pub(crate) fn draw(report: &ChaosReport) -> String {
    let end = report.samples.last().map_or(1.0, |last| last.at.max(1.0));
    let x = |at: f64| LEFT + (RIGHT - LEFT) * at / end;
    let mut kinds: Vec<FaultKind> = report.injected.iter().map(|one| one.fault.kind).collect();
    kinds.sort_unstable();
    kinds.dedup();
    let top = TOP + kinds.len() as f64 * BAR + GAP;
    let bottom = top + CURVES.len() as f64 * (CURVE + GAP) - GAP;
    let height = bottom + 28.0;
    let mut body = String::new();
    for at in (0..=end as u32)
        .step_by(10 * (end / 150.0).ceil() as usize)
        .map(f64::from)
    {
        // Writing to a string cannot fail.
        let _ = writeln!(
            body,
            r##"<path d="M{:.1} {TOP}V{bottom}" stroke="#e8e8e8"/>"##,
            x(at)
        );
        text(
            &mut body,
            x(at),
            bottom + 17.0,
            "middle",
            &format!("{at} s"),
        );
    }
    for (row, kind) in kinds.iter().enumerate() {
        bars(
            &mut body,
            TOP + row as f64 * BAR,
            *kind,
            &report.injected,
            x,
        );
    }
    for (row, one) in CURVES.iter().enumerate() {
        curve(
            &mut body,
            top + row as f64 * (CURVE + GAP),
            one,
            &report.samples,
            x,
        );
    }
    let kept = report.checks.iter().filter(|check| check.kept).count();
    let faults = report.faults.values().sum::<usize>();
    let all = report.checks.len();
    let title = format!(
        "roster chaos {}: {} nodes, seed {}, {faults} faults, {kept} of {all} promises kept",
        report.result, report.nodes, report.seed
    );
    let _ = writeln!(
        body,
        r#"<text x="{LEFT}" y="26" font-size="14" font-weight="bold">{title}</text>"#
    );
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="12" fill="black">
<rect width="100%" height="100%" rx="8" fill="white"/>
{body}</svg>
"#
    )
}

/// Draws the row of one kind of fault at height `y`: a bar for each injection, gray if it had no
/// effect. `x` converts seconds to pixels.
fn bars(
    out: &mut String,
    y: f64,
    kind: FaultKind,
    injected: &[InjectedFault],
    x: impl Fn(f64) -> f64,
) {
    text(out, LEFT - 8.0, y + BAR - 4.0, "end", &name(&kind));
    for one in injected.iter().filter(|one| one.fault.kind == kind) {
        let from = x(one.from);
        let until = x(one.until);
        let colour = match kind.group() {
            _ if one.evidence.is_none() => "#bbb",
            FaultGroup::Processes => "#c44",
            FaultGroup::Network => "#e92",
            FaultGroup::Clients => "#86b",
        };
        let _ = writeln!(
            out,
            r#"<rect x="{from:.1}" y="{:.1}" width="{:.1}" height="{:.1}" fill="{colour}"/>"#,
            y + 2.0,
            (until - from).max(1.5),
            BAR - 4.0
        );
    }
}

/// Draws one measurement as a line scaled to its maximum, with its top at `y`. `x` converts seconds
/// to pixels.
fn curve(out: &mut String, y: f64, curve: &Curve, samples: &[RunSample], x: impl Fn(f64) -> f64) {
    let max = samples.iter().map(curve.value).fold(1.0, f64::max);
    text(out, LEFT - 8.0, y + 22.0, "end", curve.title);
    text(out, LEFT - 8.0, y + 37.0, "end", &format!("0 to {max:.0}"));
    let points = samples.iter().map(|sample| {
        format!(
            "{:.1},{:.1}",
            x(sample.at),
            y + CURVE - CURVE * (curve.value)(sample) / max
        )
    });
    let points = points.collect::<Vec<_>>().join(" ");
    let _ = writeln!(
        out,
        r##"<line x1="{LEFT}" y1="{0:.1}" x2="{RIGHT}" y2="{0:.1}" stroke="#ddd"/>"##,
        y + CURVE
    );
    let _ = writeln!(
        out,
        r#"<polyline points="{points}" fill="none" stroke="{}" stroke-width="1.5"/>"#,
        curve.colour
    );
}

/// Appends an SVG text element with the escaped content `says`.
fn text(out: &mut String, x: f64, y: f64, anchor: &str, says: &str) {
    let says = says.replace('&', "&amp;").replace('<', "&lt;");
    let _ = writeln!(
        out,
        r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{says}</text>"#
    );
}
