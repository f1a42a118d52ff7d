//! Draws latency curves on logarithmic axes, as text and as SVG. No font is loaded or embedded.

use std::error::Error;
use std::fmt;
use std::ops::Range;

use plotters::prelude::*;

use super::{Point, RATES};
use crate::compare::Side;
use crate::figures::{count, number};

const BAR_COLUMNS: usize = 48;
const FONT: (&str, u32) = ("sans-serif", 15);

pub(in crate::compare) type Curves = [(Side, Vec<Point>)];

/// One bar for each side and load: `#` up to the median, `-` up to p99.
pub(in crate::compare) fn text(curves: &Curves, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let Range { start, end } = latency_range(curves);
    let column = |ms: f64| ((ms / start).ln() / (end / start).ln() * BAR_COLUMNS as f64).round() as usize;
    for (side, points) in curves {
        writeln!(f, "  {:<12}msg/s  median ms     p99 ms  log scale, {start} to {end} ms", side.name())?;
        for &Point { offered_rate, median_ms, p99_ms } in points {
            let bar = "#".repeat(column(median_ms)) + &"-".repeat(column(p99_ms).saturating_sub(column(median_ms)));
            writeln!(f, "{:>19}{:>11}{:>11}  |{bar}", count(offered_rate), number(median_ms), number(p99_ms))?;
        }
    }
    Ok(())
}

pub(in crate::compare) fn svg(curves: &Curves) -> String {
    let mut text = String::new();
    draw(curves, SVGBackend::with_string(&mut text, (860, 480))).expect("drawing into a string cannot fail");
    text
}

fn draw(curves: &Curves, backend: SVGBackend<'_>) -> Result<(), Box<dyn Error>> {
    let area = backend.into_drawing_area();
    area.fill(&WHITE)?;
    let highest = points(curves).map(|point| point.offered_rate).max().unwrap_or(RATES[0]);
    let (rates, latencies) = (RATES[0] as f64 / 1.2..highest as f64 * 1.2, latency_range(curves));
    let (rate_ticks, latency_ticks) = (ticks(&rates), ticks(&latencies));
    let mut chart = ChartBuilder::on(&area)
        .caption("Confirm latency against offered load, 1 KiB persistent messages", (FONT.0, 19))
        .margin(16)
        .margin_right(190)
        .x_label_area_size(48)
        .y_label_area_size(64)
        .build_cartesian_2d(
            rates.log_scale().with_key_points(rate_ticks),
            latencies.log_scale().with_key_points(latency_ticks),
        )?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .bold_line_style(RGBColor(0xe4, 0xe4, 0xe4))
        .label_style(FONT)
        .x_label_formatter(&|rate| count(*rate as u64))
        .y_label_formatter(&f64::to_string)
        .x_desc("Offered load, messages per second")
        .y_desc("Milliseconds")
        .draw()?;

    // The legend is in the right margin, where it cannot hide a curve.
    for ((side, points), y) in curves.iter().zip((60..).step_by(56)) {
        let colour = colour(*side);
        let line = |value: fn(&Point) -> f64| points.iter().map(move |point| (point.offered_rate as f64, value(point)));
        let (medians, p99s) = (line(|point| point.median_ms), line(|point| point.p99_ms));
        chart.draw_series(LineSeries::new(medians.clone(), colour.stroke_width(2)))?;
        chart.draw_series(DashedLineSeries::new(p99s.clone(), 6, 4, colour.stroke_width(1)))?;
        chart.draw_series(medians.map(|at| Circle::new(at, 3, colour.filled())))?;
        chart.draw_series(p99s.map(|at| Circle::new(at, 2, colour)))?;
        area.draw(&PathElement::new([(682, y), (708, y)], colour.stroke_width(2)))?;
        area.draw(&plotters::element::DashedPathElement::new([(682, y + 22), (708, y + 22)], 6, 4, colour))?;
        area.draw(&Text::new(format!("{} median", side.name()), (714, y - 6), FONT))?;
        area.draw(&Text::new(format!("{} p99", side.name()), (714, y + 16), FONT))?;
    }
    Ok(area.present()?)
}

fn colour(side: Side) -> RGBColor {
    match side {
        Side::Understudy => RGBColor(0x1f, 0x6f, 0xb4),
        Side::Rabbitmq => RGBColor(0xd9, 0x5f, 0x02),
        _ => RGBColor(0x70, 0x70, 0x70),
    }
}

fn points(curves: &Curves) -> impl Iterator<Item = &Point> {
    curves.iter().flat_map(|(_, points)| points)
}

/// Whole powers of ten around all latencies, and at least 0.1 to 10 ms.
fn latency_range(curves: &Curves) -> Range<f64> {
    let lowest = points(curves).map(|point| point.median_ms).fold(0.1, f64::min).max(0.001);
    let highest = points(curves).map(|point| point.p99_ms).fold(10.0, f64::max);
    1.0 / 10_f64.powf(-lowest.log10().floor())..10_f64.powf(highest.log10().ceil())
}

/// 1, 2 and 5 times each power of ten within `range`.
fn ticks(range: &Range<f64>) -> Vec<f64> {
    let thousandths = (0..10).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
    thousandths.map(|value| value as f64 / 1000.0).filter(|value| (range.start..=range.end).contains(value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn curves() -> Vec<(Side, Vec<Point>)> {
        let point = |offered_rate, median_ms, p99_ms| Point { offered_rate, median_ms, p99_ms };
        vec![(Side::Understudy, vec![point(500, 1.0, 10.0), point(1000, 10.0, 100.0)]), (Side::Rabbitmq, Vec::new())]
    }

    #[test]
    fn each_factor_of_ten_has_the_same_width() {
        let text = fmt::from_fn(|f| text(&curves(), f)).to_string();
        let bars: Vec<_> = text.lines().filter_map(|line| Some(line.split_once('|')?.1)).collect();
        assert_eq!(bars, ["#".repeat(16) + &"-".repeat(16), "#".repeat(32) + &"-".repeat(16)], "{text}");
    }

    #[test]
    fn the_chart_has_both_percentiles_and_survives_empty_curves() {
        let text = svg(&curves());
        assert_eq!(text.matches("<circle ").count(), 4);
        for label in ["understudy median", "rabbitmq p99", "1,000", "0.1", "100"] {
            assert!(text.lines().any(|line| line == label), "{label} is not in {text}");
        }
        assert_eq!(svg(&[]).matches("<circle ").count(), 0);
    }
}
