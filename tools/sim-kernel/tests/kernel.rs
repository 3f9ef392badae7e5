//! Checks that the models behave as documented, through the standard library and tokio.
//!
//! Each test has its own process, because the threads of other tests could change its schedule.

#![cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]

use std::{
    collections::{BTreeSet, HashSet},
    fs::{self, File},
    io::{ErrorKind, Write},
    num::NonZero,
    sync::{Arc, Mutex, mpsc},
    thread,
    time::{Duration, Instant},
};

use skiff_sim_kernel::{Config, Crash, DiskOperation, Machine, RunError, now, run, unsimulated};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

const SECOND: Duration = Duration::from_secs(1);

fn simulate<T: Send + 'static>(seed: u64, main: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, result) = mpsc::channel();
    let summary = run(Config { seed, ..Config::default() }, move || drop(sender.send(main())));
    assert_eq!(summary.error, None);
    result.try_recv().expect("main has returned")
}

/// Runs a process until it ends. Returns `None` if it has crashed.
fn in_process<T: Send + 'static>(
    machine: Machine,
    main: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, result) = mpsc::channel();
    let process = machine.spawn("test", move || drop(sender.send(main())));
    while process.is_alive() {
        thread::sleep(SECOND);
    }
    result.try_recv().ok()
}

fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(future)
}

/// Three threads write their names in the order of a hash set, and the file's content is returned.
fn race() -> String {
    let file = Arc::new(Mutex::new(File::create("/data/race").expect("a file")));
    let write = |name: &'static str| {
        let file = Arc::clone(&file);
        thread::spawn(move || {
            for number in (0..5).collect::<HashSet<u8>>() {
                write!(file.lock().expect("no panic"), "{name}{number}").expect("space");
                thread::yield_now();
            }
        })
    };
    for writer in ["a", "b", "c"].map(write) {
        writer.join().expect("no panic");
    }
    fs::read_to_string("/data/race").expect("the file")
}

#[test_fork::test]
fn the_seed_decides_the_schedule_and_the_hash_order() {
    let results: Vec<String> = (0..10).map(|seed| simulate(seed, race)).collect();
    assert_eq!(results, (0..10).map(|seed| simulate(seed, race)).collect::<Vec<_>>());
    assert_eq!(results.iter().collect::<BTreeSet<_>>().len(), 10);
}

#[test_fork::test]
fn the_hash_reveals_a_real_thread() {
    let hash = |has_real_thread: bool| {
        let main = move || {
            let mut content = String::from("equal");
            if has_real_thread {
                let real = || thread::spawn(|| format!("{:?}", Instant::now())).join().unwrap();
                content = unsimulated(real);
            }
            fs::write("/data/file", content).unwrap();
        };
        run(Config::default(), main).hash
    };
    assert_eq!(hash(false), hash(false));
    assert_ne!(hash(true), hash(true));
}

#[test_fork::test]
fn a_deadlock_and_a_busy_loop_end_the_run() {
    let deadlock = run(Config::default(), || thread::spawn(thread::park).join().unwrap());
    assert_eq!(deadlock.error, Some(RunError::Deadlock));

    let spin = || {
        let began = Instant::now();
        while began.elapsed() < 3_600 * SECOND {}
    };
    assert!(matches!(run(Config::default(), spin).error, Some(RunError::BusyLoop { .. })));
}

/// What a crash leaves of a file of two sectors, over many seeds.
fn survivors(crash: Crash, syncs_file: bool, syncs_directory: bool) -> BTreeSet<Option<Vec<u8>>> {
    let survivor = move || {
        let machine = Machine::new("a");
        in_process(machine, move || {
            let mut file = File::create("/data/file").expect("a file");
            file.write_all(&[7; 1_024]).expect("space");
            if syncs_file {
                file.sync_data().expect("no fault");
            }
            if syncs_directory {
                File::open("/data").and_then(|directory| directory.sync_all()).expect("no fault");
            }
            machine.crash_at(crash, None, 0);
            file.write_all(&[8]).expect("the crash comes first");
        });
        let content = machine.operate(|| fs::read("/data/file").ok());
        content.map(|bytes| bytes.into_iter().step_by(512).collect())
    };
    (0..200).map(|seed| simulate(seed, survivor)).collect()
}

#[test_fork::test]
fn a_power_cut_keeps_exactly_what_was_synced() {
    let whole = || Some(vec![7, 7]);
    assert_eq!(survivors(Crash::Kill, false, false), [whole()].into());
    assert_eq!(survivors(Crash::PowerCut, true, true), [whole()].into());
    assert_eq!(survivors(Crash::PowerCut, true, false), [None, whole()].into());
    let torn = [vec![], vec![0, 0], vec![0, 7], vec![7, 0], vec![7, 7]];
    assert_eq!(survivors(Crash::PowerCut, false, true), torn.map(Some).into());
}

#[test_fork::test]
fn an_unsynced_rename_is_atomic() {
    let names = || {
        let machine = Machine::new("a");
        in_process(machine, || {
            fs::write("/data/old", "").unwrap();
            File::open("/data").unwrap().sync_all().unwrap();
            fs::rename("/data/old", "/data/new").unwrap();
        });
        machine.cut_power();
        machine.operate(|| ["/data/old", "/data/new"].map(|path| fs::exists(path).unwrap()))
    };
    let found: BTreeSet<_> = (0..30).map(|seed| simulate(seed, names)).collect();
    assert_eq!(found, [[true, false], [false, true]].into());
}

#[test_fork::test]
fn a_deleted_file_keeps_its_space_until_it_is_closed() {
    simulate(1, || {
        let machine = Machine::new("a");
        machine.set_capacity(1 << 20);
        let has_passed = in_process(machine, move || {
            let mut file = File::create("/data/large").unwrap();
            assert_eq!(file.write_all(&[1; 1 << 20]).unwrap_err().kind(), ErrorKind::StorageFull);
            fs::remove_file("/data/large").unwrap();
            assert!(machine.deleted_bytes() > 1_000_000);
            assert!(fs::write("/data/small", "x").is_err());
            drop(file);
            fs::write("/data/small", "x").unwrap();
        });
        assert!(has_passed.is_some());
    });
}

#[test_fork::test]
fn a_disk_hangs_and_fails_once() {
    let results = simulate(1, || {
        let machine = Machine::new("a");
        machine.hang_disk(60 * SECOND);
        machine.fail_next(DiskOperation::Write);
        in_process(machine, || {
            let succeeded = [(); 2].map(|()| fs::write("/data/file", "x").is_ok());
            (succeeded, now().as_secs())
        })
    });
    assert_eq!(results, Some(([false, true], 60)));
}

/// Starts a server that echoes each byte on port 80.
fn echo(machine: Machine) -> skiff_sim_kernel::Process {
    let serve = async {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        let (mut stream, _) = listener.accept().await?;
        let (mut from, mut to) = stream.split();
        tokio::io::copy(&mut from, &mut to).await
    };
    let process = machine.spawn("echo", || drop(block_on(serve)));
    thread::sleep(SECOND);
    process
}

#[test_fork::test]
fn a_partition_delays_bytes_and_a_kill_closes_the_connection() {
    simulate(1, || {
        let server = Machine::new("server");
        let client = Machine::new("client");
        let process = echo(server);
        let talk = async move {
            let refused = TcpStream::connect("server:81").await.unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
            let mut stream = TcpStream::connect("server:80").await.unwrap();
            server.block(client);
            stream.write_u8(7).await.unwrap();
            assert!(timeout(10 * SECOND, stream.read_u8()).await.is_err());
            server.unblock(client);
            assert_eq!(stream.read_u8().await.unwrap(), 7);
            process.kill();
            assert_eq!(stream.read_u8().await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
        };
        assert!(in_process(client, || block_on(talk)).is_some());
    });
}

#[test_fork::test]
fn a_power_cut_is_silent_until_the_machine_is_back() {
    simulate(1, || {
        let server = Machine::new("server");
        echo(server);
        let talk = async move {
            let mut stream = TcpStream::connect((server.ip(), 80)).await.unwrap();
            server.cut_power();
            stream.write_u8(7).await.unwrap();
            assert!(timeout(10 * SECOND, stream.read_u8()).await.is_err());
            echo(server);
            assert_eq!(stream.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        };
        assert!(in_process(Machine::new("client"), || block_on(talk)).is_some());
    });
}

/// Starts a server on port 80 that reads each connection to its end, and then closes it.
fn sink(machine: Machine) {
    let serve = async {
        let listener = TcpListener::bind("0.0.0.0:80").await.expect("a free port");
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await });
        }
    };
    machine.spawn("sink", || block_on(serve));
    thread::sleep(SECOND);
}

/// The times from the start of an upload, in milliseconds.
struct Upload {
    written_ms: u128,
    confirmed_ms: u128,
}

async fn upload(to: Machine, bytes: usize) -> Upload {
    let began = now();
    let mut stream = TcpStream::connect((to.ip(), 80)).await.expect("a sink");
    stream.write_all(&vec![7; bytes]).await.expect("no fault");
    let written_ms = (now() - began).as_millis();
    stream.shutdown().await.expect("no fault");
    stream.read_to_end(&mut Vec::new()).await.expect("no fault");
    Upload { written_ms, confirmed_ms: (now() - began).as_millis() }
}

#[test_fork::test]
fn a_delay_applies_to_one_direction_of_one_link() {
    simulate(1, || {
        let [client, near, far] = ["client", "near", "far"].map(Machine::new);
        sink(near);
        sink(far);
        client.set_delay(far, SECOND / 10);
        let talk = async move {
            assert!(upload(near, 1).await.confirmed_ms < 10);
            // The handshake and the data each cross the link once.
            assert!((200..210).contains(&upload(far, 1).await.confirmed_ms));
        };
        assert!(in_process(client, || block_on(talk)).is_some());
    });
}

#[test_fork::test]
fn a_slow_link_blocks_the_writer_and_counts_its_bytes() {
    let main = || {
        let [client, server] = ["client", "server"].map(Machine::new);
        sink(server);
        sink(client);
        client.set_send_rate(NonZero::new(128 << 10).unwrap());
        let talk = async move {
            let Upload { written_ms, confirmed_ms } = upload(server, 512 << 10).await;
            // The send buffer holds the data of the last second.
            assert!((2_950..3_050).contains(&written_ms), "{written_ms}");
            assert!((4_000..4_050).contains(&confirmed_ms), "{confirmed_ms}");
            assert!(upload(client, 512 << 10).await.confirmed_ms < 50, "loopback has no limit");
        };
        assert!(in_process(client, || block_on(talk)).is_some());
        assert_eq!([client.bytes_sent(server), server.bytes_sent(client)], [512 << 10, 0]);
    };
    // With this window, only the send buffer can block the writer.
    assert_eq!(run(Config { window_bytes: 1 << 20, ..Config::default() }, main).error, None);
}

#[test_fork::test]
fn the_sockets_of_a_machine_share_its_rate() {
    simulate(1, || {
        let [client, first, second] = ["client", "first", "second"].map(Machine::new);
        sink(first);
        sink(second);
        client.set_send_rate(NonZero::new(1_000_000).unwrap());
        let talk = async move {
            let large = [first, second].map(|to| tokio::spawn(upload(to, 1_000_000)));
            tokio::time::sleep(SECOND).await;
            assert!(upload(first, 1).await.confirmed_ms < 50, "a small message overtakes");
            for task in large {
                assert!((1_980..2_050).contains(&task.await.unwrap().confirmed_ms));
            }
        };
        assert!(in_process(client, || block_on(talk)).is_some());
    });
}

#[test_fork::test]
fn a_power_cut_discards_the_send_buffers() {
    simulate(1, || {
        let [client, server] = ["client", "server"].map(Machine::new);
        sink(server);
        client.set_send_rate(NonZero::new(10_000).unwrap());
        client.spawn("upload", move || _ = block_on(upload(server, 100_000)));
        thread::sleep(SECOND);
        client.cut_power();
        thread::sleep(60 * SECOND);
        assert!((10_000..20_000).contains(&client.bytes_sent(server)));
    });
}
