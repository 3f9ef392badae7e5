//! Compares durable writes with and without TLS.

use super::{
    args::Bench,
    durable::Setup,
    floor,
    row::{Report, Row},
};
use crate::{error::Failure, local_cluster::Extra, output};

/// The two clusters take turns this often, so that changes in the machine's speed affect both.
const ROUNDS: usize = 7;

/// Reports each cluster's median round, and the ratio of the throughputs over all rounds.
pub(super) async fn measure(args: &Bench, report: Report<'_>) -> Result<(), Failure> {
    let secured = Setup::start(args, &[], Extra::Tls).await?;
    let setups = [("plaintext", Setup::start(args, &[], Extra::Nothing).await?), ("tls", secured)];
    for clients in &args.clients {
        let mut rows: [Vec<Row>; 2] = Default::default();
        for round in 0..ROUNDS {
            // Alternate which cluster goes first, so that the order favours neither.
            for side in [round % 2, 1 - round % 2] {
                let (mode, setup) = &setups[side];
                let floor = floor::durable_command(setup.cluster.dir())?;
                let measured = setup.writes(*clients, args.seconds);
                rows[side].push(Row::new(mode, *clients, floor, &measured.await?));
            }
        }
        let pairs = rows[0].iter().zip(&rows[1]);
        let mut ratios: Vec<f64> =
            pairs.map(|(plain, tls)| tls.ops_per_second / plain.ops_per_second).collect();
        ratios.sort_by(f64::total_cmp);
        for mut rows in rows {
            rows.sort_by(|one, other| one.ops_per_second.total_cmp(&other.ops_per_second));
            report(rows.swap_remove(ROUNDS / 2))?;
        }
        let low = ratios[0];
        let median = ratios[ROUNDS / 2];
        let high = ratios[ROUNDS - 1];
        output::note(format_args!(
            "TLS / plaintext, {clients} clients: median {median:.2}, range {low:.2} to {high:.2}"
        ));
    }
    Ok(())
}
