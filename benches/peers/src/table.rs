//! Renders a report as Markdown.

use crate::report::{Report, Row, SKIFF, Spread};

pub(crate) fn render(report: &Report, every_setting: bool) -> String {
    let peers = &report.systems[1..];
    let mut header = vec!["Workload", report.axis, "Metric"];
    header.extend(report.systems.iter().chain(report.baselines));
    if !peers.is_empty() {
        header.extend(["Skiff / best peer", "Peer settings"]);
    }
    let mut rows = Vec::new();
    for group in report.groups() {
        for metric in 0..report.metrics.len() {
            rows.extend(report.rows(group).into_iter().map(|row| cells(report, row, metric)));
        }
    }
    let mut text = format!("## {}\n\n{}", report.title, markdown(&header, &rows));
    if every_setting {
        text += &format!("\n\n{}", settings(report));
    }
    for failure in &report.failures {
        text += &format!("\n\n**Failed:** {failure}");
    }
    text
}

fn cells(report: &Report, row: &Row, index: usize) -> Vec<String> {
    let metric = report.metrics[index];
    let mut cells = vec![row.group.clone(), row.label.clone(), metric.name.to_owned()];
    for system in report.systems.iter().chain(report.baselines) {
        cells.push(report.spread(row, system, index).map_or_else(String::new, spread));
    }
    let peers = || report.systems[1..].iter().filter_map(|system| report.best(row, system));
    let median = |system| Some(report.spread(row, system, index)?.median);
    let best_peer = peers()
        .filter_map(|series| median(series.system))
        .max_by(|a, b| metric.score(*a).total_cmp(&metric.score(*b)));
    cells.push(median(SKIFF).zip(best_peer).map_or_else(String::new, |(a, b)| number(a / b)));
    let tuned = peers().filter(|series| index == 0 && !series.setting.is_empty());
    let settings: Vec<_> = tuned.map(|s| format!("{}: {}", s.system, s.setting)).collect();
    cells.push(settings.join("; "));
    cells
}

fn settings(report: &Report) -> String {
    let rows = report.series.iter().map(|series| {
        let Row { group, label } = series.row.clone();
        let (system, setting) = (series.system.to_owned(), series.setting.clone());
        vec![group, label, system, setting, spread(series.spread(0))]
    });
    let header = ["Workload", report.axis, "System", "Settings", report.metrics[0].name];
    markdown(&header, &rows.collect::<Vec<_>>())
}

/// Omits the columns that are empty in every row.
fn markdown(header: &[&str], rows: &[Vec<String>]) -> String {
    let columns: Vec<usize> = (0..header.len())
        .filter(|column| rows.iter().any(|row| !row[*column].is_empty()))
        .collect();
    let line = |cells: Vec<&str>| format!("| {} |", cells.join(" | "));
    let mut lines = vec![line(columns.iter().map(|column| header[*column]).collect())];
    lines.push(format!("|{}", "---|".repeat(columns.len())));
    lines.extend(rows.iter().map(|row| line(columns.iter().map(|c| row[*c].as_str()).collect())));
    lines.join("\n")
}

fn spread(Spread { median, min, max }: Spread) -> String {
    format!("{} [{}-{}]", number(median), number(min), number(max))
}

/// Formats with at least three significant digits, and thousands separators.
pub(crate) fn number(value: f64) -> String {
    if value < 100.0 {
        let decimals = 1 + usize::from(value < 10.0) + usize::from(value < 1.0);
        return format!("{value:.decimals$}");
    }
    let mut text = format!("{value:.0}");
    for position in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(position, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Metric;

    #[test]
    fn the_ratio_uses_the_best_setting_of_the_best_peer() {
        let mut report = Report {
            axis: "Callers",
            systems: &[SKIFF, "a", "b"],
            metrics: const { &[Metric::higher("Rate")] },
            ..Report::default()
        };
        let row = Row::new("", 1);
        for (system, setting, rate) in [
            (SKIFF, "", 1000.0),
            (SKIFF, "", 3000.0),
            ("a", "slow", 100.0),
            ("a", "fast", 500.0),
            ("b", "", 250.0),
        ] {
            report.record(&row, system, setting, Ok(vec![rate]));
        }
        let expected = "| 2,000 [1,000-3,000] | 500 [500-500] | 250 [250-250] | 4.00 | a: fast |";
        assert!(render(&report, false).ends_with(expected));
        assert_eq!(report.shortlist(&row, "a", vec!["slow", "fast"], false), ["fast"]);
    }
}
