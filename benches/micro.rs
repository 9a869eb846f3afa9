//! `cargo bench -p relais-benches --bench micro` times single parts: the codec, the ledger, placement, a short and a
//! long queue, shares, and an append to the store on the disk that `RELAIS_BENCH_DIR` names.

use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use relais_benches::single_journal::SingleJournal;
use relais_benches::single_ledger::{BATCH, SingleLedger};
use relais_protocol::codec;
use relais_protocol::jobs::spec::{Labels, Requires};
use relais_protocol::record::{BATCH_DECODE_CAP, Batch};
use std::hint::black_box;
use std::time::Duration;

const RECORDS: Throughput = Throughput::Elements(BATCH as u64);

fn codec_of_a_batch(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("codec");
    let mut ledger = SingleLedger::new(1, 0);
    let records = ledger.submits(BATCH);
    let bytes = ledger.encode(records);
    let decode = |bytes: &[u8]| codec::decode::<Batch>(codec::FORMAT, bytes, BATCH_DECODE_CAP);
    let batch = decode(&bytes).expect("a batch that was just encoded");
    group.throughput(RECORDS);
    group.bench_function("encode 500 submits", |bench| bench.iter(|| codec::encode(codec::FORMAT, black_box(&batch))));
    group.bench_function("decode 500 submits", |bench| bench.iter(|| decode(black_box(&bytes))));
    group.finish();
}

fn ledger_apply(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("ledger");
    group.throughput(RECORDS).sample_size(30);
    group.bench_function("apply 500 submits that wait", |bench| {
        let mut ledger = SingleLedger::new(3, 0);
        let fresh = |ledger: &mut SingleLedger| {
            let records = ledger.submits(BATCH);
            ledger.encode(records)
        };
        bench.iter_custom(|rounds| timed(rounds, &mut ledger, fresh, |ledger, bytes| drop(ledger.apply(&bytes))));
    });
    group.bench_function("500 jobs come, run and end", |bench| {
        bench.iter_batched(
            || SingleLedger::new(3, 256),
            |mut ledger| {
                ledger.fill(BATCH);
                ledger.drain();
                ledger
            },
            BatchSize::LargeInput,
        );
    });
    group.finish();
}

/// Measures the time of `work` alone over `rounds` on one ledger. The ledger is replaced before it becomes large.
fn timed<T>(
    rounds: u64,
    ledger: &mut SingleLedger,
    mut prepare: impl FnMut(&mut SingleLedger) -> T,
    mut work: impl FnMut(&mut SingleLedger, T),
) -> Duration {
    let mut sum = Duration::ZERO;
    for round in 0..rounds {
        if round % 200 == 199 {
            *ledger = SingleLedger::new(3, 0);
        }
        let prepared = prepare(ledger);
        let start = tokio::time::Instant::now();
        work(ledger, prepared);
        sum += start.elapsed();
    }
    sum
}

fn placement(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("placement");
    group.throughput(RECORDS).sample_size(20);
    let asking = Requires { cpu_millis: 10, ..Requires::default() };
    let nowhere = Requires { labels: Labels::from([("zone".to_owned(), "none".to_owned())]), ..Requires::default() };
    for (what, nodes, requires) in [
        ("on 3 nodes", 3, &Requires::default()),
        ("on 60 nodes", 60, &Requires::default()),
        ("on 60 nodes, asking for cores", 60, &asking),
        ("that fit on none of 60 nodes", 60, &nowhere),
    ] {
        group.bench_function(BenchmarkId::new("500 jobs", what), |bench| {
            let fresh = || {
                let mut ledger = SingleLedger::new(nodes, 512 / nodes + 1);
                ledger.require(requires.clone());
                let records = ledger.submits(BATCH);
                let bytes = ledger.encode(records);
                (ledger, bytes)
            };
            bench.iter_batched(
                fresh,
                |(mut ledger, bytes)| {
                    ledger.apply(&bytes);
                    ledger
                },
                BatchSize::LargeInput,
            );
        });
    }
    group.finish();
}

/// Measures a submit and the end of another job while many jobs wait in one queue.
fn one_queue(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("one queue");
    for waiting in [1_000, 1_000_000] {
        let mut ledger = SingleLedger::new(3, 64);
        ledger.fill(waiting + 3 * 64);
        ledger.keep();
        group.bench_function(BenchmarkId::new("a job comes, another ends", waiting), |bench| {
            bench.iter(|| ledger.turn());
        });
    }
    group.finish();
}

fn fair_shares(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("shares");
    for shares in [10, 100_000] {
        let mut ledger = SingleLedger::new(3, 64);
        ledger.spread_over(shares);
        ledger.fill(300_000);
        ledger.keep();
        group.bench_function(BenchmarkId::new("a job comes, another ends", shares), |bench| {
            bench.iter(|| ledger.turn());
        });
    }
    group.finish();
}

fn store_append(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("store");
    let stored = match SingleJournal::open() {
        Ok(stored) => stored,
        Err(failed) => return println!("SKIPPED: the store: {failed}"),
    };
    group.sample_size(30);
    for (what, records) in [("1 record", 1), ("500 records", BATCH)] {
        let mut ledger = SingleLedger::new(1, 0);
        let records = ledger.submits(records);
        let bytes = ledger.encode(records);
        group.throughput(Throughput::Bytes(bytes.len() as u64));
        group.bench_function(BenchmarkId::new("append, sync and commit", what), |bench| {
            bench.iter(|| stored.append(&bytes));
        });
    }
    group.finish();
}

criterion_group!(parts, codec_of_a_batch, ledger_apply, placement, one_queue, fair_shares, store_append);
criterion_main!(parts);
