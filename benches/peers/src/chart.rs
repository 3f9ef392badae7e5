//! Draws a report as SVG: bars for the medians and whiskers for the ranges.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use plotters::{
    coord::Shift,
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

use crate::{report::Report, table};

const WIDTH: u32 = 1080;
const PANEL_HEIGHT: u32 = 300;
const HEADER_HEIGHT: u32 = 64;
const FONT: &str = "sans-serif";
/// From the Okabe-Ito palette, which suits colour-blind readers.
const COLOURS: [RGBColor; 5] = [
    RGBColor(0, 114, 178),
    RGBColor(230, 159, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(213, 94, 0),
];

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// Writes `peers-<suite>.svg`: a panel per group, or per metric if there is only one group.
pub(crate) fn draw(report: &Report, dir: &Path) -> Result<()> {
    let panels: Vec<(&str, usize)> = match report.groups()[..] {
        [] => return Ok(()),
        [group] => (0..report.metrics.len()).map(|metric| (group, metric)).collect(),
        ref groups => groups.iter().map(|group| (*group, 0)).collect(),
    };
    let columns = if panels.len().is_multiple_of(3) { 3 } else { panels.len().min(2) };
    let rows = panels.len().div_ceil(columns);
    let mut svg = String::new();
    {
        let size = (WIDTH, HEADER_HEIGHT + PANEL_HEIGHT * rows as u32);
        let root = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        root.fill(&WHITE)?;
        let (header, body) = root.split_vertically(HEADER_HEIGHT);
        draw_header(&header, report)?;
        for (area, (group, metric)) in body.split_evenly((rows, columns)).iter().zip(panels) {
            draw_panel(area, report, group, metric)?;
        }
        root.present()?;
    }
    let path = dir.join(format!("peers-{}.svg", report.name));
    let written = fs::create_dir_all(dir).and_then(|()| fs::write(&path, svg));
    written.with_context(|| format!("cannot write {}", path.display()))
}

fn draw_header(area: &Area<'_>, report: &Report) -> Result<()> {
    area.draw(&Text::new(report.title.as_str(), (16, 12), (FONT, 22)))?;
    for ((system, colour), x) in report.systems.iter().zip(COLOURS).zip((16..).step_by(110)) {
        area.draw(&Rectangle::new([(x, 42), (x + 14, 56)], colour.filled()))?;
        area.draw(&Text::new(*system, (x + 20, 43), (FONT, 16)))?;
    }
    Ok(())
}

fn draw_panel(area: &Area<'_>, report: &Report, group: &str, index: usize) -> Result<()> {
    let (rows, metric) = (report.rows(group), report.metrics[index]);
    let width = 0.84 / report.systems.len() as f64;
    let mut bars = Vec::new();
    for (position, row) in rows.iter().enumerate() {
        for (slot, system) in report.systems.iter().enumerate() {
            let left = position as f64 + 0.08 + slot as f64 * width;
            bars.extend(report.spread(row, system, index).map(|s| (left, COLOURS[slot], s)));
        }
    }
    let top = bars.iter().map(|(.., spread)| spread.max).fold(f64::MIN_POSITIVE, f64::max);
    let direction = if metric.higher_is_better { "higher" } else { "lower" };
    let mut chart = ChartBuilder::on(area)
        .caption(group, (FONT, 18))
        .margin(10)
        .x_label_area_size(44)
        .y_label_area_size(64)
        .build_cartesian_2d(0.0..rows.len() as f64, 0.0..top * 1.12)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .x_labels(0)
        .y_labels(6)
        .max_light_lines(0)
        .bold_line_style(BLACK.mix(0.1))
        .y_label_formatter(&|value| short(*value))
        .label_style((FONT, 14))
        .x_desc(report.axis)
        .y_desc(format!("{} ({direction} is better)", metric.name))
        .draw()?;
    let centred =
        |size: u32, anchor| TextStyle::from((FONT, size)).pos(Pos::new(HPos::Center, anchor));
    let plot = chart.plotting_area();
    for (left, colour, spread) in bars {
        let middle = left + width / 2.0;
        plot.draw(&Rectangle::new([(left, 0.0), (left + width, spread.median)], colour.filled()))?;
        plot.draw(&PathElement::new([(middle, spread.min), (middle, spread.max)], BLACK))?;
        let label = Text::new(short(spread.median), (0, -3), centred(11, VPos::Bottom));
        plot.draw(&(EmptyElement::at((middle, spread.max)) + label))?;
    }
    let origin = area.get_base_pixel();
    for (position, row) in rows.iter().enumerate() {
        let (x, y) = chart.backend_coord(&(position as f64 + 0.5, 0.0));
        let at = (x - origin.0, y - origin.1 + 8);
        area.draw(&Text::new(row.label.as_str(), at, centred(13, VPos::Top)))?;
    }
    Ok(())
}

/// Formats with at most three digits, as in `1.2M`.
fn short(value: f64) -> String {
    let (value, unit) = match value {
        999_500.0.. => (value / 1e6, "M"),
        999.5.. => (value / 1e3, "k"),
        _ => (value, ""),
    };
    let digits = match value {
        99.5.. => table::number(value.round()),
        1.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    };
    let digits = if digits.contains('.') {
        digits.trim_end_matches('0').trim_end_matches('.')
    } else {
        &digits
    };
    format!("{digits}{unit}")
}
