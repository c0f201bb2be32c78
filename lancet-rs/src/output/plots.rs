//! Draws line plots as SVG.

use core::ops::Range;

use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::prelude::*;

const SIZE: (u32, u32) = (900, 380);

const VALUE_MAX: f64 = 1e12;

/// The Okabe-Ito palette, whose colors differ for color-blind readers too.
pub(super) const COLORS: [(u8, u8, u8); 7] = [
    (0, 114, 178),
    (213, 94, 0),
    (0, 158, 115),
    (204, 121, 167),
    (230, 159, 0),
    (86, 180, 233),
    (0, 0, 0),
];

/// A point of a line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) x: f64,
    pub(super) y: f64,
    /// The true value is higher. It is drawn as a triangle.
    pub(super) is_lower_bound: bool,
    pub(super) interval: Option<(f64, f64)>,
}

/// Connected marks. `None` interrupts the line.
#[derive(Clone, Debug)]
pub(super) struct Series {
    /// An index into [`COLORS`].
    pub(super) color: usize,
    pub(super) is_dashed: bool,
    pub(super) marks: Vec<Option<Mark>>,
}

/// The title of an axis, and the format of its labels.
pub(super) type Axis<'a> = (&'a str, fn(&f64) -> String);

pub(super) struct Plot<'a> {
    pub(super) x: Axis<'a>,
    pub(super) y: Axis<'a>,
    pub(super) is_logarithmic: bool,
    /// The heights of horizontal reference lines.
    pub(super) limits: &'a [f64],
    pub(super) series: Vec<Series>,
}

impl Mark {
    /// The coordinates are clamped, so that any numbers from a file can be drawn.
    pub(super) fn at(x: f64, y: f64) -> Self {
        let [x, y] = [x, y].map(|value| value.clamp(0.0, VALUE_MAX));
        Self { x, y, is_lower_bound: false, interval: None }
    }
}

impl Plot<'_> {
    /// `None` if there is nothing to draw.
    pub(super) fn svg(&self) -> anyhow::Result<Option<String>> {
        let marks = || self.series.iter().flat_map(|series| series.marks.iter().flatten());
        let Some(x_max) = marks().map(|mark| mark.x).reduce(f64::max) else { return Ok(None) };
        let heights = || {
            let bounds = marks().filter_map(|mark| mark.interval).flat_map(<[f64; 2]>::from);
            marks().map(|mark| mark.y).chain(bounds).chain(self.limits.iter().copied())
        };
        // The clamps keep the axes drawable, whatever numbers a file has.
        let [low, high] = [f64::min, f64::max]
            .map(|pick| heights().reduce(pick).unwrap_or(1.0).clamp(1e-3, VALUE_MAX));
        let x = 0.0..x_max.clamp(1e-3, VALUE_MAX) * 1.04;
        let mut svg = String::new();
        if self.is_logarithmic {
            let decades = 10_f64.powf(low.log10().floor())..10_f64.powf(high.log10().floor() + 1.0);
            self.draw(&mut svg, x, decades.log_scale())?;
        } else {
            self.draw(&mut svg, x, 0.0..high * 1.08)?;
        }
        Ok(Some(svg))
    }

    fn draw<Y>(&self, svg: &mut String, x: Range<f64>, y: Y) -> anyhow::Result<()>
    where
        Y: AsRangedCoord<Value = f64>,
        Y::CoordDescType: ValueFormatter<f64>,
    {
        let area = SVGBackend::with_string(svg, SIZE).into_drawing_area();
        let mut chart = ChartBuilder::on(&area)
            .margin(16)
            .x_label_area_size(48)
            .y_label_area_size(84)
            .build_cartesian_2d(x.clone(), y)?;
        chart
            .configure_mesh()
            .x_desc(self.x.0)
            .y_desc(self.y.0)
            .x_label_formatter(&self.x.1)
            .y_label_formatter(&self.y.1)
            .x_max_light_lines(0)
            .light_line_style(BLACK.mix(0.05))
            .label_style(("sans-serif", 17))
            .draw()?;
        for &limit in self.limits {
            let ends = [(x.start, limit), (x.end, limit)];
            chart.draw_series(DashedLineSeries::new(ends, 2, 4, BLACK.stroke_width(2)))?;
        }
        for series in &self.series {
            let (red, green, blue) = COLORS[series.color];
            let color = RGBColor(red, green, blue);
            for part in series.marks.split(Option::is_none) {
                let line: Vec<_> = part.iter().flatten().map(|mark| (mark.x, mark.y)).collect();
                if series.is_dashed {
                    chart.draw_series(DashedLineSeries::new(line, 6, 4, color.stroke_width(1)))?;
                } else {
                    chart.draw_series(LineSeries::new(line, color.stroke_width(2)))?;
                }
            }
            let marks = || series.marks.iter().flatten();
            let dot = |mark: &Mark| Circle::new((mark.x, mark.y), 2, color.filled());
            chart.draw_series(marks().filter(|mark| !mark.is_lower_bound).map(dot))?;
            let triangle = |mark: &Mark| TriangleMarker::new((mark.x, mark.y), 7, color.filled());
            chart.draw_series(marks().filter(|mark| mark.is_lower_bound).map(triangle))?;
            chart.draw_series(marks().filter_map(|mark| {
                let (low, high) = mark.interval?;
                Some(ErrorBar::new_vertical(mark.x, low, mark.y, high, color.filled(), 8))
            }))?;
        }
        Ok(area.present()?)
    }
}
