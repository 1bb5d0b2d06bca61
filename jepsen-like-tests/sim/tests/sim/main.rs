//! The tests of the simulation, in one executable.

mod models;
mod rpcs;
mod schedules;
mod seeds;
