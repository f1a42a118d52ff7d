//! Throughput by batch size as an SVG chart, with the ratio below each size. No font is loaded or embedded.

use std::error::Error;

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::plot::top_of;
use super::{GOAL, Limit, Round, Speed};
use crate::figures::number;

const JOURNAL: RGBColor = RGBColor(0x1f, 0x6f, 0xb4);
const BARE: RGBColor = RGBColor(0x8a, 0x8a, 0x8a);
const FONT: (&str, u32) = ("sans-serif", 15);

pub fn svg(limit: &Limit) -> String {
    let mut text = String::new();
    draw(limit, SVGBackend::with_string(&mut text, (760, 440))).expect("drawing into a string cannot fail");
    text
}

fn draw(limit: &Limit, backend: SVGBackend<'_>) -> Result<(), Box<dyn Error>> {
    let area = backend.into_drawing_area();
    area.fill(&WHITE)?;
    let batches: Vec<_> = limit.points.iter().map(|point| point.batch as f64).collect();
    // The padding and the minimum height keep both axes from being empty.
    let width = batches.first().unwrap_or(&1.0) / 1.2..batches.last().unwrap_or(&1.0) * 1.2;
    let height = 0.0..top_of(limit).max(0.01) * 1.05;
    let title = format!("Journal and bare write + fdatasync loop, {}-byte messages", limit.message_bytes);
    let mut chart = ChartBuilder::on(&area)
        .caption(title, (FONT.0, 19))
        .margin(16)
        .x_label_area_size(64)
        .y_label_area_size(60)
        .build_cartesian_2d(width.log_scale().with_key_points(batches), height)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .max_light_lines(0)
        .label_style(FONT)
        .x_label_formatter(&f64::to_string)
        .x_desc(format!("Messages per synced batch, and the ratio journal / bare (goal: {GOAL})"))
        .y_desc("MiB/s")
        .draw()?;

    let curve = |speed: fn(&Round) -> Speed| {
        limit.points.iter().map(move |point| (point.batch as f64, point.throughput(speed)))
    };
    let (journal, bare) = (curve(|round| round.journal), curve(|round| round.bare));
    chart.draw_series(DashedLineSeries::new(bare.clone(), 6, 4, BARE.stroke_width(2)))?;
    chart.draw_series(LineSeries::new(journal.clone(), JOURNAL.stroke_width(2)))?;
    for (name, colour, points) in [("bare loop", BARE, bare), ("journal", JOURNAL, journal)] {
        let marker = move |at| Circle::new(at, 3, colour.filled());
        chart.draw_series(points.map(|at| Circle::new(at, 3, colour.filled())))?.label(name).legend(marker);
    }
    let style = FONT.into_font().color(&JOURNAL).pos(Pos::new(HPos::Center, VPos::Top));
    chart.draw_series(limit.points.iter().map(|point| {
        EmptyElement::at((point.batch as f64, 0.0)) + Text::new(number(point.ratio()), (0, 28), style.clone())
    }))?;
    chart.configure_series_labels().position(SeriesLabelPosition::UpperLeft).label_font(FONT).draw()?;
    Ok(area.present()?)
}

#[cfg(test)]
mod tests {
    use super::super::example;
    use super::*;

    #[test]
    fn shows_both_series_and_every_size_and_ratio() {
        let text = svg(&example());
        assert!(text.starts_with("<svg ") && text.trim_end().ends_with("</svg>"));
        assert_eq!(text.matches("<circle ").count(), 2 * (4 + 1), "four points and a legend entry per series");
        for label in ["1", "16", "256", "4096", "0.90", "0.70", "journal", "bare loop"] {
            assert!(text.lines().any(|line| line == label), "{label} is not in {text}");
        }
    }

    #[test]
    fn draws_one_size_or_none() {
        for sizes in [1, 0] {
            let mut limit = example();
            limit.points.truncate(sizes);
            assert_eq!(svg(&limit).matches("<circle ").count(), 2 * (sizes + 1));
        }
    }
}
