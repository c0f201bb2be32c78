//! Draws p50 latency against throughput on logarithmic axes, in memory and on disk.

use std::ops::Range;

use anyhow::{Result, ensure};
use plotters::coord::Shift;
use plotters::prelude::*;

use super::results::{IN_FLIGHT, REDIS, Results};

const SIZE: (u32, u32) = (860, 380);
const LEGEND_HEIGHT: u32 = 34;
const FONT: (&str, i32) = ("sans-serif", 17);
const GRID: RGBColor = RGBColor(225, 225, 225);

/// Each panel's measurement, its title, and the mode that it shows for HovercRaft.
const PANELS: [(&str, &str, &str); 2] = [
    ("memory", "In memory", "hovercraft"),
    ("disk", "On disk (HovercRaft from init, encrypted)", "init"),
];

/// The colors are those of `lancet report`, which differ for color-blind readers too.
const SYSTEMS: [(&str, RGBColor); 3] = [
    ("HovercRaft", RGBColor(0, 114, 178)),
    ("Redis, WAIT 1", RGBColor(213, 94, 0)),
    ("etcd", RGBColor(0, 158, 115)),
];

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// Requests/s and milliseconds, for each number of requests in flight.
type Curve = Vec<(f64, f64)>;

fn curve(results: &Results, measurement: &str, mode: &str) -> Result<Curve> {
    let point = |open| {
        let row = results.load(measurement, mode, open)?;
        let (rate, p50) = (row.number("rate")?, row.number("p50_us")?);
        ensure!(rate > 0.0 && p50 > 0.0, "{measurement}, {mode}: no replies with {open} in flight");
        Ok((rate, p50 / 1e3))
    };
    IN_FLIGHT.into_iter().map(point).collect()
}

/// An axis for these values, with a margin on both sides.
fn range(values: impl Iterator<Item = f64> + Clone) -> Range<f64> {
    values.clone().fold(f64::INFINITY, f64::min) / 1.6..values.fold(0.0, f64::max) * 1.6
}

fn tick(value: f64) -> String {
    let (size, suffix) = match value {
        999_999.0.. => (1e6, "M"),
        999.0.. => (1e3, "k"),
        _ => (1.0, ""),
    };
    format!("{}{suffix}", (value / size * 1e3).round() / 1e3)
}

pub(super) fn svg(results: &Results) -> Result<String> {
    let mut panels = Vec::new();
    for (measurement, _, ours) in PANELS {
        let curves = [ours, REDIS, "etcd"].map(|mode| curve(results, measurement, mode));
        panels.push(curves.into_iter().collect::<Result<Vec<_>>>()?);
    }
    let points = panels.iter().flatten().flatten();
    let axes = (range(points.clone().map(|it| it.0)), range(points.map(|it| it.1)));
    let mut svg = String::new();
    {
        let whole = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        // Its own background keeps the plot legible on a dark page.
        whole.fill(&WHITE)?;
        let (legend, plots) = whole.split_vertically(LEGEND_HEIGHT);
        for ((label, color), x) in SYSTEMS.into_iter().zip([250, 400, 565]) {
            legend.draw(&PathElement::new([(x, 18), (x + 24, 18)], color.stroke_width(3)))?;
            legend.draw(&Text::new(label, (x + 30, 12), FONT))?;
        }
        for ((area, (_, title, _)), curves) in
            plots.split_evenly((1, 2)).iter().zip(PANELS).zip(&panels)
        {
            panel(area, title, axes.clone(), curves)?;
        }
        whole.present()?;
    }
    Ok(svg)
}

fn panel(
    area: &Area<'_>,
    title: &str,
    (x, y): (Range<f64>, Range<f64>),
    curves: &[Curve],
) -> Result<()> {
    let mut chart = ChartBuilder::on(area)
        .caption(title, FONT)
        .margin(10)
        .x_label_area_size(44)
        .y_label_area_size(56)
        .build_cartesian_2d(x.log_scale(), y.log_scale())?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .bold_line_style(GRID)
        .label_style(FONT)
        .x_desc("throughput (writes/s)")
        .y_desc("p50 latency (ms)")
        .x_label_formatter(&|&value| tick(value))
        .y_label_formatter(&|&value| tick(value))
        .draw()?;
    for (curve, (_, color)) in curves.iter().zip(SYSTEMS) {
        chart.draw_series(LineSeries::new(curve.clone(), color.stroke_width(2)))?;
        chart.draw_series(curve.iter().map(|&point| Circle::new(point, 4, color.filled())))?;
    }
    Ok(())
}
