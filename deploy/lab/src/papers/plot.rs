//! Draws a figure as SVG: a heading, a legend, and one panel for each quantity and setting.

use core::ops::Range;

use figures::{Figure, Load, Quantity};
use plotters::coord::Shift;
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

const WIDTH: i32 = 1_000;
const MARGIN: i32 = 16;
const LINE_HEIGHT: i32 = 20;

/// An upper estimate of a character's mean width in pixels. SVG does not wrap text.
const CHARACTER_WIDTH: usize = 7;
const LINE_CHARACTERS: usize = 135;

const FONT: (&str, i32) = ("sans-serif", 16);
const GREY: RGBColor = RGBColor(90, 90, 90);

/// The Okabe-Ito palette.
const COLORS: [RGBColor; 6] = [
    RGBColor(0x00, 0x72, 0xb2),
    RGBColor(0xd5, 0x5e, 0x00),
    RGBColor(0x00, 0x9e, 0x73),
    RGBColor(0xcc, 0x79, 0xa7),
    RGBColor(0xe6, 0x9f, 0x00),
    RGBColor(0x56, 0xb4, 0xe9),
];

/// The latency axis of a curve ends at this multiple of the SLO.
const SLOS_SHOWN: f64 = 20.0;

/// A latency axis is logarithmic if its values differ by more than this factor.
const LINEAR_SPREAD_MAX: f64 = 20.0;

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Chart<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<RangedCoordf64, RangedCoordf64>>;

pub(super) struct Page<'a> {
    pub(super) figure: &'a Figure,
    pub(super) method: &'a str,
    /// A sentence about missing results.
    pub(super) gaps: Option<String>,
    pub(super) slo_us: f64,
    /// The panels of each vertical quantity, one per setting.
    pub(super) rows: Vec<(Quantity, Vec<Panel>)>,
}

pub(super) struct Panel {
    pub(super) title: &'static str,
    /// In the order of the figure's series.
    pub(super) curves: Vec<Curve>,
}

#[derive(Default)]
pub(super) struct Curve {
    pub(super) measured: Vec<(f64, f64)>,
    pub(super) published: Vec<(f64, f64)>,
    /// A published number that has only a horizontal position.
    pub(super) published_x: Option<f64>,
}

/// Maps the values of a quantity to coordinates.
struct Axis {
    quantity: Quantity,
    range: Range<f64>,
    scale: Scale,
}

enum Scale {
    Linear,
    /// The coordinate is the decimal logarithm.
    Logarithmic,
    /// The coordinate is the position in this list.
    Categories(Vec<f64>),
}

impl Axis {
    fn new(quantity: Quantity, values: impl Iterator<Item = f64>) -> Self {
        let mut values: Vec<f64> = values.filter(|value| value.is_finite()).collect();
        values.sort_by(f64::total_cmp);
        values.dedup();
        let (low, high) = (*values.first().unwrap_or(&0.0), *values.last().unwrap_or(&1.0));
        let (range, scale) = match quantity {
            Quantity::Nodes | Quantity::RequestBytes => {
                (-0.5..number(values.len().max(1)) - 0.5, Scale::Categories(values))
            }
            Quantity::P50 | Quantity::P99 if low > 0.0 && high > low * LINEAR_SPREAD_MAX => {
                (low.log10().floor()..high.log10().ceil(), Scale::Logarithmic)
            }
            _ => (low.min(0.0) * 1.06..high.max(1e-3) * 1.06, Scale::Linear),
        };
        Self { quantity, range, scale }
    }

    /// A value beyond the axis is placed at its end.
    fn coordinate(&self, value: f64) -> f64 {
        let coordinate = match &self.scale {
            Scale::Linear => value,
            Scale::Logarithmic => value.log10(),
            Scale::Categories(all) => number(all.partition_point(|it| *it < value)),
        };
        coordinate.clamp(self.range.start, self.range.end)
    }

    fn labels_max(&self) -> usize {
        match &self.scale {
            Scale::Linear => 8,
            Scale::Logarithmic | Scale::Categories(_) => {
                (1_u8..).take_while(|&n| f64::from(n) <= self.range.end - self.range.start).count()
                    + 1
            }
        }
    }

    fn label(&self, coordinate: f64) -> String {
        let value = match &self.scale {
            Scale::Linear => coordinate,
            Scale::Logarithmic => 10_f64.powf(coordinate),
            Scale::Categories(all) => {
                let found = all.iter().find(|it| (self.coordinate(**it) - coordinate).abs() < 0.01);
                return found.map(f64::to_string).unwrap_or_default();
            }
        };
        let units = match self.quantity {
            Quantity::P50 | Quantity::P99 => [" µs", " ms", " s"],
            _ => ["", "k", "M"],
        };
        let (divisor, unit) = match value.abs().round() {
            1e6.. => (1e6, units[2]),
            1e3.. => (1e3, units[1]),
            _ => (1.0, units[0]),
        };
        // Adding zero turns -0 into 0.
        format!("{}{unit}", (value / divisor * 1e3).round() / 1e3 + 0.0)
    }

    fn title(&self) -> &'static str {
        match self.quantity {
            Quantity::Throughput => "throughput (requests/s)",
            Quantity::Refused => "refused (requests/s)",
            Quantity::P50 => "median latency",
            Quantity::P99 => "p99 latency",
            Quantity::RequestBytes => "request size (bytes)",
            Quantity::Nodes => "nodes",
            Quantity::Seconds => "seconds since the leader was killed",
            Quantity::LeaderCpu => "leader CPU (% of a core)",
            Quantity::FollowerCpu => "follower CPU (% of a core)",
            _ => "",
        }
    }
}

impl Page<'_> {
    pub(super) fn svg(&self) -> anyhow::Result<String> {
        let claim = format!("Published result: {}", self.figure.claim);
        let gaps = self.gaps.as_deref().unwrap_or_default();
        let mut lines = Vec::new();
        for (text, color) in [(self.method, BLACK), (&claim, GREY), (gaps, RGBColor(180, 0, 0))] {
            lines.extend(wrap(text).into_iter().map(|line| (line, color)));
        }
        let legend_top = 44 + LINE_HEIGHT * i32::try_from(lines.len())?;
        let panels_top = legend_top + 2 * LINE_HEIGHT + 12;
        let row_height = if self.rows.len() == 1 { 380 } else { 280 };
        let height = panels_top + row_height * i32::try_from(self.rows.len())?;
        let mut svg = String::new();
        {
            let size = (WIDTH.unsigned_abs(), height.unsigned_abs());
            let root = SVGBackend::with_string(&mut svg, size).into_drawing_area();
            root.fill(&WHITE)?;
            let font = ("sans-serif", 20, FontStyle::Bold).into_font();
            root.draw(&Text::new(self.heading(), (MARGIN, MARGIN), font))?;
            for (index, (line, color)) in (0..).zip(lines) {
                let place = (MARGIN, 44 + index * LINE_HEIGHT);
                root.draw(&Text::new(line, place, FONT.into_font().color(&color)))?;
            }
            self.draw_legend(&root, legend_top + 8)?;
            let areas = root.split_vertically(panels_top).1.split_evenly((self.rows.len(), 1));
            for (area, (quantity, panels)) in areas.iter().zip(&self.rows) {
                self.draw_row(area, *quantity, panels)?;
            }
            root.present()?;
        }
        Ok(svg)
    }

    fn heading(&self) -> String {
        let name = self.figure.name.replace("hovercraft-", "HovercRaft, figure ");
        format!("{}. {}", name.replace("electrode-", "Electrode, figure "), self.figure.title)
    }

    /// Whether the figure shows latency up to saturation, where it has no bound.
    fn is_open_curve(&self) -> bool {
        let mut experiments = self.figure.series.iter().flat_map(|series| &series.experiments);
        experiments.any(|experiment| experiment.load == Load::Curve)
    }

    fn has_bars(&self) -> bool {
        matches!(self.figure.x, Quantity::Nodes | Quantity::RequestBytes)
    }

    fn curves(&self) -> impl Iterator<Item = &Curve> {
        self.rows.iter().flat_map(|(_, panels)| panels).flat_map(|panel| &panel.curves)
    }

    fn draw_legend(&self, root: &Area<'_>, top: i32) -> anyhow::Result<()> {
        let mut left = MARGIN;
        for (series, color) in self.figure.series.iter().zip(COLORS.iter().cycle()) {
            root.draw(&Rectangle::new([(left, top), (left + 18, top + 10)], color.filled()))?;
            root.draw(&Text::new(series.label.as_str(), (left + 24, top), FONT))?;
            left += 48 + i32::try_from(series.label.len() * CHARACTER_WIDTH)?;
        }
        let has_points = self.curves().any(|curve| !curve.published.is_empty());
        let has_rates = self.curves().any(|curve| curve.published_x.is_some());
        let keys = [
            (has_points && self.has_bars(), "Black lines: published."),
            (has_points && !self.has_bars(), "Rings: published."),
            (has_rates, "Dashed lines: published maximum throughput."),
            (self.is_open_curve(), "Thin line: p99 limit. Triangles: above the axis."),
        ];
        let keys: Vec<&str> = keys.iter().filter(|key| key.0).map(|key| key.1).collect();
        let style = FONT.into_font().color(&GREY);
        Ok(root.draw(&Text::new(keys.join(" "), (MARGIN, top + LINE_HEIGHT), style))?)
    }

    /// All panels share the horizontal axis, and those of a row share the vertical one.
    fn draw_row(
        &self,
        area: &Area<'_>,
        quantity: Quantity,
        panels: &[Panel],
    ) -> anyhow::Result<()> {
        let curves = || panels.iter().flat_map(|panel| &panel.curves);
        let points = || curves().flat_map(|it| it.measured.iter().chain(&it.published));
        let all = self.curves().flat_map(|it| it.measured.iter().chain(&it.published));
        let rates = self.curves().filter_map(|curve| curve.published_x);
        let x = Axis::new(self.figure.x, all.map(|point| point.0).chain(rates));
        let slo = self.is_open_curve().then_some(self.slo_us);
        let top = slo.map_or(f64::INFINITY, |slo| slo * SLOS_SHOWN);
        let y = Axis::new(quantity, points().map(|point| point.1.min(top)).chain(slo));
        for (area, panel) in area.split_evenly((1, panels.len())).iter().zip(panels) {
            let mut chart = ChartBuilder::on(area)
                .caption(panel.title, ("sans-serif", 17, FontStyle::Bold))
                .margin(8)
                .margin_right(22)
                .set_label_area_size(LabelAreaPosition::Bottom, 44)
                .set_label_area_size(LabelAreaPosition::Left, 76)
                .build_cartesian_2d(x.range.clone(), y.range.clone())?;
            let (x_label, y_label) = (|at: &f64| x.label(*at), |at: &f64| y.label(*at));
            let mut mesh = chart.configure_mesh();
            mesh.max_light_lines(0).bold_line_style(BLACK.mix(0.1)).label_style(FONT);
            mesh.x_desc(x.title()).x_labels(x.labels_max()).x_label_formatter(&x_label);
            mesh.y_desc(y.title()).y_labels(y.labels_max()).y_label_formatter(&y_label);
            if self.has_bars() {
                mesh.disable_x_mesh().draw()?;
                draw_bars(&mut chart, panel, &x)?;
                continue;
            }
            mesh.draw()?;
            if let Some(slo) = slo {
                let ends = [x.range.start, x.range.end].map(|end| (end, y.coordinate(slo)));
                chart.draw_series(LineSeries::new(ends, GREY))?;
            }
            draw_published(&mut chart, panel, &y)?;
            draw_curves(&mut chart, panel, &y)?;
        }
        Ok(())
    }
}

fn draw_bars(chart: &mut Chart<'_, '_>, panel: &Panel, x: &Axis) -> anyhow::Result<()> {
    let width = 0.8 / number(panel.curves.len());
    for (index, (curve, color)) in panel.curves.iter().zip(COLORS.iter().cycle()).enumerate() {
        let left = |at| x.coordinate(at) - 0.4 + number(index) * width;
        let bar = |&(at, height): &(f64, f64)| {
            Rectangle::new([(left(at), 0.0), (left(at) + width * 0.92, height)], color.filled())
        };
        chart.draw_series(curve.measured.iter().map(bar))?;
        let mark = |&(at, height): &(f64, f64)| {
            let ends = [(left(at), height), (left(at) + width * 0.92, height)];
            PathElement::new(ends, BLACK.stroke_width(3))
        };
        chart.draw_series(curve.published.iter().map(mark))?;
    }
    Ok(())
}

/// A number that several series share is grey.
fn draw_published(chart: &mut Chart<'_, '_>, panel: &Panel, y: &Axis) -> anyhow::Result<()> {
    for (curve, &color) in panel.curves.iter().zip(COLORS.iter().cycle()) {
        let style = |has_it: &dyn Fn(&Curve) -> bool| {
            let is_shared = panel.curves.iter().filter(|other| has_it(other)).count() > 1;
            if is_shared { GREY } else { color }.stroke_width(2)
        };
        if let Some(at) = curve.published_x {
            let ends = [(at, y.range.start), (at, y.range.end)];
            let style = style(&|other| other.published_x == Some(at));
            chart.draw_series(DashedLineSeries::new(ends, 12, 9, style))?;
        }
        chart.draw_series(curve.published.iter().map(|point| {
            let style = style(&|other| other.published.contains(point));
            Circle::new((point.0, y.coordinate(point.1)), 6, style)
        }))?;
    }
    Ok(())
}

fn draw_curves(chart: &mut Chart<'_, '_>, panel: &Panel, y: &Axis) -> anyhow::Result<()> {
    for (curve, color) in panel.curves.iter().zip(COLORS.iter().cycle()) {
        let points: Vec<_> = curve.measured.iter().map(|it| (it.0, y.coordinate(it.1))).collect();
        chart.draw_series(LineSeries::new(points.clone(), color.stroke_width(2)))?;
        let (above, within): (Vec<_>, Vec<_>) =
            points.into_iter().partition(|it| it.1 >= y.range.end);
        chart.draw_series(within.into_iter().map(|at| Circle::new(at, 3, color.filled())))?;
        chart
            .draw_series(above.into_iter().map(|at| TriangleMarker::new(at, 6, color.filled())))?;
    }
    Ok(())
}

fn number(count: usize) -> f64 {
    u32::try_from(count).map_or(f64::INFINITY, f64::from)
}

fn wrap(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.len() + word.len() < LINE_CHARACTERS) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wide_latency_axis_is_logarithmic() {
        let axis = Axis::new(Quantity::P99, [12.0, 8_000.0, f64::INFINITY].into_iter());
        assert_eq!((axis.range.clone(), axis.labels_max()), (1.0..4.0, 4));
        assert_eq!([100.0, f64::INFINITY].map(|it| axis.coordinate(it)), [2.0, 4.0]);
        assert_eq!([1.0, 3.0, 6.0].map(|it| axis.label(it)), ["10 µs", "1 ms", "1 s"]);
    }

    #[test]
    fn bars_are_evenly_spaced() {
        let axis = Axis::new(Quantity::RequestBytes, [512.0, 24.0, 64.0, 24.0].into_iter());
        assert_eq!([24.0, 64.0, 512.0].map(|it| axis.coordinate(it)), [0.0, 1.0, 2.0]);
        assert_eq!([0.0, 0.5, 2.0].map(|it| axis.label(it)), ["24", "", "512"]);
    }
}
