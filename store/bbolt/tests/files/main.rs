//! Tests that write and read etcd's database files.

mod damaged;
mod round_trip;
