//! Measures the commands per second of one node, whose data is in `TMPDIR`.
//!
//! `cargo bench -p skiff-sqlite --bench commands -- PROGRAM` interleaves its runs with those of
//! `PROGRAM`, which is this benchmark as another version has built it, and prints the ratios.

#![allow(clippy::unwrap_used, reason = "a benchmark may panic")]

use std::{
    env,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use skiff::{At, Node};
use skiff_sqlite::{
    Application, Sqlite, Transaction,
    rusqlite::{Connection, Result},
};
use tokio::task::JoinSet;

/// One caller shows the cost of a commit, and many show the cost of a command.
const CALLERS: [u64; 3] = [1, 16, 256];
const ACCOUNTS: u64 = 100_000;
const RUN: Duration = Duration::from_secs(1);
const ROUNDS: usize = 9;

struct Bank;

impl Application for Bank {
    /// The accounts that pay and receive.
    type Command = (u64, u64);
    type Response = ();
    type Query = ();
    type Answer = ();

    const SCHEMA: &str = "
        CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL);
        CREATE TABLE transfers (id INTEGER PRIMARY KEY, payer INTEGER, payee INTEGER);
        WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 99999)
        INSERT INTO accounts SELECT i, 0 FROM n;";

    fn apply(db: &mut Transaction<'_>, (payer, payee): (u64, u64), _: At) -> Result<()> {
        let mut add =
            db.prepare_cached("UPDATE accounts SET balance = balance + ? WHERE id = ?")?;
        add.execute((-1, payer))?;
        add.execute((1, payee))?;
        let mut record = db.prepare_cached("INSERT INTO transfers VALUES (NULL, ?, ?)")?;
        record.execute((payer, payee)).map(drop)
    }

    fn query(_: &Connection, (): ()) -> Result<()> {
        Ok(())
    }
}

fn main() {
    let this = env::current_exe().unwrap();
    match &env::args().skip(1).filter(|arg| arg != "--bench").collect::<Vec<_>>()[..] {
        [flag, callers] if flag == "--callers" => println!("{}", measure(callers.parse().unwrap())),
        [other] => CALLERS.into_iter().for_each(|callers| compare(&this, other.as_ref(), callers)),
        _ => {
            for callers in CALLERS {
                println!("{callers} callers: {:.0} commands/s", run(&this, callers));
            }
        }
    }
}

fn compare(this: &Path, other: &Path, callers: u64) {
    let mut rates = Vec::new();
    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        let own = run(this, callers);
        ratios.push(own / run(other, callers));
        rates.push(own);
    }
    rates.sort_by(f64::total_cmp);
    ratios.sort_by(f64::total_cmp);
    println!("{callers} callers: {:.0} commands/s, ratios {ratios:.2?}", rates[ROUNDS / 2]);
}

fn run(program: &Path, callers: u64) -> f64 {
    let output = Command::new(program).args(["--callers", &callers.to_string()]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().parse().unwrap()
}

#[tokio::main(flavor = "current_thread")]
async fn measure(callers: u64) -> f64 {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("machine-bank.db");
    let node = Node::builder().state_machine_with(|| Sqlite::<Bank>::open(file));
    let node =
        node.data_dir(dir.path()).snapshots_on_demand(true).bootstrap().start().await.unwrap();
    node.command((0, 1)).await.unwrap().unwrap();

    let began = Instant::now();
    let mut calls = JoinSet::new();
    for caller in 0..callers {
        let node = node.clone();
        calls.spawn(async move {
            let mut done = 0_u32;
            while began.elapsed() < RUN {
                // A large odd factor spreads the accounts over the table.
                let number = (u64::from(done) * callers + caller) * 2_654_435_761;
                let accounts = (number % ACCOUNTS, number / ACCOUNTS % ACCOUNTS);
                node.command(accounts).await.unwrap().unwrap();
                done += 1;
            }
            done
        });
    }
    let done: u32 = calls.join_all().await.into_iter().sum();
    let rate = f64::from(done) / began.elapsed().as_secs_f64();
    node.stop().await.unwrap();
    rate
}
