//! The samples of one suite, and their statistics.

use anyhow::Result;

pub(crate) const SKIFF: &str = "Skiff";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) higher_is_better: bool,
}

impl Metric {
    pub(crate) const fn higher(name: &'static str) -> Self {
        Self { name, higher_is_better: true }
    }

    pub(crate) const fn lower(name: &'static str) -> Self {
        Self { name, higher_is_better: false }
    }

    /// Orders values so that the best is the greatest.
    pub(crate) fn score(self, value: f64) -> f64 {
        if self.higher_is_better { value } else { -value }
    }
}

/// One workload. The rows of a group share a chart panel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) group: String,
    pub(crate) label: String,
}

impl Row {
    pub(crate) fn new(group: &str, label: impl ToString) -> Self {
        Self { group: group.to_owned(), label: label.to_string() }
    }
}

/// The trials of one system with one setting on one workload.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) row: Row,
    pub(crate) system: &'static str,
    pub(crate) setting: String,
    /// One value per metric for each trial. A trial may lack the last metrics.
    trials: Vec<Vec<f64>>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Series {
    pub(crate) fn spread(&self, metric: usize) -> Spread {
        let mut values: Vec<f64> =
            self.trials.iter().filter_map(|trial| trial.get(metric).copied()).collect();
        values.sort_by(f64::total_cmp);
        let last = values.len() - 1;
        let median = f64::midpoint(values[last / 2], values[last.div_ceil(2)]);
        Spread { median, min: values[0], max: values[last] }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) name: &'static str,
    pub(crate) title: String,
    /// What the row labels count.
    pub(crate) axis: &'static str,
    /// Skiff first.
    pub(crate) systems: &'static [&'static str],
    /// Further table columns, which do not count as peers.
    pub(crate) baselines: &'static [&'static str],
    /// The first decides which setting is best.
    pub(crate) metrics: &'static [Metric],
    pub(crate) series: Vec<Series>,
    pub(crate) failures: Vec<String>,
}

impl Report {
    pub(crate) fn record(
        &mut self,
        row: &Row,
        system: &'static str,
        setting: &str,
        result: Result<Vec<f64>>,
    ) {
        let parts = [self.name, &row.group, &row.label, system, setting];
        let trial =
            parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ");
        let values = match result {
            Ok(values) => values,
            Err(error) => return self.fail(&trial, &error),
        };
        eprintln!("{trial}: {values:.1?}");
        let same = |s: &&mut Series| s.row == *row && s.system == system && s.setting == setting;
        if let Some(series) = self.series.iter_mut().find(same) {
            series.trials.push(values);
        } else {
            let (row, setting) = (row.clone(), setting.to_owned());
            self.series.push(Series { row, system, setting, trials: vec![values] });
        }
    }

    pub(crate) fn fail(&mut self, trial: &str, error: &anyhow::Error) {
        eprintln!("{trial}: FAILED: {error:#}");
        self.failures.push(format!("{trial}: {error:#}"));
    }

    /// The series with the best median among those with the most trials.
    pub(crate) fn best(&self, row: &Row, system: &str) -> Option<&Series> {
        let score = |series: &Series| self.metrics[0].score(series.spread(0).median);
        let candidates = self.series.iter().filter(|s| s.row == *row && s.system == system);
        candidates
            .max_by(|a, b| a.trials.len().cmp(&b.trials.len()).then(score(a).total_cmp(&score(b))))
    }

    /// The figures of a system's best series, if it has any for this metric.
    pub(crate) fn spread(&self, row: &Row, system: &str, metric: usize) -> Option<Spread> {
        let series = self.best(row, system)?;
        series.trials.iter().any(|trial| metric < trial.len()).then(|| series.spread(metric))
    }

    /// The settings to measure next: all at first or when tuning, afterwards only the best.
    pub(crate) fn shortlist<S: ToString>(
        &self,
        row: &Row,
        system: &str,
        mut settings: Vec<S>,
        tune: bool,
    ) -> Vec<S> {
        if let Some(best) = self.best(row, system).filter(|_| !tune) {
            settings.retain(|setting| setting.to_string() == best.setting);
        }
        settings
    }

    pub(crate) fn groups(&self) -> Vec<&str> {
        distinct(self.series.iter().map(|series| series.row.group.as_str()))
    }

    pub(crate) fn rows(&self, group: &str) -> Vec<&Row> {
        distinct(self.series.iter().map(|series| &series.row).filter(|row| row.group == group))
    }
}

fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = Vec::new();
    for item in items {
        if !seen.contains(&item) {
            seen.push(item);
        }
    }
    seen
}
