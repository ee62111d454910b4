//! The contract of storage, tested from outside: one binary, since linking three engines
//! takes longer than the tests.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod disk;
mod ends;
mod engines;
mod kv_conformance;
mod kv_model;
mod lsm_cleaning;
mod lsm_dates;
mod lsm_faults;
mod lsm_fences;
mod lsm_large_rows;
mod lsm_merges;
mod lsm_outlines;
mod lsm_prefixes;
mod lsm_timelines;
mod observed;
mod pair;
mod random;
mod sigkill;
mod wal_basics;
mod wal_corruption;
mod wal_gaps;
mod wal_help;
mod wal_model;
mod wal_power_cut;
mod wal_segments;
mod wal_threads;
